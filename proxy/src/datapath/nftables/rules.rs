//! The static part of `inet ferrolb_nft`, the table of the nftables datapath. docs/design/datapaths.md draws it.
//!
//! A usual Service has no element that leads to a chain: whenever one is added, the kernel checks all of them (`nft_table_validate`).

use crate::datapath::ipvs::rules::affinity;
use crate::datapath::rules::{FamilySelectors, SELECTORS, common, interfaces, set};
use crate::linux::nft::rule::{Data, Family, SetDef, Table};
use crate::losses::attempts;

mod choice;
mod hooks;
pub mod name;

pub use choice::{DEFAULT_SLOTS, HASH_SLOTS, MAX_SLOTS, chain_for};

/// The nftables table's name. It differs from the IPVS datapath's, so that either datapath can serve until the other is complete.
pub const TABLE: &str = "ferrolb_nft";

/// The nftables datapath's table with all its sets, maps, chains and rules, without elements.
pub fn table() -> Table {
    Table {
        name: TABLE,
        sets: SELECTORS
            .iter()
            .flat_map(sets)
            .chain(interfaces())
            .collect(),
        chains: hooks::chains()
            .chain(common::chains(common::SourcePorts::All))
            .chain(choice::chains())
            .collect(),
    }
}

/// The names of an IP family's CIDR sets, whose elements belong to no Service.
pub fn range_sets(family: Family) -> [&'static str; 5] {
    [
        set::svccidr,
        set::localsrc,
        set::nodesrc,
        set::clusrc,
        set::l2pod,
    ]
    .map(|name| name(family))
}

fn sets(w: &FamilySelectors) -> Vec<SetDef> {
    let f = w.family;
    let def = SetDef::plain;
    let servers = |name, comment| def(name, w.key, None, comment);
    let [verdict, class, endpoint] = [Data::Verdict, Data::Class, Data::Endpoint(f)].map(Some);
    let shared = [set::vip(f), set::lbsrc(f), set::lballow(f), set::hairpin(f)];
    let mut sets = crate::datapath::rules::sets(w);
    sets.retain(|set| shared.contains(&set.name) || range_sets(f).contains(&set.name));
    sets.extend([
        servers(set::svc(f), "every virtual server"),
        servers(name::special(f), "needs more lookups"),
        servers(name::reject(f), "without endpoints"),
        servers(name::drop(f), "with endpoints on other nodes only"),
        servers(name::local(f), "under externalTrafficPolicy Local"),
        servers(set::masq(f), "everybody is masqueraded"),
        def(set::sticky(f), w.key, class, "ports with affinity"),
        def(name::timeouts(f), w.key, verdict, "of affinity"),
        SetDef {
            learns: Some(affinity::MAX_CLIENTS),
            ..def(
                set::clients(f),
                w.client_key,
                class,
                "clients with affinity",
            )
        },
        def(
            name::external(f),
            w.addr,
            None,
            "service addresses that are no ClusterIPs",
        ),
        SetDef {
            interval: true,
            ..def(
                name::routed(f),
                w.addr,
                None,
                "pods whose replies pass netfilter",
            )
        },
    ]);
    sets.extend(attempts::sets(w));
    for view in name::View::ALL {
        sets.extend([
            def(view.slots(f), w.slot, endpoint, "endpoints by slot"),
            def(view.pick(f), w.key, verdict, "more slots, or a hash"),
            def(view.usable(f), w.key_class, endpoint, "endpoints by hash"),
        ]);
    }
    sets
}
