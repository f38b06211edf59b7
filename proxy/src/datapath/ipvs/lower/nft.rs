//! Elements of the nftables sets and maps around IPVS, as values.

pub use crate::datapath::elements::{Item, globals, hairpin, source_ranges, vip};
pub(super) use crate::datapath::elements::{item, server_key};
use crate::datapath::rules::set;
use crate::linux::nft::rule::{Family, Value, Verdict};
use crate::plan::FrontKey;

/// Lets the connections to a node port be counted.
pub fn node_port(key: FrontKey) -> Item {
    item(set::nodeport(Family::of(key.0)), server_key(key), None)
}

/// Class of a virtual server.
pub fn class(key: FrontKey, verdict: Verdict) -> Item {
    let set = set::svc(Family::of(key.0));
    item(set, server_key(key), Some(Value::Verdict(verdict)))
}

/// Masquerade class of a virtual server.
pub fn masquerade(key: FrontKey, chain: &'static str) -> Item {
    let verdict = Value::Verdict(Verdict::Goto(chain));
    item(set::masq(Family::of(key.0)), server_key(key), Some(verdict))
}

/// Firewall mark of a virtual server under a Local policy.
pub fn mark(key: FrontKey, mark: u32) -> Item {
    let set = set::mark(Family::of(key.0));
    item(set, server_key(key), Some(Value::Mark(mark)))
}
