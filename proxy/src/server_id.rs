//! The identity of a virtual server, by which both the kernel and the metrics count.

use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::view::Protocol;

/// The identity of a virtual server (`ip_vs_service`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VirtualServerId {
    /// By address, port and protocol.
    Address {
        /// Address.
        addr: IpAddr,
        /// Port.
        port: u16,
        /// Protocol.
        protocol: Protocol,
    },
    /// By firewall mark, one per family.
    Fwmark {
        /// The mark, not 0.
        mark: u32,
        /// Family of its real servers.
        family: Family,
    },
}

impl VirtualServerId {
    /// The family of its clients and its real servers.
    pub fn family(&self) -> Family {
        match *self {
            Self::Address { addr, .. } => Family::of(addr),
            Self::Fwmark { family, .. } => family,
        }
    }
}
