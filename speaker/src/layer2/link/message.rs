//! What the messages of rtnetlink(7) say about interfaces, addresses and gateways. Pure.

use std::net::IpAddr;

use ferrolb_api::ownership::LINGER_METRIC;
use ipnet::IpNet;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{
    InfoBond, InfoData, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteVia};

use super::state::{Link, LinkAddress, LinkChange};
use crate::layer2::frame::arp::Mac;

/// The next hops of a route.
pub(super) fn gateways(attributes: &[RouteAttribute]) -> impl Iterator<Item = IpAddr> {
    let hops = attributes.iter().flat_map(|attribute| match attribute {
        RouteAttribute::MultiPath(hops) => hops.as_slice(),
        _ => &[],
    });
    let all = attributes
        .iter()
        .chain(hops.flat_map(|hop| &hop.attributes));
    all.filter_map(|attribute| match attribute {
        RouteAttribute::Gateway(RouteAddress::Inet(addr))
        | RouteAttribute::Via(RouteVia::Inet(addr)) => Some(IpAddr::from(*addr)),
        RouteAttribute::Gateway(RouteAddress::Inet6(addr))
        | RouteAttribute::Via(RouteVia::Inet6(addr)) => Some(IpAddr::from(*addr)),
        _ => None,
    })
}

pub(super) fn translate(message: &RouteNetlinkMessage) -> Option<LinkChange> {
    match message {
        RouteNetlinkMessage::NewLink(m) => link(m).map(LinkChange::Link),
        // A port that leaves its bridge is reported as a deleted link of family AF_BRIDGE. The interface stays.
        RouteNetlinkMessage::DelLink(m) => {
            unspecified(m).then_some(LinkChange::LinkGone(m.header.index))
        }
        RouteNetlinkMessage::NewAddress(m) => {
            address(m).map(|(index, a)| LinkChange::Address(index, a))
        }
        RouteNetlinkMessage::DelAddress(m) => {
            address(m).map(|(index, a)| LinkChange::AddressGone(index, a.net))
        }
        _ => None,
    }
}

fn unspecified(message: &LinkMessage) -> bool {
    u8::from(message.header.interface_family) == libc::AF_UNSPEC as u8
}

pub(super) fn link(message: &LinkMessage) -> Option<Link> {
    if !unspecified(message) {
        return None;
    }
    let flags = message.header.flags;
    let mut link = Link {
        index: message.header.index,
        name: String::new(),
        mac: None,
        up: flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
        loopback: flags.contains(LinkFlags::Loopback),
        arp: flags.contains(LinkFlags::Broadcast) && !flags.contains(LinkFlags::Noarp),
        master: None,
        lower: None,
        active_port: None,
    };
    // Such an index belongs to another namespace.
    let is_foreign = |a: &LinkAttribute| matches!(a, LinkAttribute::LinkNetNsId(_));
    let is_foreign = message.attributes.iter().any(is_foreign);
    for attribute in &message.attributes {
        match attribute {
            LinkAttribute::Link(index) if !is_foreign => link.lower = Some(*index),
            LinkAttribute::LinkInfo(infos) => link.active_port = active_port(infos),
            LinkAttribute::IfName(name) => link.name.clone_from(name),
            LinkAttribute::Address(octets) => {
                link.mac = <[u8; 6]>::try_from(octets.as_slice())
                    .ok()
                    .map(Mac)
                    .filter(|m| m.is_unicast());
            }
            LinkAttribute::Controller(index) => link.master = Some(*index),
            _ => {}
        }
    }
    (!link.name.is_empty()).then_some(link)
}

fn active_port(infos: &[LinkInfo]) -> Option<u32> {
    let mut of_bond = infos.iter().flat_map(|info| match info {
        LinkInfo::Data(InfoData::Bond(all)) => all.as_slice(),
        _ => &[],
    });
    of_bond.find_map(|info| match info {
        InfoBond::ActivePort(index) => Some(*index),
        _ => None,
    })
}

pub(super) fn address(message: &AddressMessage) -> Option<(u32, LinkAddress)> {
    let mut local = None;
    let mut address = None;
    let mut broadcast = None;
    let mut lingers = false;
    for attribute in &message.attributes {
        match attribute {
            // On point-to-point links `Address` is the other end.
            AddressAttribute::Local(a) => local = Some(*a),
            AddressAttribute::Address(a) => address = Some(*a),
            AddressAttribute::Broadcast(a) => broadcast = Some(IpAddr::from(*a)),
            AddressAttribute::RoutePriority(metric) => lingers = *metric == LINGER_METRIC,
            _ => {}
        }
    }
    let net = IpNet::new(local.or(address)?, message.header.prefix_len).ok()?;
    lingers &= net.prefix_len() == net.max_prefix_len();
    let peer = address.filter(|_| local.is_some_and(|local| Some(local) != address));
    let address = LinkAddress {
        net,
        lingers,
        peer,
        broadcast,
    };
    Some((message.header.index, address))
}
