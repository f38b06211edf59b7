//! Reads what is on the dummy, in full or as a quick check.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkAttribute, LinkExtentMask, LinkMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use nix::errno::Errno;

use super::super::KernelError;
use super::super::netlink::{Channel, Socket, refused};
use super::LINK;
use super::decode::{Dummy, NEW_ADDRESS, NEW_LINK, NEW_ROUTE, interface_address, link, route};
use super::message::{RouteOptions, af};

/// The link with the dummy's name.
pub(super) async fn dummy<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Option<Dummy>, KernelError> {
    let mut message = LinkMessage::default();
    message.attributes = vec![
        LinkAttribute::IfName(LINK.to_owned()),
        // Each quick check asks, and the kernel would add up the counters of all processors.
        LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]),
    ];
    let request = RouteNetlinkMessage::GetLink(message);
    let answer = channel.get(request, |kind, payload| match kind {
        NEW_LINK => link(payload).map(Some),
        _ => Ok(None),
    });
    match answer.await? {
        Ok(found) => Ok(found),
        Err(e) if e.raw_os_error() == Some(Errno::ENODEV as i32) => Ok(None),
        Err(e) => Err(refused(format!("find {LINK}"), e)),
    }
}

/// Whether the kernel routes an address to this node.
pub(super) async fn is_local<S: Socket>(
    channel: &mut Channel<S>,
    addr: IpAddr,
) -> Result<bool, KernelError> {
    let mut message = RouteMessage::default();
    let family = Family::of(addr);
    message.header.address_family = af(family);
    message.header.destination_prefix_length = family.bits();
    message.attributes = vec![RouteAttribute::Destination(RouteAddress::from(addr))];
    let request = RouteNetlinkMessage::GetRoute(message);
    let answer = channel.get(request, |kind, payload| match kind {
        NEW_ROUTE => route(payload),
        _ => Ok(None),
    });
    Ok(matches!(answer.await?, Ok(Some(route)) if route.local))
}

/// Addresses of one family on the link with their scopes, except for the link's own link-local address.
pub(super) async fn addresses<S: Socket>(
    channel: &mut Channel<S>,
    family: Family,
    index: u32,
) -> Result<BTreeMap<IpAddr, u8>, KernelError> {
    let mut message = AddressMessage::default();
    message.header.family = af(family);
    let request = RouteNetlinkMessage::GetAddress(message);
    let found = channel.dump(request, BTreeMap::new, |out, kind, payload| {
        if kind == NEW_ADDRESS
            && let Some(found) = interface_address(payload)?
            && found.index == index
            && Family::of(found.addr) == family
        {
            out.insert(found.addr, found.scope);
        }
        Ok(())
    });
    match found.await {
        // A kernel without IPv6.
        Err(KernelError::Refused { .. }) if family == Family::V6 => Ok(BTreeMap::new()),
        found => found,
    }
}

/// Local host routes through the link with their options. If several lead to one address, the one with its family's source in
/// `sources` is used. `protocol`: only routes of this origin.
pub(super) async fn routes<S: Socket>(
    channel: &mut Channel<S>,
    index: u32,
    sources: [Option<IpAddr>; 2],
    protocol: Option<u8>,
) -> Result<BTreeMap<IpAddr, RouteOptions>, KernelError> {
    let mut out = BTreeMap::new();
    for (family, wanted) in Family::ALL.into_iter().zip(sources) {
        let mut message = RouteMessage::default();
        message.header.address_family = af(family);
        let request = RouteNetlinkMessage::GetRoute(message);
        let routes = channel.dump(request, BTreeMap::new, |out, kind, payload| {
            if kind == NEW_ROUTE
                && let Some(route) = route(payload)?
                && protocol.is_none_or(|protocol| protocol == route.protocol)
                && let Some((addr, options)) = route.host(index)
                // A kernel without IPv6 answers with the routes of all families.
                && Family::of(addr) == family
            {
                let entry = out.entry(addr).or_insert(options);
                if options.source == wanted {
                    *entry = options;
                }
            }
            Ok(())
        });
        match routes.await {
            Ok(routes) => out.extend(routes),
            // A kernel without IPv6.
            Err(KernelError::Refused { .. }) if family == Family::V6 => {}
            Err(e) => return Err(e),
        }
    }
    Ok(out)
}
