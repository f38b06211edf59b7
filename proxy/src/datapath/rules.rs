//! The sets, selectors and chains that the tables of the IPVS and nftables datapaths share.

use crate::linux::nft::rule::{Data, Family, Field, Selector, SetDef};

pub(crate) mod common;
pub(crate) mod names;

pub use names::{class, count, set};

/// The nftables packet selectors and key types of one IP family.
pub(crate) struct FamilySelectors {
    pub(crate) family: Family,
    pub(crate) addr: &'static [Field],
    pub(crate) key: &'static [Field],
    pub(crate) key_source: &'static [Field],
    pub(crate) pair: &'static [Field],
    pub(crate) daddr: &'static [Selector],
    pub(crate) saddr: &'static [Selector],
    pub(crate) service: &'static [Selector],
    /// The virtual server and the source address. It uses `ct protocol`: with `meta l4proto` in a key that has ranges, newer kernels refuse
    /// a saved ruleset that `nft` 1.0.6 loads.
    pub(crate) service_source: &'static [Selector],
    /// Like `service_source`, with the protocol from the IP header, for packets that have no conntrack entry.
    pub(crate) header_source: &'static [Selector],
    pub(crate) original: &'static [Selector],
    pub(crate) original_daddr: &'static [Selector],
    pub(crate) both: &'static [Selector],
    pub(crate) slot: &'static [Field],
    pub(crate) key_class: &'static [Field],
    pub(crate) client_key: &'static [Field],
    pub(crate) client: &'static [Selector],
    pub(crate) destination: &'static [Selector],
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

pub(crate) static SELECTORS: [FamilySelectors; 2] = [
    selectors!(Family::V4, protocol at 9),
    selectors!(Family::V6, protocol at 6),
];

pub(crate) fn interfaces() -> [SetDef; 4] {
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

pub(crate) fn sets(w: &FamilySelectors) -> Vec<SetDef> {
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
