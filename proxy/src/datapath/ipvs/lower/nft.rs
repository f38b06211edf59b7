//! Constructors for the nftables elements of the IPVS datapath.

use std::net::IpAddr;

pub use crate::datapath::elements::{Item, globals, hairpin, source_ranges, vip};
pub(super) use crate::datapath::elements::{item, server_key};
use crate::datapath::rules::set;
use crate::linux::nft::rule::{Family, Key, Value, Verdict};
use crate::plan::FrontKey;

/// The element that makes the rules count connections to a NodePort.
pub fn node_port(key: FrontKey) -> Item {
    item(set::nodeport(Family::of(key.0)), server_key(key), None)
}

/// The element that lets packets to a ClusterIP reach a node-local DNS cache.
pub(super) fn cached(addr: IpAddr) -> Item {
    item(set::cached(Family::of(addr)), [Key::Addr(addr)], None)
}

/// The element with the verdict for new connections to a virtual server.
pub fn class(key: FrontKey, verdict: Verdict) -> Item {
    let set = set::svc(Family::of(key.0));
    item(set, server_key(key), Some(Value::Verdict(verdict)))
}

/// The element that selects a virtual server's SNAT chain.
pub fn masquerade(key: FrontKey, chain: &'static str) -> Item {
    let verdict = Value::Verdict(Verdict::Goto(chain));
    item(set::masq(Family::of(key.0)), server_key(key), Some(verdict))
}

/// The element with the firewall mark of a virtual server with `externalTrafficPolicy: Local`.
pub fn mark(key: FrontKey, mark: u32) -> Item {
    let set = set::mark(Family::of(key.0));
    item(set, server_key(key), Some(Value::Mark(mark)))
}
