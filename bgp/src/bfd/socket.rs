//! UDP sockets for single-hop (RFC 5881) and multihop (RFC 5883) BFD.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::task::{Context, Poll};

use ferrolb_api::Family;
use ferrolb_api::random;
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockType, SockaddrStorage, bind,
    recvmsg, setsockopt, socket, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The lowest UDP source port for BFD packets (RFC 5881).
const FIRST_SOURCE_PORT: u16 = 49152;
/// How many random UDP source ports a BFD session tries to bind.
const MAX_PORT_TRIES: usize = 32;

pub(super) fn port(is_multihop: bool) -> u16 {
    if is_multihop { 4784 } else { 3784 }
}

fn any(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::V6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Opens the socket from which one BFD session sends, on a random source port.
pub(super) fn sender(peer: IpAddr, source: Option<IpAddr>) -> io::Result<std::net::UdpSocket> {
    let source = source.unwrap_or(any(Family::of(peer)));
    let bind = || std::net::UdpSocket::bind((source, FIRST_SOURCE_PORT | random::number() as u16));
    let socket = (1..MAX_PORT_TRIES).fold(bind(), |bound, _| bound.or_else(|_| bind()))?;
    socket.set_nonblocking(true)?;
    crate::socket::mark(&socket, peer.is_ipv4())?;
    Ok(socket)
}

/// The receiving socket shared by all BFD sessions of one IP family and port.
#[derive(Debug)]
pub(super) struct Listener(UdpSocket);

impl Listener {
    pub(super) fn open(family: Family, is_multihop: bool) -> io::Result<Self> {
        let domain = if family == Family::V4 {
            AddressFamily::Inet
        } else {
            AddressFamily::Inet6
        };
        let socket = socket(
            domain,
            SockType::Datagram,
            SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
            None,
        )?;
        match family {
            Family::V4 => setsockopt(&socket, sockopt::Ipv4RecvTtl, &true)?,
            Family::V6 => setsockopt(&socket, sockopt::Ipv6V6Only, &true).and(setsockopt(
                &socket,
                sockopt::Ipv6RecvHopLimit,
                &true,
            ))?,
        }
        bind(
            socket.as_raw_fd(),
            &SockaddrStorage::from(SocketAddr::new(any(family), port(is_multihop))),
        )?;
        UdpSocket::from_std(socket.into()).map(Self)
    }

    pub(super) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_recv_ready(context)
    }

    /// Reads the next queued datagram, and returns its source IP, TTL and length.
    pub(super) fn receive(&self, buffer: &mut [u8]) -> Option<(IpAddr, u8, usize)> {
        let mut read = || {
            let (mut parts, mut control) =
                ([IoSliceMut::new(buffer)], nix::cmsg_space!(libc::c_int));
            let message = recvmsg::<SockaddrStorage>(
                self.0.as_raw_fd(),
                &mut parts,
                Some(&mut control),
                MsgFlags::empty(),
            )?;
            let ttl = message.cmsgs()?.find_map(|one| match one {
                ControlMessageOwned::Ipv4Ttl(ttl) | ControlMessageOwned::Ipv6HopLimit(ttl) => {
                    u8::try_from(ttl).ok()
                }
                _ => None,
            });
            let from = message.address.and_then(|from| {
                let v4 = from.as_sockaddr_in().map(|from| IpAddr::from(from.ip()));
                v4.or(from.as_sockaddr_in6().map(|from| from.ip().into()))
            });
            io::Result::Ok((
                from.ok_or(io::ErrorKind::InvalidData)?,
                ttl.unwrap_or(0),
                message.bytes,
            ))
        };
        // Read directly first: after a pause of this thread, packets may be queued although tokio has not seen the socket become readable.
        read()
            .or_else(|_| self.0.try_io(Interest::READABLE, read))
            .ok()
    }
}
