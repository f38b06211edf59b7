//! Entries in the kernel's neighbour tables (ARP, NDP), and probes that populate them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// The number of datagrams awaiting neighbour resolution that safely fit in one socket's send buffer.
const MAX_PROBES_PER_SOCKET: usize = 64;
/// The port of the discard protocol (RFC 863).
pub(crate) const DISCARD_PORT: u16 = 9;

/// An entry of a neighbour table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The index of the interface on which the neighbour is reachable.
    pub interface: u32,
    /// The neighbour's IP.
    pub ip: IpAddr,
    /// The neighbour's link-layer address: a six-byte MAC on Ethernet.
    pub link_layer_address: Vec<u8>,
}

/// Triggers ARP or NDP resolution of `addresses` by sending an empty UDP datagram to each.
pub fn probe(addresses: &[IpAddr]) {
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = addresses.iter().partition(|ip| ip.is_ipv4());
    let any: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    for (any, all) in any.into_iter().zip([v4, v6]) {
        for some in all.chunks(MAX_PROBES_PER_SOCKET) {
            match UdpSocket::bind((any, 0)).and_then(|s| s.set_nonblocking(true).map(|()| s)) {
                Ok(socket) => {
                    for to in some {
                        _ = socket.send_to(&[], (*to, DISCARD_PORT));
                    }
                }
                Err(error) => tracing::debug!(%error, "cannot open a socket for neighbour probes"),
            }
        }
    }
}
