//! Datagrams and sequence numbers below a [`super::Channel`].

use std::io;
use std::time::Duration;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkSerializable};
use nix::errno::Errno;
use tokio::time::Instant;

use super::Request;
use super::attr::Malformed;
use super::socket::Socket;
use super::wire::{self, Answer};

/// Longest silence while an answer is due. The kernel answers before `send` returns, so after a longer silence the answer is
/// lost.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why an answer is missing.
#[derive(Debug)]
pub(super) enum NoAnswer {
    /// Nothing within [`ANSWER_TIMEOUT`].
    Timeout,
    /// ENOBUFS: the kernel dropped answers.
    Overrun,
    /// EBUSY: an abandoned dump is still under way.
    Busy,
    /// The socket failed.
    Failed(io::Error),
}

/// Numbers the requests of one socket, and matches answers with them.
#[derive(Debug)]
pub(super) struct Transport<S> {
    socket: S,
    name: &'static str,
    sequence: u32,
    buffer: Vec<u8>,
}

impl<S: Socket> Transport<S> {
    /// `name` is for messages.
    pub(super) fn new(socket: S, name: &'static str) -> Self {
        Self {
            socket,
            name,
            sequence: 0,
            buffer: Vec::new(),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// The datagram with these requests, and the sequence number of the first. `extra` gives additional flags by index.
    pub(super) fn write<M>(
        &mut self,
        requests: &[Request<M>],
        extra: impl Fn(usize) -> u16,
    ) -> (u32, Vec<u8>)
    where
        M: NetlinkSerializable,
    {
        let first = self.sequence.wrapping_add(1);
        let mut bytes = Vec::new();
        for (i, request) in requests.iter().enumerate() {
            self.sequence = self.sequence.wrapping_add(1);
            let flags = NLM_F_REQUEST | request.flags | extra(i);
            wire::put(&mut bytes, flags, self.sequence, &request.message);
        }
        (first, bytes)
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        tokio::time::timeout(ANSWER_TIMEOUT, self.socket.send(bytes))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Reads datagrams until one has answers to the requests from `first` to the newest. Passes on each answer with the index of
    /// its request, counted from `first`, and its flags. A malformed message counts as lost; the return value says whether there
    /// was one.
    pub(super) async fn receive(
        &mut self,
        first: u32,
        mut each: impl FnMut(u32, u16, Answer<'_>),
    ) -> Result<Option<Malformed>, NoAnswer> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let newest = self.sequence.wrapping_sub(first);
        loop {
            let received = self.socket.recv(&mut self.buffer);
            match tokio::time::timeout_at(deadline, received).await {
                Err(_) => return Err(NoAnswer::Timeout),
                Ok(Err(e)) if e.raw_os_error() == Some(Errno::ENOBUFS as i32) => {
                    return Err(NoAnswer::Overrun);
                }
                Ok(Err(e)) => return Err(NoAnswer::Failed(e)),
                Ok(Ok(())) => {}
            }
            let (mut any, mut bad) = (false, None);
            for reply in wire::replies(&self.buffer) {
                let reply = match reply {
                    Ok(reply) => reply,
                    Err(error) => {
                        bad = Some(error);
                        continue;
                    }
                };
                let place = reply.sequence.wrapping_sub(first);
                if place <= newest {
                    any = true;
                    each(place, reply.flags, reply.answer);
                }
            }
            if any || bad.is_some() {
                return Ok(bad);
            }
        }
    }

    /// Makes the socket usable again after a missing answer.
    pub(super) fn recover(&mut self, silence: NoAnswer) {
        match &silence {
            // Answers still in the buffer are skipped by their sequence number.
            NoAnswer::Overrun => {
                tracing::debug!(channel = self.name, "the kernel dropped answers (ENOBUFS)");
                return;
            }
            NoAnswer::Timeout => {
                tracing::warn!(
                    channel = self.name,
                    "the kernel did not answer within {ANSWER_TIMEOUT:?}"
                );
            }
            NoAnswer::Busy => {
                tracing::debug!(
                    channel = self.name,
                    "the netlink socket is busy with an earlier dump"
                );
            }
            NoAnswer::Failed(error) => {
                tracing::warn!(channel = self.name, %error, "the netlink socket failed");
            }
        }
        if let Err(error) = self.socket.reopen() {
            tracing::warn!(channel = self.name, %error, "a new netlink socket cannot be opened, so the old one stays in use");
        }
    }
}
