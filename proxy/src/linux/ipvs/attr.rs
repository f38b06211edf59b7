//! IPVS services and destinations as netlink attributes (`linux/ip_vs.h`).
//!
//! Addresses always take 16 bytes. Ports are in network order, everything else is in host order. A netmask is an address for IPv4
//! and a prefix length for IPv6.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use ferrolb_api::Family;
use ferrolb_api::scheduler::NAMES;
use ferrolb_api::view::Protocol;

use super::super::netlink::Block;
use super::super::netlink::attr::{
    Malformed, address, attributes, be16_of, find, u16_of, u32_of, u64_of,
};
use super::{Forwarding, RealServer, VirtualServer, VirtualServerId};
use crate::linux::Traffic;

/// `IPVS_CMD_ATTR_*`.
pub(super) const CMD_SERVICE: u16 = 1;
pub(super) const CMD_DEST: u16 = 2;
pub(super) const CMD_TIMEOUT_TCP: u16 = 4;
pub(super) const CMD_TIMEOUT_TCP_FIN: u16 = 5;
pub(super) const CMD_TIMEOUT_UDP: u16 = 6;
/// `IPVS_SVC_ATTR_*`.
const SVC_AF: u16 = 1;
const SVC_PROTOCOL: u16 = 2;
const SVC_ADDR: u16 = 3;
const SVC_PORT: u16 = 4;
const SVC_FWMARK: u16 = 5;
const SVC_SCHED_NAME: u16 = 6;
const SVC_FLAGS: u16 = 7;
const SVC_TIMEOUT: u16 = 8;
const SVC_NETMASK: u16 = 9;
const SVC_STATS64: u16 = 12;
/// `IPVS_STATS_ATTR_*`.
const STATS_CONNS: u16 = 1;
const STATS_INPKTS: u16 = 2;
const STATS_OUTPKTS: u16 = 3;
const STATS_INBYTES: u16 = 4;
const STATS_OUTBYTES: u16 = 5;
/// `IPVS_DEST_ATTR_*`.
const DEST_ADDR: u16 = 1;
const DEST_PORT: u16 = 2;
const DEST_FWD_METHOD: u16 = 3;
const DEST_WEIGHT: u16 = 4;
const DEST_U_THRESH: u16 = 5;
const DEST_L_THRESH: u16 = 6;
const DEST_ACTIVE_CONNS: u16 = 7;
const DEST_ADDR_FAMILY: u16 = 11;
/// `AF_INET`, `AF_INET6`.
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;
/// `IP_VS_SVC_F_PERSISTENT`, `IP_VS_SVC_F_ONEPACKET`, and the three flags of schedulers.
const F_PERSISTENT: u32 = 1;
const F_ONE_PACKET: u32 = 4;
const F_SCHEDULER: u32 = 0x38;
/// `IP_VS_CONN_F_FWD_MASK` and the IPVS forwarding methods.
const FWD_MASK: u32 = 7;
const FWD_MASQ: u32 = 0;
const FWD_TUNNEL: u32 = 2;
const FWD_ROUTE: u32 = 3;

/// The IPVS timeouts for TCP, TCP after FIN, and UDP, each with its name in the state file and its netlink attribute.
pub(super) const TIMEOUTS: [(&str, u16); 3] = [
    ("tcp", CMD_TIMEOUT_TCP),
    ("tcp_fin", CMD_TIMEOUT_TCP_FIN),
    ("udp", CMD_TIMEOUT_UDP),
];

fn put_addr(out: &mut Block, kind: u16, addr: IpAddr) {
    match addr {
        IpAddr::V4(a) => out.put_padded(kind, &a.octets(), 16),
        IpAddr::V6(a) => out.put(kind, &a.octets()),
    }
}

fn af(family: Family) -> u16 {
    match family {
        Family::V4 => AF_INET,
        Family::V6 => AF_INET6,
    }
}

/// Writes the attributes that identify an IPVS service.
fn identity(out: &mut Block, id: VirtualServerId) {
    out.put(SVC_AF, &af(id.family()).to_ne_bytes());
    match id {
        VirtualServerId::Address {
            addr,
            port,
            protocol,
        } => {
            out.put(SVC_PROTOCOL, &u16::from(protocol.number()).to_ne_bytes());
            put_addr(out, SVC_ADDR, addr);
            out.put(SVC_PORT, &port.to_be_bytes());
        }
        VirtualServerId::Fwmark { mark, .. } => out.put(SVC_FWMARK, &mark.to_ne_bytes()),
    }
}

/// The netlink attributes that select the IPVS service `id` in a request.
pub(super) fn about(id: VirtualServerId) -> Block {
    Block::of(|out| out.nest(CMD_SERVICE, |out| identity(out, id)))
}

/// Writes all attributes of an IPVS service.
pub(super) fn service(out: &mut Block, server: &VirtualServer) {
    identity(out, server.id);
    let name = server.scheduler.as_bytes();
    out.put_padded(SVC_SCHED_NAME, name, name.len() + 1);
    let persistent = server.persistence.map_or(0, |_| F_PERSISTENT);
    let flags = server.sched_flags & F_SCHEDULER | persistent;
    let pair = [flags, u32::MAX].map(u32::to_ne_bytes);
    out.put(SVC_FLAGS, pair.as_flattened());
    out.put(SVC_TIMEOUT, &server.persistence.unwrap_or(0).to_ne_bytes());
    out.put(SVC_NETMASK, &one_client(server.id).to_ne_bytes());
}

