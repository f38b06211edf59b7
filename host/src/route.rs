//! Route lookups in the kernel, like `ip route get`. No packet is sent.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use libc::{EACCES, EHOSTUNREACH, EINVAL, ENETUNREACH, EXDEV};
use netlink_sys::protocols::NETLINK_ROUTE;
use nix::net::if_::if_nametoindex;

use crate::decode::gateways;
use crate::name;
use crate::neighbour::DISCARD_PORT;
use crate::netlink::{Block, Channel, RawMessage, rt};

/// Requests the matching routing table entry instead of the per-packet result (`linux/rtnetlink.h`, Linux 4.13).
const RTM_F_FIB_MATCH: u32 = 0x2000;
/// The errors for a missing route, and for routes of the types unreachable, prohibit and blackhole.
const NO_ROUTE: [i32; 4] = [ENETUNREACH, EHOSTUNREACH, EACCES, EINVAL];

/// Where the kernel sends a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The index of the egress interface.
    pub interface: u32,
    /// The destination is an address of this machine.
    pub is_local: bool,
    /// The length of the prefix that matched; 0 for a default route.
    pub prefix_len: u8,
    /// The next hop, unless the destination is on the link.
    pub gateway: Option<IpAddr>,
}

/// Looks up the route for a locally generated packet, like `ip route get TO from FROM`. Returns `None` if there is no route, or if the
/// route discards the packet.
///
/// # Errors
///
/// Fails if the rtnetlink request fails.
pub fn get(to: IpAddr, from: Option<IpAddr>) -> io::Result<Option<Route>> {
    get_marked(to, from, 0)
}

/// Like [`get`], for a packet with this firewall mark.
///
/// # Errors
///
/// Fails if the rtnetlink request fails.
pub fn get_marked(to: IpAddr, from: Option<IpAddr>, mark: u32) -> io::Result<Option<Route>> {
    let mut channel = Channel::open(NETLINK_ROUTE, "rtnetlink", false)?;
    let mut ask = |flags| look_up(&mut channel, to, from, (libc::RTA_MARK, mark), flags);
    let mut route = match ask(0)? {
        Ok(route) => route,
        Err(error) if NO_ROUTE.map(Some).contains(&error.raw_os_error()) => return Ok(None),
        Err(error) => return Err(error),
    };
    if let Ok(entry) = ask(RTM_F_FIB_MATCH)? {
        route.prefix_len = entry.prefix_len;
    }
    Ok(Some(route))
}

/// Sends `RTM_GETROUTE` with one extra attribute, such as the mark or ingress interface. The inner error is the
/// kernel's errno for the lookup.
fn look_up(
    channel: &mut Channel,
    to: IpAddr,
    from: Option<IpAddr>,
    (kind, number): (u16, u32),
    flags: u32,
) -> io::Result<io::Result<Route>> {
    let (family, bits) = match to {
        IpAddr::V4(_) => (libc::AF_INET, 32),
        IpAddr::V6(_) => (libc::AF_INET6, 128),
    };
    let mut header = [0; rt::ROUTE_HEADER_BYTES];
    header[..3].copy_from_slice(&[family as u8, bits, from.map_or(0, |_| bits)]);
    header[8..].copy_from_slice(&flags.to_ne_bytes());
    let mut attributes = Block::of(|block| block.put(kind, &number.to_ne_bytes()));
    for (kind, ip) in [(libc::RTA_DST, Some(to)), (libc::RTA_SRC, from)] {
        match ip {
            Some(IpAddr::V4(ip)) => attributes.put(kind, &ip.octets()),
            Some(IpAddr::V6(ip)) => attributes.put(kind, &ip.octets()),
            None => {}
        }
    }
    let request = RawMessage(libc::RTM_GETROUTE, header, attributes);
    channel.get_now(request, |_, payload| {
        let route = rt::route(payload)?;
        Ok(Route {
            interface: route.attributes.u32(libc::RTA_OIF).unwrap_or_default(),
            is_local: route.kind == libc::RTN_LOCAL,
            prefix_len: route.prefix_len,
            gateway: gateways(payload)?.first().copied(),
        })
    })
}

/// An IP in the family of `like` that represents any off-link host. Picks the documentation address (RFC 5737, RFC 3849) with the least
/// specific route, because some LANs use those ranges.
///
/// # Errors
///
/// Fails if the rtnetlink request fails.
pub fn far_address(like: IpAddr) -> io::Result<IpAddr> {
    let v6 = |network| Ipv6Addr::new(0x2001, 0xdb8, network, 0, 0, 0, 0, 1).into();
    let candidates: [IpAddr; 3] = match like {
        IpAddr::V4(_) => [[203, 0, 113, 1], [198, 51, 100, 1], [192, 0, 2, 1]].map(IpAddr::from),
        IpAddr::V6(_) => [0xffff, 0x7fff, 0].map(v6),
    };
    let mut best = (u8::MAX, candidates[0]);
    for candidate in candidates {
        let length = get(candidate, None)?.map_or(0, |route| route.prefix_len);
        best = best.min((length, candidate));
    }
    Ok(best.1)
}

/// The source IPs of this host's default routes, IPv4 first. Sends nothing: connecting a UDP socket only looks up the route.
pub fn default_sources() -> Vec<IpAddr> {
    let from = |any: IpAddr, far: IpAddr| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((far, DISCARD_PORT)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    // The documentation ranges (RFC 5737, RFC 3849) are unassigned, so normally only a default route matches.
    let v4 = from(Ipv4Addr::UNSPECIFIED.into(), [203, 0, 113, 1].into());
    let far = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    let v6 = from(Ipv6Addr::UNSPECIFIED.into(), far.into());
    v4.into_iter().chain(v6).collect()
}

/// Whether reverse path filtering drops a packet from `client` to `address` that arrives on `interface` (RFC 3704; `rp_filter` in the
/// kernel's `ip-sysctl.rst`). Uses the same lookup as `ip route get ADDRESS from CLIENT iif INTERFACE`.
///
/// # Errors
///
/// Fails if the interface does not exist or the rtnetlink request fails.
pub async fn rp_filter_drops(
    client: Ipv4Addr,
    address: Ipv4Addr,
    interface: &str,
) -> io::Result<bool> {
    let filters = |of: &str| {
        let value = std::fs::read_to_string(name::ipv4_sysctl(of, "rp_filter"))?;
        io::Result::Ok(value.trim() != "0")
    };
    let index = if_nametoindex(&name::bytes(interface)[..])?;
    // Nothing is dropped if `rp_filter` is off, or if `client` is a local IP (the bind succeeds), whose packets never use the interface.
    if !(filters("all")? || filters(interface)?) || UdpSocket::bind((client, 0)).is_ok() {
        return Ok(false);
    }
    let mut channel = Channel::open(NETLINK_ROUTE, "rtnetlink", false)?;
    let (to, from) = (address.into(), Some(client.into()));
    match look_up(&mut channel, to, from, (libc::RTA_IIF, index), 0)? {
        // An `rp_filter` drop gives EXDEV, but newer kernels return EINVAL for any drop reason.
        Err(error) if matches!(error.raw_os_error(), Some(EXDEV | EINVAL)) => Ok(true),
        route => route.map(|_| false),
    }
}
