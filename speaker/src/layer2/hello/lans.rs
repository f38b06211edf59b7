//! What the hellos and link states mean for direct forwarding. Pure.

use std::collections::BTreeMap;

use ferrolb_api::forwarding::{Lan, Lans};

use super::database::{Database, RemoteLink};
use super::interface::Interface;
use super::link_state::Reachability;
use super::topology::Topology;

/// `primary` is the interface with this node's address among the members.
pub(super) fn lans(
    interfaces: &BTreeMap<u32, Interface>,
    primary: Option<u32>,
    topology: &Topology,
    all: &Database,
) -> Lans {
    let lans = interfaces.iter().map(|(&index, interface)| {
        let mut lan = Lan {
            index,
            name: interface.link().name.clone(),
            mac: interface.link().mac.0,
            ports: interface.link().ports.clone(),
            is_primary: primary == Some(index),
            subnets: topology.lans.get(&index).cloned().unwrap_or_default(),
            members: BTreeMap::new(),
        };
        for remote in reached(interface, all) {
            let macs = lan.members.entry(remote.member.as_str().into());
            macs.or_default().push(remote.link.mac.0);
        }
        lan
    });
    // The interfaces of pods come and go all the time.
    let matters = |lan: &Lan| lan.is_primary || !lan.subnets.is_empty() || !lan.members.is_empty();
    Lans {
        interfaces: lans.filter(matters).collect(),
        subnets: topology.subnets.keys().copied().collect(),
        is_direct_by_default: all.is_direct_by_default(),
        current: all.current().map(|name| name.as_str().into()).collect(),
        kept: all
            .kept()
            .map(|(name, kept)| (name.as_str().into(), kept))
            .collect(),
        routers: all
            .routers()
            .map(|(name, routers)| (name.as_str().into(), routers))
            .collect(),
        members: all
            .exclusions()
            .map(|(name, why)| (name.as_str().into(), why))
            .collect(),
    }
}

/// The interfaces of members that take frames from this one, each member's working ones first. One that has just lost its carrier
/// still counts: without it, its connections would be reset.
fn reached<'a>(interface: &Interface, all: &'a Database) -> Vec<RemoteLink<'a>> {
    let neighbours = interface.neighbours();
    let mut links = match neighbours.is_empty() || neighbours.any_sends_hellos() {
        true => all
            .links()
            .filter(|remote| neighbours.has_met(*remote))
            .collect(),
        // ARP asks one member, who stands for all in the subnet.
        false => interface.peers(all),
    };
    links.retain(|remote| !remote.link.cut_off);
    links.sort_by_key(|remote| remote.link.reachability == Reachability::Down);
    links
}
