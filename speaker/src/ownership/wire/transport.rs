//! The UDP socket between the members.
//!
//! One unconnected socket, bound to this node's member address, with `IP_RECVERR` (ip(7)). When a member's kernel answers "port
//! unreachable", the socket's error queue holds the destination that refused. That shows *which* agent is not running.
//!
//! A datagram for a machine that is switched off waits three seconds for ARP, and counts against the socket's send buffer meanwhile.
//! So the buffer is large, and half of it is kept for the members that are alive.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvfrom, recvmsg, sendto, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::key::Key;
use super::keys::Keys;
use super::seal::MAX_DATAGRAM_BYTES;
use super::session::{Rejected, Sessions};
use crate::ownership::message::{Message, NodeName};

/// The default port. MetalLB's memberlist uses 7946, and both may run side by side during a migration.
pub const PORT: u16 = 7947;

/// The limit of the send buffer in bytes. The kernel doubles it, and counts about 800 bytes for a probe (socket(7)).
const SEND_BUFFER_BYTES: usize = 4 << 20;

/// An event from the network.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    /// A message from a member.
    Message(NodeName, Message),
    /// The member's kernel answered "port unreachable", so its agent is not listening.
    Refused(NodeName),
    /// A datagram from this address was dropped.
    Dropped(IpAddr, Rejected),
}

/// Why the socket could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for members on UDP {at}: {error}")]
pub struct BindError {
    /// The IP and port that could not be bound.
    pub at: SocketAddr,
    /// The kernel's error.
    pub error: io::Error,
}

/// The UDP socket for member traffic, with each member's encryption and anti-replay state.
#[derive(Debug)]
pub struct Transport {
    socket: UdpSocket,
    sessions: Sessions,
    addresses: BTreeMap<NodeName, SocketAddr>,
    names: BTreeMap<IpAddr, NodeName>,
    buffer: Vec<u8>,
}

