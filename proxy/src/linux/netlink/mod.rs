//! The netlink client of `ferrolb_host`, with [`KernelError`] as its error.

use std::io;

use ferrolb_host::internal::netlink::{self, Error};
pub(crate) use netlink::{
    Block, NetlinkSocket, Outcome, RawMessage, Request, Socket, Subscription, attr, diag,
    namespace, rt,
};
use netlink_packet_core::{DefaultNla, Nla};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
    NetfilterSubsystem,
};

use super::KernelError;

#[cfg(test)]
#[path = "../../../../host/src/netlink/faulty.rs"]
pub(crate) mod faulty;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) type Channel<S> = netlink::Channel<S, KernelError>;

impl From<Error> for KernelError {
    fn from(error: Error) -> Self {
        match error {
            Error::Missing(protocol) => Self::Missing {
                what: protocol.to_owned(),
                hint: "use a kernel with this netlink protocol".to_owned(),
            },
            Error::Refused(what, source) => refused(what, source),
            Error::Unanswered(what) => Self::Unanswered { what },
            Error::Malformed(what, detail) => Self::Protocol {
                what,
                detail: detail.to_string(),
            },
        }
    }
}

pub(crate) trait OutcomeExt {
    /// Converts a netlink outcome to an error for the operation `what`. `None` on success.
    fn error(self, what: impl FnOnce() -> String) -> Option<KernelError>;
}

impl OutcomeExt for Outcome {
    fn error(self, what: impl FnOnce() -> String) -> Option<KernelError> {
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

/// An attribute with a number in network order.
pub(crate) fn be32(kind: u16, value: u32) -> DefaultNla {
    DefaultNla::new(kind, value.to_be_bytes().to_vec())
}

/// An attribute with zero-terminated text.
pub(crate) fn string(kind: u16, text: &str) -> DefaultNla {
    DefaultNla::new(kind, [text.as_bytes(), &[0]].concat())
}

/// A netlink attribute that nests `inner`.
pub(crate) fn nested<T: Nla>(kind: u16, inner: &[T]) -> DefaultNla {
    Block::of(|block| block.add(inner)).nested(kind)
}

/// An nfnetlink message with untyped attributes. The netlink library's typed messages drop the flag of a nested attribute that they do not
/// know, and the kernel requires that flag.
pub(crate) fn netfilter_message(
    subsys: NetfilterSubsystem,
    family: NetfilterProtoFamily,
    message_type: u8,
    attributes: Vec<DefaultNla>,
) -> NetfilterMessage {
    let inner = NetfilterMessageInner::Other {
        subsys,
        message_type,
        attributes,
    };
    NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner)
}
