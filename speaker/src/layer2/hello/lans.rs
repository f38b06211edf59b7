//! Derives the layer-2 paths for direct forwarding and hand-back from hellos and link states. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::forwarding::{Lan, Lans};
use ferrolb_api::hand_back::{Neighbour, Report};

use super::database::{Database, RemoteLink};
use super::interface::Interface;
use super::link_state::Reachability;
use super::topology::Topology;

/// Lists the members and subnets reachable on each local interface. `primary` is the interface with this node's member IP.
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
    // Exclude pod interfaces, which come and go all the time.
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

/// The interfaces of the nodes that support hand-back (forwarding TCP connections to a VIP's previous owner). Each is keyed by one IP per
/// family that is in a subnet of this node.
pub(super) fn neighbours(all: &Database) -> BTreeMap<IpAddr, Neighbour> {
    let own_links = |to: IpAddr| {
        all.own().iter().filter(move |own| {
            own.addresses
                .iter()
                .any(|net| net.contains(&to) && net.addr() != to)
        })
    };
    let mut neighbours = BTreeMap::new();
    for remote in all
        .links()
        .filter(|remote| all.hand_back(remote.member) != Report::Absent)
    {
        for family in Family::ALL {
            let mut its = remote.link.addresses.iter().map(|net| net.addr());
            if let Some(address) =
                its.find(|a| Family::of(*a) == family && own_links(*a).next().is_some())
            {
                let neighbour: &mut Neighbour = neighbours.entry(address).or_default();
                neighbour.member = remote.member.shared();
                neighbour.mac = remote.link.mac.0;
                neighbour.interfaces = own_links(address).map(|own| own.name.clone()).collect();
                neighbour.report = all.hand_back(remote.member);
                neighbour.is_alive = remote.is_up;
            }
        }
    }
    neighbours
}

/// The member interfaces reachable from `interface`, working ones first. An interface that has just lost its carrier is included, because
/// dropping it would reset its connections.
fn reached<'a>(interface: &Interface, all: &'a Database) -> Vec<RemoteLink<'a>> {
    let neighbours = interface.neighbours();
    let mut links = if neighbours.is_empty() || neighbours.any_sends_hellos() {
        all.links()
            .filter(|remote| neighbours.has_met(*remote))
            .collect()
    } else {
        // No hello (LAN discovery) frames arrive here, so take one node's ARP reply as proof that all nodes in the subnet are reachable.
        interface.peers(all)
    };
    links.retain(|remote| !remote.link.cut_off);
    links.sort_by_key(|remote| remote.link.reachability == Reachability::Down);
    links
}