impl Transport {
    /// Binds the socket; needs a tokio runtime.
    pub fn bind(at: SocketAddr, sessions: Sessions) -> Result<Self, BindError> {
        let bound = || -> io::Result<UdpSocket> {
            let socket = std::net::UdpSocket::bind(at)?;
            socket.set_nonblocking(true)?;
            // Without CAP_NET_ADMIN, the buffer is capped at net.core.wmem_max.
            setsockopt(&socket, sockopt::SndBufForce, &SEND_BUFFER_BYTES)
                .or_else(|_| setsockopt(&socket, sockopt::SndBuf, &SEND_BUFFER_BYTES))?;
            match at {
                SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?,
                SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvErr, &true)?,
            }
            UdpSocket::from_std(socket)
        };
        Ok(Self {
            socket: bound().map_err(|error| BindError { at, error })?,
            sessions,
            addresses: BTreeMap::new(),
            names: BTreeMap::new(),
            buffer: vec![0; MAX_DATAGRAM_BYTES + 1],
        })
    }

    /// Sets the members and their listening addresses.
    pub fn set_members(&mut self, members: &BTreeMap<NodeName, Option<IpAddr>>, port: u16) {
        self.sessions
            .set_members(&members.keys().cloned().collect::<BTreeSet<_>>());
        let known = || {
            members
                .iter()
                .filter_map(|(name, ip)| Some((name.clone(), (*ip)?)))
        };
        self.addresses = known()
            .map(|(name, ip)| (name, SocketAddr::new(ip, port)))
            .collect();
        self.names = known().map(|(name, ip)| (ip, name)).collect();
    }

    /// The keys that are currently accepted.
    pub fn keys(&self) -> &Keys {
        self.sessions.keys()
    }

    /// Starts a rotation to `key`.
    pub fn want(&mut self, key: &Key) {
        self.sessions.want(key);
    }

    /// Ends the key rotation, after which only the new key is accepted.
    pub fn settle(&mut self) {
        self.sessions.settle();
    }

    /// Announces the new key's ID to the members that do not use that key yet, and returns them.
    pub fn exchange(&mut self) -> BTreeSet<NodeName> {
        for (to, datagram) in self.sessions.notices() {
            self.put(&to, &datagram);
        }
        self.sessions.behind().cloned().collect()
    }

    /// Sends a message now, or once the member has sent its anti-replay challenge. A failed send is treated as packet loss.
    pub fn send(&mut self, to: &NodeName, message: &Message) {
        if let Some(datagram) = self.sessions.seal(to, message) {
            self.put(to, &datagram);
        }
    }

    /// Sends a message to a member that is not known to be alive, unless half of the send buffer is in use.
    pub fn probe(&mut self, to: &NodeName, message: &Message) {
        // A datagram socket is writable while less than half of its send buffer is in use (`sock_writeable` of `net/sock.h`).
        let mut socket = [PollFd::new(self.socket.as_fd(), PollFlags::POLLOUT)];
        let _ = poll(&mut socket, PollTimeout::ZERO);
        if socket[0]
            .revents()
            .is_some_and(|is| is.contains(PollFlags::POLLOUT))
        {
            self.send(to, message);
        }
    }

    fn put(&self, to: &NodeName, datagram: &[u8]) {
        let Some(at) = self.addresses.get(to) else {
            return;
        };
        let destination = SockaddrStorage::from(*at);
        // Call `sendto` directly, because tokio does not consider a new socket writable before the first wait.
        let send = || {
            sendto(
                self.socket.as_raw_fd(),
                datagram,
                &destination,
                MsgFlags::MSG_DONTWAIT,
            )
        };
        // If the socket still holds an error for another destination, the first call returns that and clears it.
        if let Err(e) = send().or_else(|_| send()) {
            tracing::debug!(member = %to, "a datagram was not sent: {e}");
        }
    }

    /// Waits until [`Transport::receive`] has something. Cancel safe.
    pub async fn ready(&self) -> io::Result<()> {
        self.socket
            .ready(Interest::READABLE | Interest::ERROR)
            .await
            .map(|_| ())
    }

    /// Reads the next event from the socket without waiting.
    pub fn receive(&mut self) -> Option<Heard> {
        loop {
            if let Some(name) = self.refused() {
                return Some(Heard::Refused(name));
            }
            match self.read() {
                Ok((length, from)) => {
                    let opened = self
                        .sessions
                        .open(self.buffer.get(..length).unwrap_or_default());
                    if let Some((to, datagrams)) = &opened.replies {
                        datagrams.iter().for_each(|d| self.put(to, d));
                    }
                    match opened.message {
                        Some(Ok((name, message))) => return Some(Heard::Message(name, message)),
                        Some(Err(why)) => return Some(Heard::Dropped(from.ip(), why)),
                        None => {}
                    }
                }
                // Ignore a pending socket error: `refused` reads the error queue, which identifies the member.
                Err(e) if e.kind() != io::ErrorKind::WouldBlock => {}
                Err(_) => return None,
            }
        }
    }

    /// Reads a datagram from the socket itself. If the process was stopped, the runtime may not have polled the socket since and
    /// reports nothing to read. But a process that wakes must read everything that waits before it answers for anything.
    fn read(&mut self) -> io::Result<(usize, SocketAddr)> {
        match self.socket.try_recv_from(&mut self.buffer) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            result => return result,
        }
        let (length, from) =
            recvfrom::<SockaddrStorage>(self.socket.as_raw_fd(), &mut self.buffer)?;
        let from = from.and_then(|a| {
            let v4 = a.as_sockaddr_in().map(|a| SocketAddr::from(*a));
            v4.or_else(|| a.as_sockaddr_in6().map(|a| SocketAddr::from(*a)))
        });
        Ok((length, from.ok_or(io::ErrorKind::InvalidData)?))
    }

    /// The next member for which the socket's error queue has a "port unreachable".
    fn refused(&self) -> Option<NodeName> {
        loop {
            match self
                .socket
                .try_io(Interest::ERROR, || read_error(&self.socket))
            {
                Ok(Some(ip)) => {
                    if let Some(name) = self.names.get(&ip) {
                        return Some(name.clone());
                    }
                }
                Ok(None) => {}
                Err(_) => return None,
            }
        }
    }
}

/// The destination whose port was unreachable. `None` for other errors.
fn read_error(socket: &UdpSocket) -> io::Result<Option<IpAddr>> {
    let mut payload = [0u8; 64];
    let mut iov = [IoSliceMut::new(&mut payload)];
    let mut space = nix::cmsg_space!([u8; 64]);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut iov, Some(&mut space), flags)?;
    let refused = message.cmsgs()?.any(|c| match c {
        ControlMessageOwned::Ipv4RecvErr(e, _) | ControlMessageOwned::Ipv6RecvErr(e, _) => {
            e.ee_errno == libc::ECONNREFUSED as u32
        }
        _ => false,
    });
    // The socket address of a message in the error queue is the destination of the original datagram.
    let to = message.address.and_then(|a| {
        a.as_sockaddr_in()
            .map(|a| IpAddr::from(a.ip()))
            .or_else(|| a.as_sockaddr_in6().map(|a| IpAddr::from(a.ip())))
    });
    Ok(to.filter(|_| refused))
}
