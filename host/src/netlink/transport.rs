//! Sends netlink datagrams and tracks sequence numbers for a [`super::Channel`].

use std::io;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkSerializable};

use super::Request;
use super::attr::Malformed;
use super::socket::Socket;
use super::wire::{self, Answer};

/// Whether the kernel has dropped netlink replies because the receive buffer was full.
pub(super) fn is_overrun(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOBUFS)
}

/// Assigns sequence numbers to a netlink socket's requests, and matches replies to requests.
#[derive(Debug)]
pub(super) struct Transport<S> {
    socket: S,
    name: &'static str,
    /// The sequence number of the first netlink request in the last datagram sent.
    first: u32,
    /// The number of netlink requests in the last datagram sent.
    count: u32,
    buffer: Vec<u8>,
}

impl<S: Socket> Transport<S> {
    /// Wraps `socket`. `name` appears in errors and logs.
    pub(super) fn new(socket: S, name: &'static str) -> Self {
        Self {
            socket,
            name,
            first: 1,
            count: 0,
            buffer: Vec::new(),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Sends netlink requests in one datagram. `extra` returns additional `NLM_F_*` flags for the request at each index.
    pub(super) fn send(
        &mut self,
        requests: &[Request<impl NetlinkSerializable>],
        extra: impl Fn(usize) -> u16,
    ) -> io::Result<()> {
        self.first = self.first.wrapping_add(std::mem::take(&mut self.count));
        let mut bytes = Vec::new();
        for (i, request) in requests.iter().enumerate() {
            let flags = NLM_F_REQUEST | request.flags | extra(i);
            let sequence = self.first.wrapping_add(self.count);
            wire::put(&mut bytes, flags, sequence, &request.message);
            self.count += 1;
        }
        self.socket.send(&bytes)
    }

    /// Reads one datagram, and calls `each` with the request index, flags and content of each reply to the last `send`. A malformed message
    /// is treated as lost, and its error is returned.
    pub(super) fn receive(
        &mut self,
        mut each: impl FnMut(usize, u16, Answer<'_>),
    ) -> io::Result<Option<Malformed>> {
        self.socket.recv(&mut self.buffer)?;
        let read = wire::replies(&self.buffer).try_for_each(|reply| {
            let reply = reply?;
            let index = reply.sequence.wrapping_sub(self.first);
            if index < self.count {
                each(index as usize, reply.flags, reply.answer);
            }
            Ok(())
        });
        Ok(read.err())
    }

    /// Sends netlink requests with additional `flags`, and calls `each` for every reply until `each` returns true or a reply is lost.
    pub(super) fn exchange(
        &mut self,
        requests: &[Request<impl NetlinkSerializable>],
        flags: u16,
        mut each: impl FnMut(usize, Answer<'_>) -> bool,
    ) {
        let mut result = self.send(requests, |_| flags);
        let mut is_complete = false;
        while result.is_ok() && !is_complete {
            let received = self.receive(|index, _, answer| is_complete |= each(index, answer));
            result = received.map(drop);
        }
        if let Err(error) = result {
            self.recover(&error);
        }
    }

    /// Drains or reopens the netlink socket after a lost reply.
    pub(super) fn recover(&mut self, error: &io::Error) {
        if is_overrun(error) {
            tracing::debug!(channel = self.name, "the kernel dropped replies (ENOBUFS)");
            self.drain();
        } else {
            tracing::warn!(channel = self.name, %error, "the kernel did not answer");
            self.reopen();
        }
    }

    /// Reopens the netlink socket, which ends an unfinished dump and discards all queued replies.
    pub(super) fn reopen(&mut self) {
        if let Err(error) = self.socket.reopen() {
            tracing::warn!(channel = self.name, %error, "a new netlink socket cannot be opened, so the old one stays in use");
            self.drain();
        }
    }

    /// Empties the receive queue. After an overrun, the kernel drops all replies until the queue is empty (`NETLINK_S_CONGESTED`).
    fn drain(&mut self) {
        while self.socket.recv(&mut self.buffer).is_ok() {}
    }
}
