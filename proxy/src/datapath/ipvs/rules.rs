//! The static part of the nftables table `inet ferrolb`: its sets and maps, its chains and rules.
//!
//! This part does not change after the start. Only the elements change, which are made from Services. Every rule that needs to
//! know where a packet goes uses the same maps: `svc4`/`svc6` give a key's class (a chain), `masq4`/`masq6` its masquerade class,
//! unless it has that of ClusterIPs.

use crate::datapath::rules::{SELECTORS, common, interfaces, set, sets};
use crate::linux::nft::rule::{SetDef, Table};
use crate::losses::attempts;

pub(crate) mod affinity;
mod chains;
mod mark;

use chains::{base_chains, counting, dispatch, family_chains, shared_classes};

/// The name of the IPVS datapath's `inet` nftables table.
pub const TABLE: &str = "ferrolb";

/// The IPVS datapath's nftables table with all its sets, maps, chains and rules, without elements.
pub fn table() -> Table {
    Table {
        name: TABLE,
        sets: SELECTORS
            .iter()
            .flat_map(sets)
            .chain(SELECTORS.iter().flat_map(attempts::sets))
            .chain(SELECTORS.iter().map(|w| {
                SetDef::plain(
                    set::cached(w.family),
                    w.addr,
                    None,
                    "ClusterIPs of a DNS cache",
                )
            }))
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
