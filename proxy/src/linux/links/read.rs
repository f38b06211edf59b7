//! Reads the addresses and routes of `kube-ipvs0`, in full or as a quick check.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::Family;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::{LinkAttribute, LinkExtentMask, LinkMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use nix::errno::Errno;
use nix::libc::{RTM_NEWADDR, RTM_NEWLINK, RTM_NEWROUTE, RTN_LOCAL};

use super::super::KernelError;
use super::super::netlink::{Channel, Socket, refused, rt};
use super::LINK;
use super::decode::{Dummy, interface_address, link, local_host};
use super::message::{RouteOptions, af};

/// Looks up the interface named `kube-ipvs0`.
pub(super) async fn dummy<S: Socket>(
    channel: &mut Channel<S>,
) -> Result<Option<Dummy>, KernelError> {
    let mut message = LinkMessage::default();
    message.attributes = vec![
        LinkAttribute::IfName(LINK.to_owned()),
        // Skip the statistics: every quick check sends this request, and the kernel would sum the counters of all CPUs.
        LinkAttribute::ExtMask(vec![LinkExtentMask::SkipStats]),
    ];
    let request = RouteNetlinkMessage::GetLink(message);
    let answer = channel.get(request, |kind, payload| match kind {
        RTM_NEWLINK => link(payload).map(Some),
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
    let answer = channel.get(request, |kind, payload| {
        Ok(kind == RTM_NEWROUTE && rt::route(payload)?.kind == RTN_LOCAL)
    });
    Ok(answer.await?.unwrap_or(false))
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
        if kind == RTM_NEWADDR
            && let Some(found) = interface_address(payload)?
            && found.index == index
            && Family::of(found.ip) == family
        {
            out.insert(found.ip, found.scope);
        }
        Ok(())
    });
    match found.await {
        // A kernel without IPv6 may refuse the dump.
        Err(KernelError::Refused { .. }) if family == Family::V6 => Ok(BTreeMap::new()),
        found => found,
    }
}

/// The IPv4 addresses of all interfaces except `index`, each with its interface.
pub(super) async fn other_addresses<S: Socket>(
    channel: &mut Channel<S>,
    index: u32,
) -> Result<Vec<(IpAddr, u32)>, KernelError> {
    let mut message = AddressMessage::default();
    message.header.family = af(Family::V4);
    let request = RouteNetlinkMessage::GetAddress(message);
    let found = channel.dump(request, Vec::new, |out, _, payload| {
        let other = interface_address(payload)?.filter(|found| found.index != index);
        out.extend(other.map(|found| (found.ip, found.index)));
        Ok(())
    });
    found.await
}

/// The local host routes through interface `index`, by destination. Among routes to the same IP, one whose source is in `sources` wins.
/// `protocol` filters by route protocol.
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
            if kind == RTM_NEWROUTE
                && let route = rt::route(payload)?
                && protocol.is_none_or(|protocol| protocol == route.protocol)
                && let Some((addr, options)) = local_host(&route, index)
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
            // A kernel without IPv6 may refuse the dump.
            Err(KernelError::Refused { .. }) if family == Family::V6 => {}
            Err(e) => return Err(e),
        }
    }
    Ok(out)
}
