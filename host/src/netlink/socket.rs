//! The socket under a netlink channel, behind a trait so that tests can replace it.
//!
//! The kernel queues an answer before `send` returns, and the next part of a dump before `recv` returns. So no call waits, and an answer
//! that is not queued is lost. The runtime does not watch the socket, because each answer would wake one of its threads.

use std::os::unix::fs::MetadataExt;
use std::{fmt, io};

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{RcvBufForce, SndBuf, SndBufForce};

/// The size of the buffer for one datagram. Only pages that are written become resident.
const MAX_DATAGRAM_BYTES: usize = 256 << 10;
/// The netlink socket buffer size: room for one nftables transaction in the send buffer (about 50,000 set elements), and for one error per
/// message in the receive buffer.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

/// Carries netlink datagrams to the kernel and back.
pub trait Socket: Send + fmt::Debug {
    /// Sends one datagram, completely or not at all.
    fn send(&mut self, datagram: &[u8]) -> io::Result<()>;

    /// Replaces the content of `buffer` with the kernel's next datagram. Fails with `WouldBlock` if none is queued.
    fn recv(&mut self, buffer: &mut Vec<u8>) -> io::Result<()>;

    /// Replaces the socket with a new one, which aborts any dump in progress.
    fn reopen(&mut self) -> io::Result<()>;
}

/// A netlink socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct NetlinkSocket {
    socket: netlink_sys::Socket,
    protocol: isize,
    large: bool,
    filters_dumps: bool,
    namespace: Option<u64>,
}

pub(super) fn open(protocol: isize, large: bool) -> io::Result<netlink_sys::Socket> {
    let mut socket = netlink_sys::Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.set_non_blocking(true)?;
    socket.set_cap_ack(true)?;
    if large {
        // `SO_SNDBUFFORCE` needs CAP_NET_ADMIN in the initial user namespace. Otherwise the buffer grows only to `net.core.wmem_max`, and
        // longer nftables transactions fail with EMSGSIZE.
        let enlarged = setsockopt(&socket, SndBufForce, &SOCKET_BUFFER_BYTES)
            .or_else(|_| setsockopt(&socket, SndBuf, &SOCKET_BUFFER_BYTES))
            .and_then(|()| setsockopt(&socket, RcvBufForce, &SOCKET_BUFFER_BYTES));
        if let Err(error) = enlarged {
            tracing::debug!(%error, "cannot enlarge the netlink buffer, so long transactions are split");
        }
    }
    Ok(socket)
}

/// Reads the kernel's next datagram into `buffer`; see [`Socket::recv`].
pub(super) fn recv(socket: &netlink_sys::Socket, buffer: &mut Vec<u8>) -> io::Result<()> {
    loop {
        buffer.clear();
        buffer.reserve(MAX_DATAGRAM_BYTES);
        // Netlink port ID 0 is the kernel. Messages from other processes are ignored.
        if socket.recv_from(buffer, 0)?.1.port_number() == 0 {
            return Ok(());
        }
    }
}

/// The inode of this thread's network namespace.
pub fn namespace() -> Option<u64> {
    Some(std::fs::metadata("/proc/thread-self/ns/net").ok()?.ino())
}

impl NetlinkSocket {
    /// Opens a socket for a netlink protocol. `large` enlarges the buffers for transactions of thousands of messages.
    pub fn open(protocol: isize, large: bool) -> io::Result<Self> {
        Ok(Self {
            socket: open(protocol, large)?,
            protocol,
            large,
            filters_dumps: false,
            namespace: namespace(),
        })
    }

    /// Makes the kernel apply the filters in netlink dump requests (`NETLINK_GET_STRICT_CHK`). Returns false before Linux 4.20.
    pub(crate) fn filter_dumps(&mut self) -> bool {
        self.filters_dumps = self.socket.set_netlink_get_strict_chk(true).is_ok();
        self.filters_dumps
    }
}

impl Socket for NetlinkSocket {
    fn send(&mut self, datagram: &[u8]) -> io::Result<()> {
        self.socket.send(datagram, 0).map(drop)
    }

    fn recv(&mut self, buffer: &mut Vec<u8>) -> io::Result<()> {
        recv(&self.socket, buffer)
    }

    fn reopen(&mut self) -> io::Result<()> {
        // Refuse to reopen the netlink socket if this thread has changed network namespace: the new socket would be in the wrong namespace.
        if self.namespace.is_none() || self.namespace != namespace() {
            return Err(io::Error::other(
                "this thread is in another network namespace",
            ));
        }
        self.socket = open(self.protocol, self.large)?;
        if self.filters_dumps {
            self.filter_dumps();
        }
        Ok(())
    }
}
