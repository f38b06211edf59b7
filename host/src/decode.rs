//! What the messages of rtnetlink(7) say about interfaces, addresses, gateways and neighbours. Pure.
//!
//! Only the attributes that are used are decoded. One that cannot be decoded counts as missing, and the rest of its message stays.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::bpf::RTM_NEWNEXTHOP;
use crate::mac::Mac;
use crate::neighbour::Neighbour;
use crate::netlink::Attributes;
use crate::snapshot::{LINGER_METRIC, Link, LinkAddress, LinkChange};

// What libc lacks, at least for musl.
const IFLA_BOND_ACTIVE_SLAVE: u16 = 2;
const IFA_RT_PRIORITY: u16 = 9;
const RTA_VIA: u16 = 18;
const NHA_GATEWAY: u16 = 6;
/// From `linux/if_link.h`.
const IFLA_BR_NF_CALL_IPTABLES: u16 = 36;

/// The lengths of `struct ifinfomsg`, `ifaddrmsg`, `rtmsg`, `rtnexthop`, `nhmsg` and `ndmsg`.
pub(crate) const LINK_HEADER_BYTES: usize = 16;
pub(crate) const ADDRESS_HEADER_BYTES: usize = 8;
pub(crate) const ROUTE_HEADER_BYTES: usize = 12;
const HOP_HEADER_BYTES: usize = 8;
pub(crate) const NEXTHOP_HEADER_BYTES: usize = 8;
pub(crate) const NEIGHBOUR_HEADER_BYTES: usize = 12;

/// Kinds of links (ip-link(8)) by which the pods of other nodes are reached.
const TUNNEL_KINDS: &str =
    "vxlan geneve ipip sit ip6tnl gre gretap ip6gre ip6gretap vti xfrm wireguard";

/// The neighbour answered once and has not failed since.
const NUD_ANSWERED: u16 =
    libc::NUD_REACHABLE | libc::NUD_STALE | libc::NUD_DELAY | libc::NUD_PROBE | libc::NUD_PERMANENT;

/// What a notification changes. A route that is deleted changes nothing: other routes may still have its gateway.
pub(crate) fn notification(kind: u16, payload: &[u8]) -> io::Result<Vec<LinkChange>> {
    let change = match kind {
        libc::RTM_NEWLINK => link(payload)?.map(LinkChange::Link),
        libc::RTM_DELLINK => link(payload)?.map(|link| LinkChange::LinkGone(link.index)),
        libc::RTM_NEWADDR => address(payload)?.map(|(on, a)| LinkChange::Address(on, a)),
        libc::RTM_DELADDR => address(payload)?.map(|(on, a)| LinkChange::AddressGone(on, a.net)),
        RTM_NEWNEXTHOP => nexthop(payload)?.map(LinkChange::Gateway),
        libc::RTM_NEWROUTE => {
            return Ok(Vec::from_iter(
                gateways(payload)?.into_iter().map(LinkChange::Gateway),
            ));
        }
        _ => None,
    };
    Ok(Vec::from_iter(change))
}

pub(crate) fn link(payload: &[u8]) -> io::Result<Option<Link>> {
    let (header, attributes) = Attributes::behind::<LINK_HEADER_BYTES>(payload)?;
    // A port that leaves its bridge is reported as a deleted link of family AF_BRIDGE. The interface stays.
    if i32::from(header[0]) != libc::AF_UNSPEC {
        return Ok(None);
    }
    // A wireless event, such as the end of a scan, has the name and nothing else (`rtnetlink_ifinfo_prep`).
    if attributes.get(libc::IFLA_WIRELESS).is_some() {
        return Ok(None);
    }
    let has = |flag: i32| u32_at(&header, 8) & flag.cast_unsigned() != 0;
    let mac = attributes.get(libc::IFLA_ADDRESS);
    let mac = mac.and_then(|octets| octets.try_into().ok()).map(Mac);
    // With this attribute, the lower interface is in another namespace.
    let is_local = attributes.get(libc::IFLA_LINK_NETNSID).is_none();
    let info = attributes.nested(libc::IFLA_LINKINFO);
    let is_bond = info.text(libc::IFLA_INFO_KIND) == Some(b"bond");
    let bond = is_bond.then(|| info.nested(libc::IFLA_INFO_DATA));
    // A VRF only chooses the routing table. Its interfaces keep their frames.
    let is_in_vrf = info.text(libc::IFLA_INFO_SLAVE_KIND) == Some(b"vrf");
    Ok(attributes.text(libc::IFLA_IFNAME).map(|name| Link {
        calls_netfilter: info.text(libc::IFLA_INFO_KIND) == Some(b"bridge")
            && info
                .nested(libc::IFLA_INFO_DATA)
                .get(IFLA_BR_NF_CALL_IPTABLES)
                == Some(&[1]),
        mtu: attributes.u32(libc::IFLA_MTU).unwrap_or(0),
        index: u32_at(&header, 4),
        name: crate::name::text(name),
        mac: mac.filter(|mac| mac.is_unicast()),
        up: has(libc::IFF_UP) && has(libc::IFF_LOWER_UP),
        loopback: has(libc::IFF_LOOPBACK),
        arp: has(libc::IFF_BROADCAST) && !has(libc::IFF_NOARP),
        master: attributes.u32(libc::IFLA_MASTER).filter(|_| !is_in_vrf),
        lower: attributes.u32(libc::IFLA_LINK).filter(|_| is_local),
        active_port: bond.and_then(|bond| bond.u32(IFLA_BOND_ACTIVE_SLAVE)),
        is_bridge: info.text(libc::IFLA_INFO_KIND) == Some(b"bridge"),
    }))
}

