//! The static part of the nftables table `inet ferrolb`: its sets and maps, its chains and rules.
//!
//! This part does not change after the start. Only the elements change, which are made from Services. Every rule that needs to
//! know where a packet goes uses the same maps: `svc4`/`svc6` give a key's class (a chain), `masq4`/`masq6` its masquerade class,
//! unless it has that of ClusterIPs.

use super::rule::{Data, Family, Field, Selector, SetDef, Table};

pub mod affinity;
mod attempts;
mod build;
mod chains;
mod common;
pub mod direct;
pub(super) mod flush_guard;
pub(crate) mod hand_back;
mod mark;
mod names;
pub mod nat;
pub(crate) mod timeouts;

use chains::{base_chains, counting, dispatch, family_chains, shared_classes};
pub use names::{class, count, set};

/// Name of the table, of family `inet`.
pub const TABLE: &str = "ferrolb";

/// The selectors and key types of one family.
struct FamilySelectors {
    family: Family,
    addr: &'static [Field],
    key: &'static [Field],
    key_source: &'static [Field],
    pair: &'static [Field],
    daddr: &'static [Selector],
    saddr: &'static [Selector],
    service: &'static [Selector],
    /// The virtual server and the source address. It uses `ct protocol`: with `meta l4proto` in a key that has ranges, newer kernels refuse
    /// a saved ruleset that `nft` 1.0.6 loads.
    service_source: &'static [Selector],
    /// Like `service_source`, with the protocol from the IP header, for packets that have no conntrack entry.
    header_source: &'static [Selector],
    original: &'static [Selector],
    original_daddr: &'static [Selector],
    both: &'static [Selector],
    slot: &'static [Field],
    key_class: &'static [Field],
    client_key: &'static [Field],
    client: &'static [Selector],
    destination: &'static [Selector],
}

macro_rules! selectors {
    ($family:expr, protocol at $protocol:expr) => {
        FamilySelectors {
            family: $family,
            addr: &[Field::Addr($family)],
            key: &[Field::Addr($family), Field::Proto, Field::Port],
            key_source: &[
                Field::Addr($family),
                Field::Proto,
                Field::Port,
                Field::Addr($family),
            ],
            pair: &[Field::Addr($family), Field::Addr($family)],
            daddr: &[Selector::Daddr($family)],
            saddr: &[Selector::Saddr($family)],
            service: &[Selector::Daddr($family), Selector::L4Proto, Selector::Dport],
            service_source: &[
                Selector::Daddr($family),
                Selector::CtProtocol,
                Selector::Dport,
                Selector::Saddr($family),
            ],
            header_source: &[
                Selector::Daddr($family),
                Selector::Network($protocol, 1),
                Selector::Dport,
                Selector::Saddr($family),
            ],
            original: &[
                Selector::OriginalDaddr($family),
                Selector::L4Proto,
                Selector::OriginalDport,
            ],
            original_daddr: &[Selector::OriginalDaddr($family)],
            both: &[Selector::Saddr($family), Selector::Daddr($family)],
            slot: &[Field::Addr($family), Field::Proto, Field::Port, Field::Slot],
            key_class: &[
                Field::Addr($family),
                Field::Proto,
                Field::Port,
                Field::Class,
            ],
            client_key: &[Field::Class, Field::Addr($family)],
            client: &[Selector::Priority, Selector::Saddr($family)],
            destination: &[Selector::Daddr($family), Selector::Dport],
        }
    };
}

static SELECTORS: [FamilySelectors; 2] = [
    selectors!(Family::V4, protocol at 9),
    selectors!(Family::V6, protocol at 6),
];

/// The table with all its sets, maps, chains and rules, without elements.
pub fn table() -> Table {
    Table {
        name: TABLE,
        sets: SELECTORS
            .iter()
            .flat_map(sets)
            .chain(SELECTORS.iter().flat_map(attempts::sets))
            .chain(interfaces())
            .chain(affinity::sets())
            .collect(),
        chains: shared_classes()
            .into_iter()
            .chain(SELECTORS.iter().flat_map(family_chains))
            .chain(common::chains(common::SourcePorts::NoNodePorts))
            .chain(counting())
            .chain(dispatch())
            .chain(base_chains())
            .chain(mark::chains())
            .chain(affinity::chains())
            .collect(),
    }
}

fn interfaces() -> [SetDef; 4] {
    let def = |name, comment| SetDef {
        interval: true,
        ..SetDef::plain(name, &[Field::Interface], None, comment)
    };
    [
        def(set::PODIF, "interfaces of this node's pods"),
        def(set::FARIF, "interfaces to other nodes and their pods"),
        def(set::BRIDGES, "bridges"),
        SetDef::plain(
            set::BRIDGE_MACS,
            &[Field::Mac],
            None,
            "this node on its bridges",
        ),
    ]
}

fn sets(w: &FamilySelectors) -> Vec<SetDef> {
    let f = w.family;
    let def = |name, key, data, interval, comment| SetDef {
        interval,
        ..SetDef::plain(name, key, data, comment)
    };
    let verdict = Some(Data::Verdict);
    vec![
        def(set::vip(f), w.addr, None, false, "every service address"),
        def(
            set::nodeport(f),
            w.key,
            None,
            false,
            "node ports for TCP and UDP",
        ),
        def(set::svccidr(f), w.addr, None, true, "ranges of ClusterIPs"),
        def(set::localsrc(f), w.addr, None, true, "pods of this cluster"),
        def(set::nodesrc(f), w.addr, None, true, "pods of this node"),
        def(
            set::clusrc(f),
            w.addr,
            None,
            true,
            "not masqueraded to ClusterIPs",
        ),
        def(
            set::svc(f),
            w.key,
            verdict,
            false,
            "class of every virtual server",
        ),
        def(
            set::mark(f),
            w.key,
            Some(Data::Mark),
            false,
            "fwmark of the server with all endpoints",
        ),
        def(
            set::lbsrc(f),
            w.key,
            None,
            false,
            "has loadBalancerSourceRanges",
        ),
        def(
            set::lballow(f),
            w.key_source,
            None,
            true,
            "allowed by loadBalancerSourceRanges",
        ),
        def(
            set::masq(f),
            w.key,
            verdict,
            false,
            "masquerade class by original destination",
        ),
        def(
            set::hairpin(f),
            w.pair,
            None,
            false,
            "endpoints of this node, each with itself",
        ),
        def(
            set::l2pod(f),
            w.pair,
            None,
            true,
            "pod ranges behind a bridge without br_netfilter",
        ),
    ]
}
