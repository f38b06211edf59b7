//! The frames that announce on the LAN which node holds an address: ARP for IPv4, neighbour discovery for IPv6. Encodes and decodes
//! only: no sockets, no decisions.

pub mod arp;
pub mod ndp;

#[cfg(test)]
mod ndp_tests;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use arp::{Arp, Mac, Operation};
use ndp::{Kind, Ndp};

/// An ARP or NDP frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frame {
    /// An ARP frame, for IPv4.
    Arp(Arp),
    /// A neighbour discovery frame, for IPv6.
    Ndp(Ndp),
}

impl Frame {
    /// Parses a frame. `None` if it is not valid ARP or NDP.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let arp = Arp::parse(bytes).map(Self::Arp);
        arp.or_else(|| Ndp::parse(bytes).map(Self::Ndp))
    }

    /// The bytes to send.
    pub fn build(&self) -> Vec<u8> {
        match self {
            Self::Arp(arp) => arp.build().to_vec(),
            Self::Ndp(ndp) => ndp.build(),
        }
    }

    /// The IP that the frame's sender claims, and its MAC address.
    pub fn claims(&self) -> Option<(IpAddr, Mac)> {
        match self {
            Self::Arp(arp) => Some((arp.sender.into(), arp.sender_mac)),
            Self::Ndp(ndp) => match ndp.kind {
                Kind::Solicitation => Some((ndp.from.into(), ndp.mac?)),
                Kind::Advertisement { .. } => {
                    Some((ndp.target.into(), ndp.mac.unwrap_or(ndp.source)))
                }
            },
        }
    }

    /// The frame's ARP or NDP target IP.
    pub fn target(&self) -> IpAddr {
        match self {
            Self::Arp(arp) => arp.target.into(),
            Self::Ndp(ndp) => ndp.target.into(),
        }
    }

    /// Whether the frame is an ARP request or neighbour solicitation that can be answered.
    pub fn is_question(&self) -> bool {
        self.answer(Mac([0; 6])).is_some()
    }

    /// Whether the frame is a unicast ARP reply or a solicited neighbour advertisement.
    pub fn is_answer(&self) -> bool {
        match self {
            Self::Arp(arp) => arp.operation == Operation::Reply && arp.destination.is_unicast(),
            Self::Ndp(ndp) => matches!(
                ndp.kind,
                Kind::Advertisement {
                    solicited: true,
                    ..
                }
            ),
        }
    }

    /// The reply from `mac`, if the frame is a request.
    pub fn answer(&self, mac: Mac) -> Option<Self> {
        match self {
            Self::Arp(arp) => arp.answer(mac).map(Self::Arp),
            Self::Ndp(ndp) => ndp.answer(mac).map(Self::Ndp),
        }
    }

    /// A probe for `address` that updates no neighbour cache.
    pub fn probe(address: IpAddr, mac: Mac) -> Self {
        match address {
            IpAddr::V4(v4) => Self::Arp(Arp::probe(v4, mac)),
            IpAddr::V6(v6) => Self::Ndp(Ndp::probe(v6, mac)),
        }
    }

    /// The gratuitous ARP frames, or the unsolicited neighbour advertisement, announcing that `address` is at `mac`.
    pub fn announcements(address: IpAddr, mac: Mac) -> Vec<Self> {
        match address {
            IpAddr::V4(v4) => [Operation::Request, Operation::Reply]
                .map(|operation| Self::Arp(Arp::gratuitous(operation, v4, mac)))
                .into(),
            IpAddr::V6(v6) => vec![Self::Ndp(Ndp::unsolicited(v6, mac))],
        }
    }
}
