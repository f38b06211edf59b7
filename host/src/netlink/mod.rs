//! The netlink(7) client: many requests in one datagram, one answer per request.
//!
//! The client handles sequence numbers, ACKs and dumps, and does not interpret message content. The kernel processes every message in a
//! datagram before `send` returns, so a thousand requests need no round trips.
//!
//! An answer can be lost, because the receive buffer overran (the kernel reports ENOBUFS, netlink(7)) or memory was short. Then
//! the request is sent once more. If it is still not answered, it is [`Outcome::Unanswered`], and the requests after it are
//! [`Outcome::Unsent`]. Neither ever counts as done. Late answers to abandoned requests are recognised by their sequence numbers
//! and skipped.

use std::io;

pub mod attr;
mod block;
mod channel;
pub mod diag;
#[cfg(test)]
pub(crate) mod faulty;
pub mod rt;
mod socket;
mod subscription;
#[cfg(test)]
mod tests;
mod transport;
mod wire;

pub use block::{Block, RawMessage};
pub use channel::Channel;
pub use socket::{NetlinkSocket, Socket, namespace};
pub use subscription::Subscription;

/// One netlink request: the message, and its flags in addition to `NLM_F_REQUEST`.
#[derive(Debug, Clone)]
pub struct Request<M> {
    /// The request's `NLM_F_*` flags.
    pub flags: u16,
    /// The netlink message's type and payload.
    pub message: M,
}

impl<M> Request<M> {
    /// Creates a request with the given `NLM_F_*` flags.
    pub fn new(flags: u16, message: M) -> Self {
        Self { flags, message }
    }
}

/// The outcome of a netlink request.
#[derive(Debug)]
pub enum Outcome {
    /// The kernel applied the request.
    Done,
    /// The kernel rejected the request with this error.
    Refused(io::Error),
    /// The request was sent but not acknowledged, so it may or may not have been applied.
    Unanswered,
    /// The request was not sent, because an earlier request was not acknowledged.
    Unsent,
}

/// Why a [`Channel`] failed. Each string names the operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The kernel does not support this netlink protocol.
    #[error("the kernel has no {0}")]
    Missing(&'static str),
    /// The kernel returned an error number.
    #[error("{0}: {1}")]
    Refused(String, io::Error),
    /// The kernel's netlink reply was lost.
    #[error("{0}: the kernel did not answer")]
    Unanswered(String),
    /// The kernel's netlink reply could not be decoded.
    #[error("{0}: {1}")]
    Malformed(String, attr::Malformed),
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(_, source) => source,
            other => Self::other(other),
        }
    }
}
