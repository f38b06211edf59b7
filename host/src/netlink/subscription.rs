//! A socket for the notifications of netlink multicast groups.
#![allow(unsafe_code)] // The runtime has no safe way to watch a borrowed descriptor.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::attr::Malformed;
use super::socket;
use super::wire::{self, Answer};

/// How often the socket is polled if the runtime cannot watch it.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A subscription to netlink multicast groups. Notifications queue in the kernel until they are read.
#[derive(Debug)]
pub struct Subscription {
    socket: Arc<netlink_sys::Socket>,
    buffer: Vec<u8>,
}

impl Subscription {
    /// Joins the multicast `groups` and attaches the BPF `filter`. An empty filter accepts all notifications.
    pub fn open(protocol: isize, groups: &[u32], filter: &[libc::sock_filter]) -> io::Result<Self> {
        let socket = Arc::new(socket::open(protocol, false)?);
        if !filter.is_empty() {
            crate::bpf::attach(&*socket, filter)?;
        }
        for group in groups {
            socket.add_membership(*group)?;
        }
        let buffer = Vec::new();
        Ok(Self { socket, buffer })
    }

    /// Sets the size of the socket's receive buffer. In a user namespace, the buffer grows only to `net.core.rmem_max`.
    pub fn with_queue(self, bytes: usize) -> io::Result<Self> {
        setsockopt(&self.socket, RcvBufForce, &bytes)
            .or_else(|_| setsockopt(&self.socket, RcvBuf, &bytes))?;
        Ok(self)
    }

    /// Waits for a notification. The socket is registered with the runtime only during the wait, so that later
    /// notifications cause no wakeups.
    pub fn readable(&self) -> impl Future<Output = ()> + use<> {
        let socket = Arc::clone(&self.socket);
        async move {
            // SAFETY: the descriptor is borrowed, so it stays open and the same until the AsyncFd is dropped at the end of this block.
            let watched =
                unsafe { AsyncFd::register_with_interest(socket.as_fd(), Interest::READABLE) };
            match watched {
                Ok(watched) => _ = watched.readable().await,
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Calls `each` with the type and payload of the messages in the next datagram. Returns false if none is queued. After an error, such
    /// as ENOBUFS for a full queue, notifications are missing.
    pub fn try_receive(
        &mut self,
        mut each: impl FnMut(u16, &[u8]) -> Result<(), Malformed>,
    ) -> io::Result<bool> {
        match socket::recv(&self.socket, &mut self.buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            received => received?,
        }
        for reply in wire::replies(&self.buffer) {
            if let Answer::Message(kind, payload) = reply?.answer {
                each(kind, payload)?;
            }
        }
        Ok(true)
    }
}
