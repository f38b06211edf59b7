//! Decodes rtnetlink(7) messages about interfaces, addresses, gateways and neighbours. Does no I/O.
//!
//! Only the attributes in use are decoded. A malformed attribute is treated as missing, and the rest of its message is kept.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::bpf::RTM_NEWNEXTHOP;
use crate::mac::Mac;
use crate::neighbour::Neighbour;
use crate::netlink::attr::{self, Attributes, Malformed};
use crate::netlink::rt::{self, u32_at};
use crate::snapshot::{LINGER_METRIC, Link, LinkAddress, LinkChange};

// Constants missing from the libc crate, at least for musl.
const IFLA_BOND_ACTIVE_SLAVE: u16 = 2;
const IFA_RT_PRIORITY: u16 = 9;
const RTA_VIA: u16 = 18;
const NHA_GATEWAY: u16 = 6;
/// The bridge attribute for `nf_call_iptables`, from `linux/if_link.h`.
const IFLA_BR_NF_CALL_IPTABLES: u16 = 36;

/// The lengths of `struct rtnexthop`, `nhmsg` and `ndmsg`.
const HOP_HEADER_BYTES: usize = 8;
pub(crate) const NEXTHOP_HEADER_BYTES: usize = 8;
pub(crate) const NEIGHBOUR_HEADER_BYTES: usize = 12;

/// The link kinds (ip-link(8)) that CNI plugins use to tunnel to pods on other nodes.
const TUNNEL_KINDS: &str =
    "vxlan geneve ipip sit ip6tnl gre gretap ip6gre ip6gretap vti xfrm wireguard";

/// The NUD states of a neighbour that was resolved and has not failed since.
const NUD_ANSWERED: u16 =
    libc::NUD_REACHABLE | libc::NUD_STALE | libc::NUD_DELAY | libc::NUD_PROBE | libc::NUD_PERMANENT;

