//! The netlink(7) client: many requests in one datagram, one answer per request.
//!
//! It handles sequence numbers, acknowledgements and dumps, and knows nothing about the content of messages. The kernel processes
//! a datagram message by message before `send` returns, so a thousand requests need no round trips.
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

/// One request: the message, and its flags in addition to `NLM_F_REQUEST`.
#[derive(Debug, Clone)]
pub struct Request<M> {
    /// `NLM_F_*`.
    pub flags: u16,
    /// The type and payload.
    pub message: M,
}

impl<M> Request<M> {
    /// A request with these flags.
    pub fn new(flags: u16, message: M) -> Self {
        Self { flags, message }
    }
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Outcome {
    /// The kernel did it.
    Done,
    /// The kernel refused it with this error.
    Refused(io::Error),
    /// It was sent but not answered, so it may or may not be done.
    Unanswered,
    /// It was not sent, because an earlier one was not answered.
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
    /// The answer was lost.
    #[error("{0}: the kernel did not answer")]
    Unanswered(String),
    /// The answer could not be decoded.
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
