//! A socket on which the kernel reports events, one in each datagram.
#![allow(unsafe_code)] // The runtime has no safe way to watch a borrowed descriptor.

use std::io;
use std::os::fd::AsFd;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::wire::HEADER;

/// The size of the receive buffer, which holds any single event.
const MAX_EVENT_BYTES: usize = 8 << 10;

/// The events of one multicast group. They queue until they are asked for.
#[derive(Debug)]
pub(crate) struct Subscription {
    socket: netlink_sys::Socket,
    buffer: Vec<u8>,
}

impl Subscription {
    pub(crate) fn open(protocol: isize, group: u32, queue_bytes: usize) -> io::Result<Self> {
        let mut socket = netlink_sys::Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.set_non_blocking(true)?;
        // In a user namespace, the queue grows only to `net.core.rmem_max`.
        setsockopt(&socket, RcvBufForce, &queue_bytes)
            .or_else(|_| setsockopt(&socket, RcvBuf, &queue_bytes))?;
        socket.add_membership(group)?;
        let buffer = Vec::with_capacity(MAX_EVENT_BYTES);
        Ok(Self { socket, buffer })
    }

    /// Waits for an event. The runtime watches the socket only meanwhile, or each further event would wake it.
    pub(crate) async fn readable(&self) {
        // SAFETY: the descriptor is borrowed, so it stays open and the same until the AsyncFd is dropped at the end of this function.
        let watched =
            unsafe { AsyncFd::register_with_interest(self.socket.as_fd(), Interest::READABLE) };
        if let Ok(socket) = watched {
            let _ = socket.readable().await;
        }
    }

    /// The payload of the next event, if one is there. After an overrun, the error ENOBUFS comes once.
    pub(crate) fn next(&mut self) -> io::Result<Option<&[u8]>> {
        self.buffer.clear();
        match self.socket.recv(&mut self.buffer, 0) {
            Ok(_) => Ok(self.buffer.get(HEADER..)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}
