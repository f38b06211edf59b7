//! A netlink channel for the parts of the real kernel: many requests in one datagram, one answer per request.
//!
//! It handles sequence numbers, acknowledgements and dumps, and knows nothing about the content of messages. The kernel processes
//! a datagram message by message before `send` returns, so a thousand requests need no round trips.
//!
//! An answer can be lost, because the receive buffer overran (the kernel reports ENOBUFS, netlink(7)) or memory was short. Then
//! the request is sent once more. If it is still not answered, it is [`Outcome::Unanswered`], and the requests after it are
//! [`Outcome::Unsent`]. Neither ever counts as done. Late answers to abandoned requests are recognised by their sequence numbers
//! and skipped.

use std::io;

use netlink_packet_core::{DefaultNla, Nla};

pub(crate) mod attr;
mod block;
mod channel;
#[cfg(test)]
pub(crate) mod faulty;
mod socket;
mod subscription;
#[cfg(test)]
pub(crate) mod tests;
mod transport;
mod wire;

use super::KernelError;
pub(crate) use block::Block;
pub(crate) use channel::Channel;
pub(crate) use socket::{NetlinkSocket, Socket};
pub(crate) use subscription::Subscription;

/// One request: the message, and its flags in addition to `NLM_F_REQUEST`.
#[derive(Debug, Clone)]
pub(crate) struct Request<M> {
    pub(crate) flags: u16,
    pub(crate) message: M,
}

impl<M> Request<M> {
    pub(crate) fn new(flags: u16, message: M) -> Self {
        Self { flags, message }
    }
}

/// The outcome of a request.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The kernel did it.
    Done,
    /// The kernel refused it with this error.
    Refused(io::Error),
    /// It was sent but not answered, so it may or may not be done.
    Unanswered,
    /// It was not sent, because an earlier one was not answered.
    Unsent,
}

impl Outcome {
    /// The outcome as an error of the operation `what`. `None` if it was done.
    pub(crate) fn error(self, what: impl FnOnce() -> String) -> Option<KernelError> {
        match self {
            Self::Done => None,
            Self::Refused(source) => Some(refused(what(), source)),
            Self::Unanswered => Some(KernelError::Unanswered { what: what() }),
            Self::Unsent => Some(KernelError::Unsent { what: what() }),
        }
    }
}

/// An error number as a [`KernelError`] for the operation `what`.
pub(crate) fn refused(what: impl Into<String>, source: io::Error) -> KernelError {
    let what = what.into();
    if source.kind() == io::ErrorKind::PermissionDenied {
        KernelError::Permission {
            what: format!("the kernel ({what})"),
        }
    } else {
        KernelError::Refused { what, source }
    }
}

/// An attribute that consists of others.
pub(crate) fn nested<T: Nla>(kind: u16, inner: &[T]) -> DefaultNla {
    Block::of(|block| block.add(inner)).nested(kind)
}
