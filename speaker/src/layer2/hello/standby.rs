//! Decides when an interface without an IP announces VIPs in place of the failed local interfaces in their subnet. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::database::{Database, RemoteLink};
use super::interface::Interface;

/// The local interfaces without an IP that announce VIPs in place of a failed interface, each with the subnet that it covers. Nodes last
/// seen before discovery interval `oldest_round` count as stopped.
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
    // A peer's `is_up` flag is outdated if its reports arrived over the local interface that failed. So also check whether the peer's hello
    // (LAN discovery) frames have stopped on the spare interface.
    let is_gone = |peer: &RemoteLink<'_>| {
        !peer.is_up || standby.neighbours().has_stopped(*peer, oldest_round)
    };
    // Use a spare interface only after other nodes could have taken the VIPs: this node's return routes may still use the failed interface.
    first.is_cut_off() || first.peers(all).iter().all(is_gone)
}

/// Whether the spare interface `standby` is on the LAN of subnet `net`. Frames from other nodes in the subnet decide, if there are such
/// nodes, because this node's own interfaces in the subnet (`numbered`) may have been on the wrong VLAN.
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