/// Decodes an rtnetlink notification into changes. Ignores route deletions, because other routes may still use the gateway.
pub(crate) fn notification(kind: u16, payload: &[u8]) -> Result<Vec<LinkChange>, Malformed> {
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

pub(crate) fn link(payload: &[u8]) -> Result<Option<Link>, Malformed> {
    let link = rt::link(payload)?;
    let attributes = &link.attributes;
    // A port that leaves its bridge is reported as a deleted link of family AF_BRIDGE. The interface stays.
    if payload.first() != Some(&(libc::AF_UNSPEC as u8)) {
        return Ok(None);
    }
    // A wireless event, such as the end of a scan, carries only the interface name (`rtnetlink_ifinfo_prep`).
    if attributes.get(libc::IFLA_WIRELESS).is_some() {
        return Ok(None);
    }
    let has = |flag: i32| link.flags & flag != 0;
    let mac = attributes.get(libc::IFLA_ADDRESS);
    let mac = mac.and_then(|octets| octets.try_into().ok()).map(Mac);
    // With `IFLA_LINK_NETNSID`, the link's parent or veth peer (`IFLA_LINK`) is in another network namespace.
    let is_local = attributes.get(libc::IFLA_LINK_NETNSID).is_none();
    let info = attributes.nested(libc::IFLA_LINKINFO);
    let data = info.nested(libc::IFLA_INFO_DATA);
    let (is_bond, is_bridge) = (link.kind == "bond", link.kind == "bridge");
    // A VRF only selects the routing table. Unlike bridge or bond ports, its interfaces still receive their own frames.
    let is_in_vrf = info.text(libc::IFLA_INFO_SLAVE_KIND) == Some("vrf");
    // An interface name need not be UTF-8.
    let name = attributes.get(libc::IFLA_IFNAME);
    let name = name.and_then(|name| name.split(|byte| *byte == 0).next());
    Ok(name.map(|name| Link {
        calls_netfilter: is_bridge && data.get(IFLA_BR_NF_CALL_IPTABLES) == Some(&[1]),
        mtu: attributes.u32(libc::IFLA_MTU).unwrap_or(0),
        index: link.index,
        name: crate::name::text(name),
        mac: mac.filter(|mac| mac.is_unicast()),
        up: has(libc::IFF_UP) && has(libc::IFF_LOWER_UP),
        loopback: has(libc::IFF_LOOPBACK),
        arp: has(libc::IFF_BROADCAST) && !has(libc::IFF_NOARP),
        master: attributes.u32(libc::IFLA_MASTER).filter(|_| !is_in_vrf),
        lower: attributes.u32(libc::IFLA_LINK).filter(|_| is_local),
        active_port: data.u32(IFLA_BOND_ACTIVE_SLAVE).filter(|_| is_bond),
        is_bridge,
    }))
}

/// Decodes a link message. Returns the interface index if the link is a tunnel device.
pub(crate) fn tunnel(payload: &[u8]) -> Result<Option<u32>, Malformed> {
    let link = rt::link(payload)?;
    let is_tunnel = TUNNEL_KINDS.split(' ').any(|kind| kind == link.kind);
    Ok(is_tunnel.then_some(link.index))
}

/// Decodes an address message into the interface index and the address.
pub(crate) fn address(payload: &[u8]) -> Result<Option<(u32, LinkAddress)>, Malformed> {
    let Some(found) = rt::address(payload)? else {
        return Ok(None);
    };
    let (local, attributes) = (found.ip, found.attributes);
    let net = IpNet::new(local, found.prefix_len).unwrap_or(local.into());
    let is_marked = attributes.u32(IFA_RT_PRIORITY) == Some(LINGER_METRIC);
    let address = LinkAddress {
        net,
        lingers: is_marked && net.prefix_len() == net.max_prefix_len(),
        peer: attributes.ip(libc::IFA_ADDRESS).filter(|ip| *ip != local),
        broadcast: attributes.ip(libc::IFA_BROADCAST),
    };
    Ok(Some((found.index, address)))
}

/// The gateways of a route, for all its next hops.
pub(crate) fn gateways(payload: &[u8]) -> Result<Vec<IpAddr>, Malformed> {
    let gateway = |attributes: &Attributes<'_>| {
        // In `RTA_VIA`, a two-byte address family precedes the gateway IP.
        let via = || attr::address(attributes.get(RTA_VIA)?.get(2..)?);
        attributes.ip(libc::RTA_GATEWAY).or_else(via)
    };
    let rt::Route {
        kind, attributes, ..
    } = rt::route(payload)?;
    if kind != libc::RTN_UNICAST {
        return Ok(Vec::new());
    }
    let mut all = Vec::from_iter(gateway(&attributes));
    let mut hops = attributes.get(libc::RTA_MULTIPATH).unwrap_or_default();
    while let Some(length) = hops.first_chunk() {
        let length = usize::from(u16::from_ne_bytes(*length));
        let hop = hops.get(..length).unwrap_or_default();
        let Ok((_, attributes)) = Attributes::split::<HOP_HEADER_BYTES>(hop) else {
            break;
        };
        all.extend(gateway(&attributes));
        hops = hops.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Ok(all)
}

/// The gateway of a nexthop object (ip-nexthop(8)). Without `nexthop_compat_mode`, a route names only the object.
pub(crate) fn nexthop(payload: &[u8]) -> Result<Option<IpAddr>, Malformed> {
    let (_, attributes) = Attributes::split::<NEXTHOP_HEADER_BYTES>(payload)?;
    Ok(attributes.ip(NHA_GATEWAY))
}

/// Decodes a neighbour entry. Returns `None` if the entry is unresolved or has failed.
pub(crate) fn neighbour(payload: &[u8]) -> Result<Option<Neighbour>, Malformed> {
    let (header, attributes) = Attributes::split::<NEIGHBOUR_HEADER_BYTES>(payload)?;
    let has_answered = u16::from_ne_bytes([header[8], header[9]]) & NUD_ANSWERED != 0;
    let address = attributes.ip(libc::NDA_DST);
    let both = address.zip(attributes.get(libc::NDA_LLADDR));
    Ok(both.filter(|_| has_answered).map(|(ip, octets)| Neighbour {
        interface: u32_at(&header, 4),
        ip,
        link_layer_address: octets.to_vec(),
    }))
}

#[cfg(test)]
mod tests;
