//! Chains of kube-proxy in the tables of `iptables-legacy`.

use std::collections::BTreeSet;

use ferrolb_api::Family;
use netlink_packet_netfilter::NetfilterProtoFamily;

use super::chains::{Jump, sorted};
use super::{Leftovers, Place, names};
use crate::linux::KernelError;
use crate::linux::legacy::{self, Chain, Table};

fn place(table: &Table, chain: &Chain) -> Place {
    let family = match table.family() {
        Family::V4 => NetfilterProtoFamily::IPv4,
        Family::V6 => NetfilterProtoFamily::IPv6,
    };
    Place {
        family: family.into(),
        table: table.name().to_owned(),
        chain: chain.name.clone(),
        legacy: true,
    }
}

/// Adds kube-proxy's `iptables-legacy` chains to `found`.
pub(super) fn find(found: &mut Leftovers) -> Result<(), KernelError> {
    for table in legacy::tables() {
        let table = table?;
        let chains = table.chains().iter();
        let chains: Vec<_> = chains.map(|c| (place(&table, c), c.is_built_in)).collect();
        let jumps = table.jumps().filter(|(_, to)| names::is_chain(&to.name));
        // `iptables-legacy` rules have no handles. They are found again when the table is replaced.
        let jumps = jumps.map(|(from, to)| Jump {
            from: place(&table, from),
            handle: 0,
            to: to.name.clone(),
        });
        let here = sorted(&chains, &Vec::from_iter(jumps));
        found.chains.extend(here.chains);
        found.shared.extend(here.shared);
    }
    Ok(())
}

/// Removes the `iptables-legacy` chains listed in `found`.
pub(super) fn remove(found: &Leftovers) -> Result<(), KernelError> {
    let chains: BTreeSet<&Place> = found.chains.iter().filter(|place| place.legacy).collect();
    if chains.is_empty() {
        Ok(())
    } else {
        legacy::remove(|table, chain| chains.contains(&place(table, chain)))
    }
}
