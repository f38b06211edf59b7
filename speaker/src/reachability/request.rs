//! What this node sends to learn whether a kernel or a pod answers.

use std::net::{IpAddr, SocketAddr};

/// A request for a sign of life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    /// An ICMP echo request.
    Ping(IpAddr),
    /// The beginning of a TCP handshake.
    Syn(SocketAddr),
}

impl Request {
    pub(super) fn address(self) -> IpAddr {
        match self {
            Self::Ping(address) => address,
            Self::Syn(to) => to.ip(),
        }
    }
}
