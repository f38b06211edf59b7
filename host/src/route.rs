//! Asks the kernel how it would route a packet. Nothing is sent.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;

use crate::decode::{ROUTE_HEADER_BYTES, gateways};
use crate::name;
use crate::neighbour::DISCARD_PORT;
use crate::netlink::{Attributes, Client, attribute};

/// Asks for the entry of the routing table, and not for the decision about one packet (`linux/rtnetlink.h`, Linux 4.13).
const RTM_F_FIB_MATCH: u32 = 0x2000;

/// Where the kernel sends a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The index of the interface by which it leaves.
    pub interface: u32,
    /// The destination is an address of this machine.
    pub is_local: bool,
    /// The length of the prefix that matched; 0 for a default route.
    pub prefix_len: u8,
    /// The next hop, unless the destination is on the link.
    pub gateway: Option<IpAddr>,
}

/// The route of a packet that this machine sends, as `ip route get TO from FROM` finds it. `None`: there is none, or one that discards
/// the packet.
///
/// # Errors
///
/// The kernel cannot be asked.
pub fn get(to: IpAddr, from: Option<IpAddr>) -> io::Result<Option<Route>> {
    get_marked(to, from, 0)
}

/// Like [`get`], for a packet with this firewall mark.
///
/// # Errors
///
/// The kernel cannot be asked.
pub fn get_marked(to: IpAddr, from: Option<IpAddr>, mark: u32) -> io::Result<Option<Route>> {
    let octets = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (family, bits) = match to {
        IpAddr::V4(_) => (libc::AF_INET, 32),
        IpAddr::V6(_) => (libc::AF_INET6, 128),
    };
    let mut client = Client::open()?;
    let mut ask = |flags: u32| {
        let mut request = vec![family as u8, bits, from.map_or(0, |_| bits), 0, 0, 0, 0, 0];
        request.extend(flags.to_ne_bytes());
        request.extend(attribute(libc::RTA_DST, &octets(to)));
        request.extend(attribute(libc::RTA_MARK, &mark.to_ne_bytes()));
        request.extend(
            from.into_iter()
                .flat_map(|from| attribute(libc::RTA_SRC, &octets(from))),
        );
        client.get(libc::RTM_GETROUTE, &request)
    };
    let decision = match ask(0)? {
        Ok(payload) => payload,
        // No route, and those of the types unreachable, prohibit and blackhole.
        Err(Errno::ENETUNREACH | Errno::EHOSTUNREACH | Errno::EACCES | Errno::EINVAL) => {
            return Ok(None);
        }
        Err(other) => return Err(other.into()),
    };
    let (header, attributes) = Attributes::behind::<ROUTE_HEADER_BYTES>(&decision)?;
    let entry = ask(RTM_F_FIB_MATCH)?.unwrap_or_default();
    Ok(Some(Route {
        interface: attributes.u32(libc::RTA_OIF).unwrap_or_default(),
        is_local: header[7] == libc::RTN_LOCAL,
        prefix_len: entry.get(1).copied().unwrap_or(bits),
        gateway: gateways(&decision)?.first().copied(),
    }))
}

/// An address of the same family that stands for any host behind a router. It is from the networks for documentation (RFC 5737,
/// RFC 3849), and of those from the one with the least specific route, because some LANs use them.
///
/// # Errors
///
/// The kernel cannot be asked.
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

/// The addresses from which this machine sends by its default routes, IPv4 first. Connecting a datagram socket only looks up the
/// route.
pub fn default_sources() -> Vec<IpAddr> {
    let from = |any: IpAddr, far: IpAddr| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((far, DISCARD_PORT)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    // The networks for documentation (RFC 5737, RFC 3849) belong to nobody, so only a default route leads there.
    let v4 = from(Ipv4Addr::UNSPECIFIED.into(), [203, 0, 113, 1].into());
    let far = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    let v6 = from(Ipv6Addr::UNSPECIFIED.into(), far.into());
    v4.into_iter().chain(v6).collect()
}

/// Whether the kernel drops a packet from `client` to `address` that arrives on an interface, because its route back leads elsewhere
/// (RFC 3704; `rp_filter` in the kernel's `ip-sysctl.rst`). It asks as `ip route get ADDRESS from CLIENT iif INTERFACE` does.
///
/// # Errors
///
/// The interface does not exist, or the kernel cannot be asked.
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
    // The packets of this machine itself do not arrive on the interface.
    if !(filters("all")? || filters(interface)?) || UdpSocket::bind((client, 0)).is_ok() {
        return Ok(false);
    }
    // The family, and the prefix lengths of destination and source.
    let mut request = vec![libc::AF_INET as u8, 32, 32];
    request.resize(ROUTE_HEADER_BYTES, 0);
    request.extend(attribute(libc::RTA_SRC, &client.octets()));
    request.extend(attribute(libc::RTA_DST, &address.octets()));
    request.extend(attribute(libc::RTA_IIF, &index.to_ne_bytes()));
    match Client::open()?.get(libc::RTM_GETROUTE, &request)? {
        Ok(_) => Ok(false),
        // Newer kernels answer EINVAL, whatever the reason is.
        Err(Errno::EXDEV | Errno::EINVAL) => Ok(true),
        Err(other) => Err(other.into()),
    }
}
