//! A socket for ARP or for neighbour discovery on one interface: AF_PACKET bound to the protocol (packet(7)). Of IPv6, a filter lets
//! only solicitations and advertisements through.
//!
//! It ignores our own frames and frames between other stations that the interface happens to see (another VLAN, promiscuous
//! mode).

// Packet sockets have no safe wrapper. The calls below are the smallest set that opens, binds, reads and writes one.
#![allow(unsafe_code)]

use std::io;
use std::mem::{size_of, zeroed};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use ferrolb_host::Link;
use ferrolb_host::bpf::{attach, filter};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::layer2::frame::Frame;

/// The largest frame without a VLAN tag. Neighbour discovery may have many options.
const MAX_FRAME_BYTES: usize = 1514;

/// What a socket receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// ARP, for IPv4.
    Arp,
    /// Neighbour discovery, for IPv6.
    Ndp,
}

/// Accepts frames with next header 58 (ICMPv6) and type 135 or 136: `tcpdump -dd` for these octets.
const NDP_ONLY: [libc::sock_filter; 7] = [
    filter(0x30, 0, 0, 20),
    filter(0x15, 0, 3, 58),
    filter(0x30, 0, 0, 54),
    filter(0x15, 2, 0, 135),
    filter(0x15, 1, 0, 136),
    filter(0x06, 0, 0, 0),
    filter(0x06, 0, 0, 0xffff),
];

/// Why a socket could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The process may not open one.
    #[error(
        "no permission to answer ARP and neighbour discovery on {0}: run as root or give the process the capability CAP_NET_RAW"
    )]
    NoRight(String),
    /// The kernel refused.
    #[error("cannot listen for ARP and neighbour discovery on {0}: {1}")]
    Io(String, io::Error),
}

/// The socket.
#[derive(Debug)]
pub struct FrameSocket {
    fd: AsyncFd<OwnedFd>,
}

/// Packet types addressed to this station or to all stations.
const FOR_US: [u8; 3] = [
    libc::PACKET_HOST,
    libc::PACKET_BROADCAST,
    libc::PACKET_MULTICAST,
];

impl FrameSocket {
    /// Opens it on an interface; needs CAP_NET_RAW and a tokio runtime.
    pub fn open(link: &Link, protocol: Protocol) -> Result<Self, SocketError> {
        Self::bound(link.index, protocol).map_err(|e| match e.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => SocketError::NoRight(link.name.clone()),
            _ => SocketError::Io(link.name.clone(), e),
        })
    }

    fn bound(index: u32, protocol: Protocol) -> io::Result<Self> {
        let ethertype = match protocol {
            Protocol::Arp => libc::ETH_P_ARP,
            Protocol::Ndp => libc::ETH_P_IPV6,
        };
        // Protocol 0: the socket receives nothing before it is bound to its interface. SAFETY: no pointers; the result is checked
        // before it becomes an owned descriptor.
        let fd = unsafe {
            let fd = libc::socket(
                libc::AF_PACKET,
                libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK,
                0,
            );
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(fd)
        };
        if protocol == Protocol::Ndp {
            attach(&fd, &NDP_ONLY)?;
        }
        // SAFETY: sockaddr_ll is plain data; the pointer and its length are valid during the call.
        let bound = unsafe {
            let mut address: libc::sockaddr_ll = zeroed();
            address.sll_family = libc::AF_PACKET as u16;
            address.sll_protocol = (ethertype as u16).to_be();
            address.sll_ifindex =
                i32::try_from(index).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
            libc::bind(
                fd.as_raw_fd(),
                (&raw const address).cast(),
                size_of::<libc::sockaddr_ll>() as libc::socklen_t,
            )
        };
        if bound < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { fd: readable(fd)? })
    }

    /// The next frame for this station. Fails when the interface goes down or is removed. Cancel safe.
    pub async fn recv(&self) -> io::Result<Frame> {
        loop {
            let mut ready = self.fd.readable().await?;
            match ready.try_io(|fd| read(fd.get_ref())) {
                Ok(Ok(Some(frame))) => return Ok(frame),
                Ok(Ok(None)) | Err(_) => {}
                Ok(Err(e)) => return Err(e),
            }
        }
    }

    /// Sends a frame. A full queue is an error (`WouldBlock`): a late answer is worthless, and the asker repeats its request.
    pub fn send(&self, frame: &Frame) -> io::Result<()> {
        let frame = frame.build();
        // SAFETY: the pointer and its length describe `frame` and are valid during the call.
        let sent = unsafe {
            libc::send(
                self.fd.as_raw_fd(),
                frame.as_ptr().cast(),
                frame.len(),
                libc::MSG_DONTWAIT,
            )
        };
        if sent < 0 {
            Err(io::Error::last_os_error())
        } else {
            Ok(())
        }
    }
}

/// Waits on the runtime until a descriptor is readable.
fn readable(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an OwnedFd is open and does not change. It is closed only when it is dropped, together with the AsyncFd that now
    // owns it.
    Ok(unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }?)
}

fn read(fd: &OwnedFd) -> io::Result<Option<Frame>> {
    let mut frame = [0u8; MAX_FRAME_BYTES];
    // SAFETY: sockaddr_ll is plain data; both pointers and lengths describe locals that live during the call.
    let (read, from) = unsafe {
        let mut from: libc::sockaddr_ll = zeroed();
        let mut length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
        let read = libc::recvfrom(
            fd.as_raw_fd(),
            frame.as_mut_ptr().cast(),
            MAX_FRAME_BYTES,
            libc::MSG_DONTWAIT,
            (&raw mut from).cast(),
            &raw mut length,
        );
        (read, from)
    };
    let Ok(read) = usize::try_from(read) else {
        return Err(io::Error::last_os_error());
    };
    if !FOR_US.contains(&from.sll_pkttype) {
        return Ok(None);
    }
    Ok(frame.get(..read).and_then(Frame::parse))
}