/// The persistence netmask that matches a single client IP.
fn one_client(id: VirtualServerId) -> u32 {
    match id.family() {
        Family::V4 => u32::MAX,
        Family::V6 => 128,
    }
}

/// Writes the attributes that identify an IPVS destination.
pub(super) fn dest_identity(out: &mut Block, addr: SocketAddr) {
    out.put(DEST_ADDR_FAMILY, &af(Family::of(addr.ip())).to_ne_bytes());
    put_addr(out, DEST_ADDR, addr.ip());
    out.put(DEST_PORT, &addr.port().to_be_bytes());
}

/// Writes all attributes of an IPVS destination.
pub(super) fn dest(out: &mut Block, server: &RealServer) {
    let method = match server.forwarding {
        Forwarding::Masq => FWD_MASQ,
        Forwarding::Tunnel => FWD_TUNNEL,
        Forwarding::Route => FWD_ROUTE,
    };
    dest_identity(out, server.addr);
    for (kind, value) in [
        (DEST_FWD_METHOD, method),
        (DEST_WEIGHT, server.weight.min(i32::MAX as u32)),
        (DEST_U_THRESH, server.is_limited.into()),
        (DEST_L_THRESH, 0),
    ] {
        out.put(kind, &value.to_ne_bytes());
    }
}

/// Decodes the IP in a 16-byte IPVS address attribute.
fn addr_of(family: Family, value: &[u8]) -> Option<IpAddr> {
    match family {
        Family::V4 => address(value.get(..4)?),
        Family::V6 => address(value.get(..16)?),
    }
}

fn family_from(af: u16) -> Option<Family> {
    Family::ALL
        .into_iter()
        .find(|family| self::af(*family) == af)
}

/// Decodes an IPVS service from a dump. `None` if its protocol is not TCP, UDP or SCTP.
pub(super) fn service_from(bytes: &[u8]) -> Result<Option<VirtualServer>, Malformed> {
    let service = attributes(bytes).checked()?;
    let name = service.text(SVC_SCHED_NAME).unwrap_or_default();
    let known = NAMES.into_iter().find(|known| *known == name);
    // The mask of valid flags follows the flags.
    let flags = service.get(SVC_FLAGS).and_then(|pair| pair.get(..4));
    let flags = flags.and_then(u32_of).unwrap_or(0);
    let id = || {
        let family = family_from(u16_of(service.get(SVC_AF)?)?)?;
        if let Some(mark) = service.u32(SVC_FWMARK) {
            return Some(VirtualServerId::Fwmark { mark, family });
        }
        let protocol = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp]
            .into_iter()
            .find(|p| Some(u16::from(p.number())) == service.get(SVC_PROTOCOL).and_then(u16_of))?;
        Some(VirtualServerId::Address {
            addr: addr_of(family, service.get(SVC_ADDR)?)?,
            port: be16_of(service.get(SVC_PORT)?)?,
            protocol,
        })
    };
    let persistence = (flags & F_PERSISTENT != 0).then(|| service.u32(SVC_TIMEOUT).unwrap_or(0));
    Ok(id().map(|id| VirtualServer {
        id,
        scheduler: known.map_or_else(|| name.to_owned().into(), Cow::Borrowed),
        sched_flags: flags & F_SCHEDULER,
        persistence,
        is_altered: flags & F_ONE_PACKET != 0
            || (persistence.is_some() && service.u32(SVC_NETMASK) != Some(one_client(id))),
    }))
}

/// Decodes the traffic counters of a dumped IPVS service. Kernels before 4.1 do not report them.
pub(super) fn traffic_from(bytes: &[u8]) -> Result<Traffic, Malformed> {
    let stats = attributes(bytes).checked()?.nested(SVC_STATS64).checked()?;
    let count = |kind| stats.get(kind).and_then(u64_of).unwrap_or(0);
    Ok(Traffic {
        connections: count(STATS_CONNS),
        packets_in: count(STATS_INPKTS),
        packets_out: count(STATS_OUTPKTS),
        bytes_in: count(STATS_INBYTES),
        bytes_out: count(STATS_OUTBYTES),
    })
}

/// Decodes a destination of the IPVS service `of`, from a dump. `None` if it has no address or port.
pub(super) fn dest_from(
    of: VirtualServerId,
    bytes: &[u8],
) -> Result<Option<RealServer>, Malformed> {
    let dest = attributes(bytes).checked()?;
    // Older kernels omit the family or send 0. The service's family applies then.
    let family = dest.get(DEST_ADDR_FAMILY).and_then(u16_of);
    let family = family.and_then(family_from).unwrap_or(of.family());
    let addr = dest.get(DEST_ADDR).and_then(|value| addr_of(family, value));
    let port = dest.get(DEST_PORT).and_then(be16_of);
    Ok(addr.zip(port).map(|(addr, port)| RealServer {
        addr: SocketAddr::new(addr, port),
        weight: dest.u32(DEST_WEIGHT).unwrap_or(0),
        is_limited: dest.u32(DEST_U_THRESH).is_some_and(|most| most > 0),
        // Some kernels show a real server on this node as "local node", however it was created.
        forwarding: match dest.u32(DEST_FWD_METHOD).unwrap_or(0) & FWD_MASK {
            FWD_TUNNEL => Forwarding::Tunnel,
            FWD_ROUTE => Forwarding::Route,
            _ => Forwarding::Masq,
        },
    }))
}

/// How many established TCP connections a dumped IPVS destination has.
pub(super) fn active_from(bytes: &[u8]) -> Result<u32, Malformed> {
    Ok(find(bytes, DEST_ACTIVE_CONNS)?
        .and_then(u32_of)
        .unwrap_or(0))
}
