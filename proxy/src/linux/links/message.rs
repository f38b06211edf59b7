//! Builds rtnetlink messages for the addresses and local routes of `kube-ipvs0`.

use std::io;
use std::net::IpAddr;

use ferrolb_api::Family;
use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;

use super::super::netlink::Request;
use super::Message;

/// `RT_TABLE_LOCAL`.
pub(super) const TABLE_LOCAL: u8 = 255;

/// The rtnetlink number of an IP family.
pub(super) fn af(family: Family) -> AddressFamily {
    match family {
        Family::V4 => AddressFamily::Inet,
        Family::V6 => AddressFamily::Inet6,
    }
}

pub(super) fn gone(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::ENODEV | Errno::EADDRNOTAVAIL | Errno::ESRCH | Errno::ENOENT)
    )
}

fn address_message(addr: IpAddr, index: u32) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.index = index;
    let family = Family::of(addr);
    message.header.family = af(family);
    message.header.prefix_len = family.bits();
    message.attributes = vec![
        AddressAttribute::Local(addr),
        AddressAttribute::Address(addr),
    ];
    message
}

/// The message that assigns an IPv4 address to an interface. `None` for IPv6, where the route alone makes an address local.
pub(super) fn add_address(addr: IpAddr, index: u32) -> Option<Message> {
    (Family::of(addr) == Family::V4).then(|| {
        let mut message = address_message(addr, index);
        message.header.scope = AddressScope::Host;
        Request::new(
            NLM_F_CREATE | NLM_F_REPLACE,
            RouteNetlinkMessage::NewAddress(message),
        )
    })
}

/// The message that removes an IP from an interface. Covers IPv6 too, because another proxy may have added the address.
pub(super) fn del_address(addr: IpAddr, index: u32) -> Message {
    let message = address_message(addr, index);
    Request::new(0, RouteNetlinkMessage::DelAddress(message))
}

pub(super) fn local_route(addr: IpAddr, index: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    let family = Family::of(addr);
    message.header.address_family = af(family);
    message.header.destination_prefix_length = family.bits();
    message.header.table = TABLE_LOCAL;
    message.header.kind = RouteType::Local;
    // In a route deletion, the scope `NoWhere` matches a route of any scope.
    message.header.scope = RouteScope::NoWhere;
    message.attributes = vec![
        RouteAttribute::Destination(RouteAddress::from(addr)),
        RouteAttribute::Oif(index),
    ];
    message
}

/// The attributes of a local route that affect this node's own connections to a Service IP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RouteOptions {
    /// The route's preferred source IP.
    pub(super) source: Option<IpAddr>,
    /// The route's MTU. Without it, sockets take the MTU of `lo`, and announce an MSS that no link of the node carries.
    pub(super) mtu: Option<u32>,
}

/// Creates or replaces a local route.
pub(super) fn set_route(
    mut message: RouteMessage,
    RouteOptions { source, mtu }: RouteOptions,
) -> Message {
    message.header.scope = match message.header.address_family {
        AddressFamily::Inet => RouteScope::Host,
        _ => RouteScope::Universe,
    };
    message
        .attributes
        .extend(source.map(|a| RouteAttribute::PrefSource(RouteAddress::from(a))));
    message
        .attributes
        .extend(mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])));
    Request::new(
        NLM_F_CREATE | NLM_F_REPLACE,
        RouteNetlinkMessage::NewRoute(message),
    )
}

/// Adds the route that the kernel itself creates for an IPv4 address, behind any other route to that address.
pub(super) fn add_kernels_route(addr: IpAddr, index: u32) -> Message {
    let mut message = local_route(addr, index);
    message.header.scope = RouteScope::Host;
    message.header.protocol = RouteProtocol::Kernel;
    let source = RouteAttribute::PrefSource(RouteAddress::from(addr));
    message.attributes.push(source);
    Request::new(
        NLM_F_CREATE | NLM_F_APPEND,
        RouteNetlinkMessage::NewRoute(message),
    )
}

/// Deletes the route that the kernel itself creates for an IPv4 address. Its source is the address.
pub(super) fn del_kernels_route(addr: IpAddr, index: u32) -> Message {
    let mut message = local_route(addr, index);
    let source = RouteAttribute::PrefSource(RouteAddress::from(addr));
    message.attributes.push(source);
    Request::new(0, RouteNetlinkMessage::DelRoute(message))
}
