//! Decides when an interface without an IP announces VIPs in place of the failed local interfaces in their subnet. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::database::{Database, RemoteLink};
use super::interface::Interface;

/// The active standby interfaces, each with the subnet that it covers. A neighbour has stopped if its last hello is from before
/// `oldest_round`.
pub(super) fn standbys(
    interfaces: &BTreeMap<u32, Interface>,
    all: &Database,
    oldest_round: u64,
) -> BTreeSet<(u32, IpNet)> {
    let mut numbered: BTreeMap<IpNet, Vec<&Interface>> = BTreeMap::new();
    for interface in interfaces.values() {
        for net in &interface.link().addresses {
            numbered.entry(net.trunc()).or_default().push(interface);
        }
    }
    let mut found = BTreeSet::new();
    for (net, numbered) in numbered {
        let is_of_family = |own: &IpNet| own.addr().is_ipv4() == net.addr().is_ipv4();
        for (&index, standby) in interfaces {
            if standby.link().is_open
                && !standby.link().addresses.iter().any(is_of_family)
                && numbered
                    .iter()
                    .all(|first| has_failed(first, standby, all, oldest_round))
                && is_on_lan(standby, net, &numbered, all)
            {
                found.insert((index, net));
            }
        }
    }
    found
}

fn has_failed(first: &Interface, standby: &Interface, all: &Database, oldest_round: u64) -> bool {
    if first.link().is_open {
        return !all.reaches_members(first.link().index) && !first.is_sibling_of(standby);
    }
    // If the members talk through the dead interface, link states no longer arrive, and only hellos show that a peer is gone.
    let is_gone = |peer: &RemoteLink<'_>| {
        !peer.is_up || standby.neighbours().has_stopped(*peer, oldest_round)
    };
    // Let other members take the VIPs first: this node's return routes may still lead to the dead interface.
    first.is_cut_off() || first.peers(all).iter().all(is_gone)
}

/// Whether `standby` is on the LAN of `net`. Members in the subnet are the better evidence, because the failed interface may have been
/// on the wrong VLAN.
fn is_on_lan(standby: &Interface, net: IpNet, numbered: &[&Interface], all: &Database) -> bool {
    let working = all.links().filter(|r| r.is_up && !r.link.cut_off);
    let witnesses: Vec<_> = working
        .filter(|r| r.link.addresses.iter().any(|a| a.trunc() == net))
        .collect();
    let was_heard = |first: &&Interface| standby.siblings().was_seen(first.link().index);
    if witnesses.is_empty() {
        numbered.iter().any(was_heard)
    } else {
        witnesses.iter().any(|r| standby.neighbours().contains(*r))
    }
}