/// The index of a link, if it is the end of a tunnel.
pub(crate) fn tunnel(payload: &[u8]) -> io::Result<Option<u32>> {
    let (header, attributes) = Attributes::behind::<LINK_HEADER_BYTES>(payload)?;
    let info = attributes.nested(libc::IFLA_LINKINFO);
    let kind = info.text(libc::IFLA_INFO_KIND);
    let is_tunnel = TUNNEL_KINDS.split(' ').any(|t| Some(t.as_bytes()) == kind);
    Ok(is_tunnel.then(|| u32_at(&header, 4)))
}

/// An address with the index of its interface.
pub(crate) fn address(payload: &[u8]) -> io::Result<Option<(u32, LinkAddress)>> {
    let (header, attributes) = Attributes::behind::<ADDRESS_HEADER_BYTES>(payload)?;
    let get = |kind| attributes.get(kind).and_then(ip);
    // On a point-to-point link this is the other end. Elsewhere IPv6 sends no other.
    let remote = get(libc::IFA_ADDRESS);
    let Some(local) = get(libc::IFA_LOCAL).or(remote) else {
        return Ok(None);
    };
    let net = IpNet::new(local, header[1]).unwrap_or(local.into());
    let is_marked = attributes.u32(IFA_RT_PRIORITY) == Some(LINGER_METRIC);
    let address = LinkAddress {
        net,
        lingers: is_marked && net.prefix_len() == net.max_prefix_len(),
        peer: remote.filter(|remote| *remote != local),
        broadcast: get(libc::IFA_BROADCAST),
    };
    Ok(Some((u32_at(&header, 4), address)))
}

/// The gateways of a route, for all its next hops.
pub(crate) fn gateways(payload: &[u8]) -> io::Result<Vec<IpAddr>> {
    let gateway = |attributes: Attributes<'_>| {
        // The family precedes the address.
        let via = || attributes.get(RTA_VIA)?.get(2..);
        attributes.get(libc::RTA_GATEWAY).or_else(via).and_then(ip)
    };
    let (header, attributes) = Attributes::behind::<ROUTE_HEADER_BYTES>(payload)?;
    if header[7] != libc::RTN_UNICAST {
        return Ok(Vec::new());
    }
    let mut all = Vec::from_iter(gateway(attributes));
    let mut hops = attributes.get(libc::RTA_MULTIPATH).unwrap_or_default();
    while let Some(length) = hops.first_chunk() {
        let length = usize::from(u16::from_ne_bytes(*length));
        let hop = hops.get(..length).unwrap_or_default();
        let Ok((_, attributes)) = Attributes::behind::<HOP_HEADER_BYTES>(hop) else {
            break;
        };
        all.extend(gateway(attributes));
        hops = hops.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(all)
}

/// The gateway of a nexthop object (ip-nexthop(8)). Without `nexthop_compat_mode`, a route names only the object.
pub(crate) fn nexthop(payload: &[u8]) -> io::Result<Option<IpAddr>> {
    let (_, attributes) = Attributes::behind::<NEXTHOP_HEADER_BYTES>(payload)?;
    Ok(attributes.get(NHA_GATEWAY).and_then(ip))
}

/// A neighbour, if it has answered.
pub(crate) fn neighbour(payload: &[u8]) -> io::Result<Option<Neighbour>> {
    let (header, attributes) = Attributes::behind::<NEIGHBOUR_HEADER_BYTES>(payload)?;
    let has_answered = u16::from_ne_bytes([header[8], header[9]]) & NUD_ANSWERED != 0;
    let address = attributes.get(libc::NDA_DST).and_then(ip);
    let both = address.zip(attributes.get(libc::NDA_LLADDR));
    Ok(both.filter(|_| has_answered).map(|(ip, octets)| Neighbour {
        interface: u32_at(&header, 4),
        ip,
        link_layer_address: octets.to_vec(),
    }))
}

fn u32_at(header: &[u8], at: usize) -> u32 {
    let bytes = header.get(at..).and_then(<[u8]>::first_chunk);
    bytes.copied().map_or(0, u32::from_ne_bytes)
}

fn ip(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
    v4.or(<[u8; 16]>::try_from(value).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests;
