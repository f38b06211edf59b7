//! Builds and sends DSR path probes: packets that a peer node's nftables rules send back, which shows that the LAN carries them both ways.
#![allow(unsafe_code)] // An address of packet(7) has no safe constructor.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use ferrolb_api::view::Protocol;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrLike, sendto, socket,
};
use pnet::util::checksum;

use crate::datapath::direct::rules::{PROBE_SOURCE_4, PROBE_SOURCE_6};
use crate::plan::FrontKey;

const SOURCE_PORT: u16 = 49152;
/// The size of a DSR path probe. Probes are full-sized, because a frame that is too long for the target node is lost without an ICMP error.
const ETHERNET_MTU: usize = 1500;

/// A packet socket that sends layer 2 path probes to peer nodes. It receives nothing, because nftables rules count the returned ones.
#[derive(Debug)]
pub(crate) struct ProbeSocket(OwnedFd);

impl ProbeSocket {
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        Ok(Self(socket(
            AddressFamily::Packet,
            SockType::Datagram,
            flags,
            None,
        )?))
    }

    pub(crate) fn send(
        &self,
        interface: u32,
        [a, b, c, d, e, f]: [u8; 6],
        server: FrontKey,
        ttl: u8,
    ) -> io::Result<()> {
        let protocol = if server.0.is_ipv4() {
            libc::ETH_P_IP
        } else {
            libc::ETH_P_IPV6
        };
        let to = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: (protocol as u16).to_be(),
            sll_ifindex: interface.cast_signed(),
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 6,
            sll_addr: [a, b, c, d, e, f, 0, 0],
        };
        // SAFETY: the pointer is to a whole `sockaddr_ll`.
        let to = unsafe { LinkAddr::from_raw((&raw const to).cast(), None) }
            .ok_or(io::ErrorKind::InvalidInput)?;
        let send = |bytes| {
            sendto(
                self.0.as_raw_fd(),
                &packet(server, ttl, bytes),
                &to,
                MsgFlags::empty(),
            )
        };
        match send(ETHERNET_MTU) {
            Err(Errno::EMSGSIZE) => send(0),
            sent => sent,
        }?;
        Ok(())
    }
}

/// Writes the Internet checksum of `header` and `covered` into the header's 16-bit word with the index `word`.
fn with_checksum(mut header: Vec<u8>, word: usize, covered: &[u8]) -> Vec<u8> {
    let sum = checksum(&[&header, covered].concat(), word);
    header.splice(2 * word..2 * word + 2, sum.to_be_bytes());
    header
}

/// Builds a DSR path probe of `bytes` bytes: a UDP datagram or a TCP SYN-ACK. An unsolicited SYN-ACK reveals a stateful firewall between
/// the nodes, which would also drop DSR connections because it sees only one direction.
fn packet((address, port, protocol): FrontKey, ttl: u8, bytes: usize) -> Vec<u8> {
    let (rest, word): (&[u8], _) = match protocol {
        Protocol::Tcp => (
            &[0, 0, 0, 1, 0, 0, 0, 0, 0x50, 0x12, 0xff, 0xff, 0, 0, 0, 0],
            8,
        ),
        _ => (&[0; 4], 3),
    };
    let mut segment = [&SOURCE_PORT.to_be_bytes(), &port.to_be_bytes(), rest].concat();
    let length = segment
        .len()
        .max(bytes.saturating_sub(if address.is_ipv4() { 20 } else { 40 }));
    let [high, low] = (length as u16).to_be_bytes();
    let [total_high, total_low] = (length as u16 + 20).to_be_bytes();
    segment.resize(length, 0);
    if protocol != Protocol::Tcp {
        segment.splice(4..6, [high, low]);
    }
    let number = protocol.number();
    let (header, addresses) = match address {
        IpAddr::V4(address) => {
            let addresses = [PROBE_SOURCE_4.octets(), address.octets()].concat();
            (
                with_checksum(
                    vec![
                        0x45, 0, total_high, total_low, 0, 0, 0x40, 0, ttl, number, 0, 0,
                    ],
                    5,
                    &addresses,
                ),
                addresses,
            )
        }
        IpAddr::V6(address) => (
            vec![0x60, 0, 0, 0, high, low, number, ttl],
            [PROBE_SOURCE_6.octets(), address.octets()].concat(),
        ),
    };
    let segment = with_checksum(
        segment,
        word,
        &[&addresses[..], &[0, number, high, low]].concat(),
    );
    [header, addresses, segment].concat()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use pnet::packet::{Packet, ipv4, ipv6, tcp, udp};

    use super::*;

    #[test]
    fn the_checksums_are_right() {
        let bytes = packet(([192, 0, 2, 1].into(), 80, Protocol::Tcp), 0, ETHERNET_MTU);
        let outer = ipv4::Ipv4Packet::new(&bytes).unwrap();
        let inner = tcp::TcpPacket::new(outer.payload()).unwrap();
        assert_eq!(outer.get_checksum(), ipv4::checksum(&outer));
        assert_eq!(
            inner.get_checksum(),
            tcp::ipv4_checksum(&inner, &outer.get_source(), &outer.get_destination())
        );
        let bytes = packet(
            ("2001:db8::1".parse().unwrap(), 53, Protocol::Udp),
            0,
            ETHERNET_MTU,
        );
        let outer = ipv6::Ipv6Packet::new(&bytes).unwrap();
        let inner = udp::UdpPacket::new(outer.payload()).unwrap();
        assert_eq!(
            inner.get_checksum(),
            udp::ipv6_checksum(&inner, &outer.get_source(), &outer.get_destination())
        );
    }
}
