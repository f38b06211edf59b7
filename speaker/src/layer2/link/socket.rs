//! A socket for ARP, neighbour discovery or hellos on one interface: AF_PACKET bound to the protocol (packet(7)). Of IPv6, a filter lets
//! only solicitations and advertisements through.
//!
//! The socket receives only frames that the kernel's own protocols would attribute to its interface (`__netif_receive_skb_core`):
//!
//! | frame | counts for |
//! |---|---|
//! | untagged, or tagged with a priority alone | the interface |
//! | of a VLAN | the VLAN's interface; without one, for none |
//! | on a port of a bridge or bond | the bridge or bond |
//! | to the address of a macvlan | the macvlan; a broadcast counts for it and for its parent |
//! | to another station, or from this one | none |

// Binding a packet socket and registering it with tokio have no safe wrappers.
#![allow(unsafe_code)]

use std::io;
use std::mem::{size_of, zeroed};
use std::os::fd::{AsRawFd, OwnedFd};

use ferrolb_host::Link;
use ferrolb_host::bpf::{attach, filter};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, send, socket};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::layer2::frame::Frame;
use crate::layer2::hello::frame as hello;

/// The largest frame without a VLAN tag. Neighbour discovery may have many options.
const MAX_FRAME_BYTES: usize = 1514;

/// The protocol that a socket receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// ARP, for IPv4.
    Arp,
    /// Neighbour discovery, for IPv6.
    Ndp,
    /// The hello frames with which ferrolb nodes discover each other on a LAN.
    Hello,
}

/// Where the EtherType or a VLAN tag begins.
const ETHERTYPE_OFFSET: usize = 12;
const VLAN_TAG_BYTES: usize = 4;

const LOAD_WORD: u16 = 0x20;
const LOAD_OCTET: u16 = 0x30;
const IF_EQUAL: u16 = 0x15;
const IF_GREATER: u16 = 0x25;
const DROP: libc::sock_filter = filter(0x06, 0, 0, 0);
const ACCEPT: libc::sock_filter = filter(0x06, 0, 0, 0xffff);

/// The beginning of a BPF filter: drops frames that are not for this host on this interface. Binding does not do that, because the socket
/// of a device also gets the frames that the kernel passes on to a VLAN or macvlan on top of it.
const fn arrived_on(index: u32) -> [libc::sock_filter; 5] {
    let interface = (libc::SKF_AD_OFF + libc::SKF_AD_IFINDEX) as u32;
    let packet_type = (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE) as u32;
    [
        filter(LOAD_WORD, 0, 0, interface),
        filter(IF_EQUAL, 0, 2, index),
        filter(LOAD_WORD, 0, 0, packet_type),
        // Accept the packet types up to `PACKET_MULTICAST`: host, broadcast and multicast.
        filter(IF_GREATER, 0, 1, libc::PACKET_MULTICAST as u32),
        DROP,
    ]
}

/// Accepts IPv6 packets with next header 58 (ICMPv6) and type 135 or 136.
const NDP_ONLY: [libc::sock_filter; 7] = [
    filter(LOAD_OCTET, 0, 0, (libc::SKF_NET_OFF + 6) as u32),
    filter(IF_EQUAL, 0, 3, 58),
    filter(LOAD_OCTET, 0, 0, (libc::SKF_NET_OFF + 40) as u32),
    filter(IF_EQUAL, 2, 0, 135),
    filter(IF_EQUAL, 1, 0, 136),
    DROP,
    ACCEPT,
];

/// Why a socket could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// The process has no permission to open a packet socket.
    #[error(
        "no permission to answer ARP and neighbour discovery on {0}: run as root or give the process the capability CAP_NET_RAW"
    )]
    NoRight(String),
    /// Opening the socket on the named interface failed for a reason other than permissions.
    #[error("cannot listen for ARP and neighbour discovery on {0}: {1}")]
    Io(String, io::Error),
}

/// A packet socket for one protocol on one interface.
#[derive(Debug)]
pub struct FrameSocket {
    fd: AsyncFd<OwnedFd>,
}

impl FrameSocket {
    /// Opens the socket on an interface. Needs CAP_NET_RAW and a tokio runtime.
    pub fn open(link: &Link, protocol: Protocol) -> Result<Self, SocketError> {
        Self::bound(link.index, protocol).map_err(|e| match e.raw_os_error() {
            Some(libc::EPERM | libc::EACCES) => SocketError::NoRight(link.name.clone()),
            _ => SocketError::Io(link.name.clone(), e),
        })
    }

    fn bound(index: u32, protocol: Protocol) -> io::Result<Self> {
        let (ethertype, wanted): (_, &[_]) = match protocol {
            Protocol::Arp => (libc::ETH_P_ARP, &[ACCEPT]),
            Protocol::Ndp => (libc::ETH_P_IPV6, &NDP_ONLY),
            Protocol::Hello => (hello::ETHERTYPE.into(), &[ACCEPT]),
        };
        // Protocol 0: the socket receives nothing before it is bound to its interface.
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
        attach(&fd, &[&arrived_on(index)[..], wanted].concat())?;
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

    /// The next frame for this host. Fails when the interface goes down or is removed. Cancel safe.
    pub async fn recv(&self) -> io::Result<Frame> {
        self.recv_with(Frame::parse).await
    }

    /// Receives the next frame that `parse` accepts, for any protocol.
    pub async fn recv_with<T>(&self, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<T> {
        loop {
            let mut ready = self.fd.readable().await?;
            match ready.try_io(|fd| read(fd.get_ref(), &parse)) {
                Ok(Ok(Some(frame))) => return Ok(frame),
                Ok(Ok(None)) | Err(_) => {}
                Ok(Err(e)) => return Err(e),
            }
        }
    }

    /// Sends a frame. It never waits: a full buffer is an error (`WouldBlock`).
    pub fn send(&self, frame: &Frame) -> io::Result<()> {
        self.send_bytes(&frame.build())
    }

    /// Sends a raw frame of any protocol, without blocking.
    pub fn send_bytes(&self, frame: &[u8]) -> io::Result<()> {
        send(self.fd.as_raw_fd(), frame, MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }
}

/// Registers a descriptor with tokio for read readiness.
fn readable(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an OwnedFd is open and does not change. It is closed only when it is dropped, together with the AsyncFd that now
    // owns it.
    Ok(unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }?)
}

fn read<T>(fd: &OwnedFd, parse: impl Fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
    let mut buffer = [0u8; MAX_FRAME_BYTES + VLAN_TAG_BYTES];
    let length = nix::unistd::read(fd, &mut buffer)?;
    let frame = buffer.get_mut(..length).unwrap_or_default();
    Ok(parse(untagged(frame)))
}

/// A frame without its VLAN tag. The kernel keeps the tag for a VLAN interface with `reorder_hdr off`.
fn untagged(frame: &mut [u8]) -> &[u8] {
    // Match the VLAN tag types of IEEE 802.1Q (0x8100) and 802.1ad (0x88a8).
    let Some([0x81, 0x00, _, _, ..] | [0x88, 0xa8, _, _, ..]) = frame.get(ETHERTYPE_OFFSET..)
    else {
        return frame;
    };
    frame.copy_within(..ETHERTYPE_OFFSET, VLAN_TAG_BYTES);
    frame.get(VLAN_TAG_BYTES..).unwrap_or_default()
}
