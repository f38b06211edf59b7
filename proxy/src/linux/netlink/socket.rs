//! The socket below a channel: a real one or one for tests.
//!
//! The runtime does not watch a real one. The kernel answers before `send` returns, and each answer would wake the thread that waits
//! for the runtime's events.

use std::fmt;
use std::future::Future;
use std::io;
use std::time::Duration;

use nix::sys::socket::{
    setsockopt,
    sockopt::{RcvBufForce, SndBuf, SndBufForce},
};

/// Room for one answer. The kernel fills the buffer, so a larger one means that a dump resumes less often.
const MAX_DATAGRAM_BYTES: usize = 256 << 10;
/// Room for one transaction in the send buffer (about 50,000 set elements), and for one error per message in the receive buffer.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;

/// The pause before looking again for an answer that is not there. It is most likely lost.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Carries datagrams to the kernel and back.
pub(crate) trait Socket: Send + fmt::Debug {
    /// Sends one datagram, completely or not at all.
    fn send(&mut self, datagram: &[u8]) -> impl Future<Output = io::Result<()>> + Send;

    /// Waits for a datagram from the kernel and replaces the content of `buffer` with it. Cancel safe.
    fn recv(&mut self, buffer: &mut Vec<u8>) -> impl Future<Output = io::Result<()>> + Send;

    /// Continues with a fresh socket. Whatever is under way on the old one ends.
    fn reopen(&mut self) -> io::Result<()>;
}

/// A netlink socket in the network namespace of the thread that opened it.
pub(crate) struct NetlinkSocket {
    socket: netlink_sys::Socket,
    protocol: isize,
    large: bool,
    namespace: Option<u64>,
}

impl fmt::Debug for NetlinkSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetlinkSocket")
            .field("protocol", &self.protocol)
            .finish_non_exhaustive()
    }
}

fn open(protocol: isize, large: bool) -> io::Result<netlink_sys::Socket> {
    let mut socket = netlink_sys::Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.set_non_blocking(true)?;
    socket.set_cap_ack(true)?;
    if large {
        // Needs CAP_NET_ADMIN in the initial user namespace. Without it the buffer grows only to `net.core.wmem_max`, and
        // longer transactions are refused with EMSGSIZE.
        let enlarged = setsockopt(&socket, SndBufForce, &SOCKET_BUFFER_BYTES)
            .or_else(|_| setsockopt(&socket, SndBuf, &SOCKET_BUFFER_BYTES))
            .and_then(|()| setsockopt(&socket, RcvBufForce, &SOCKET_BUFFER_BYTES));
        if let Err(error) = enlarged {
            tracing::debug!(%error, "the netlink buffer stays small, long transactions are split");
        }
    }
    Ok(socket)
}

/// The network namespace of this thread, as a number.
fn namespace() -> Option<u64> {
    use std::os::unix::fs::MetadataExt;
    Some(std::fs::metadata("/proc/thread-self/ns/net").ok()?.ino())
}

impl NetlinkSocket {
    /// Opens a socket for a netlink protocol. `large` makes room for transactions of many thousand messages.
    pub(crate) fn open(protocol: isize, large: bool) -> io::Result<Self> {
        Ok(Self {
            socket: open(protocol, large)?,
            protocol,
            large,
            namespace: namespace(),
        })
    }
}

impl Socket for NetlinkSocket {
    async fn send(&mut self, datagram: &[u8]) -> io::Result<()> {
        // Nothing else in a long pass waits, and the other tasks of this thread need their turn.
        tokio::task::coop::consume_budget().await;
        self.socket.send(datagram, 0).map(drop)
    }

    async fn recv(&mut self, buffer: &mut Vec<u8>) -> io::Result<()> {
        loop {
            buffer.clear();
            buffer.reserve(MAX_DATAGRAM_BYTES);
            match self.socket.recv_from(buffer, 0) {
                // Port 0 is the kernel. Messages from other processes are ignored.
                Ok((_, from)) if from.port_number() == 0 => return Ok(()),
                Ok(_) => tokio::task::coop::consume_budget().await,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                Err(e) => return Err(e),
            }
        }
    }

    fn reopen(&mut self) -> io::Result<()> {
        // A thread that has changed its namespace would open the socket in the wrong one.
        if self.namespace.is_none() || self.namespace != namespace() {
            return Err(io::Error::other(
                "this thread is in another network namespace",
            ));
        }
        self.socket = open(self.protocol, self.large)?;
        Ok(())
    }
}
