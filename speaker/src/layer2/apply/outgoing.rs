//! Queued outgoing frames, with their purpose and priority. Pure.
//!
//! A frame is encoded when it is sent, with its interface's current MAC address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::schedule::Round;
use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::{Arp, Mac, Operation};
use crate::layer2::frame::ndp::Ndp;

/// An ARP or NDP frame that is waiting to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outgoing {
    /// An ARP or NDP request that checks whether a node or LAN host is alive. Without a source IP, it has the form of an IP conflict probe.
    Question {
        about: IpAddr,
        from: Option<Ipv6Addr>,
    },
    /// The reply to this ARP or NDP request.
    Answer(Frame),
    /// A gratuitous ARP or NDP announcement of a VIP, sent after a takeover or an IP conflict, when neighbour caches may be wrong.
    Announcement(IpAddr),
    /// Probes whether a host already uses a new VIP, for the first time or `again`.
    Probe { address: IpAddr, again: bool },
    /// A repeated announcement of a VIP.
    Repetition(IpAddr),
    /// An announcement in the form of an ARP reply. Some hosts learn only from that form.
    GratuitousReply(Ipv4Addr),
    /// Probes whether a host has silently taken an announced VIP.
    Check(IpAddr),
}

/// The send priority of a queued frame, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// An ARP or NDP request that checks whether a node or host is alive. The result can affect the ownership of every VIP.
    Question,
    /// An ARP or NDP reply that a client is waiting for.
    Answer,
    /// A VIP's first gratuitous ARP or NDP frame after a takeover or IP conflict: clients may be sending to the wrong node.
    Announcement,
    /// A VIP's second or later IP conflict probe. Sent before other VIPs' first probes, so that each new VIP finishes probing early.
    FurtherProbe,
    /// A VIP's first conflict probe. A new VIP is not announced until probing ends.
    FirstProbe,
    /// A repeated announcement or periodic check that nothing is waiting for.
    Routine,
}

impl Outgoing {
    /// The frames for one announcement round of a VIP. Periodic refreshes omit the gratuitous ARP reply: one form keeps caches fresh.
    pub(crate) fn round(address: IpAddr, round: Round) -> impl Iterator<Item = Self> {
        let first = match round {
            Round::First => Self::Announcement(address),
            _ => Self::Repetition(address),
        };
        let reply = match (address, round) {
            (IpAddr::V4(v4), Round::First | Round::Burst) => Some(Self::GratuitousReply(v4)),
            _ => None,
        };
        std::iter::once(first).chain(reply)
    }

    /// An ARP or NDP request for a host's MAC address. `own` is this node's address on the interface. IPv6 needs it: a member that is
    /// just starting would take a probe for a host that wants the same address, and would give the address up (RFC 4862 section
    /// 5.4.3).
    pub(crate) fn resolution(station: IpAddr, own: Option<IpAddr>) -> Option<Self> {
        let from = match (station, own) {
            (IpAddr::V4(_), _) => None,
            (IpAddr::V6(_), Some(IpAddr::V6(own))) => Some(own),
            (IpAddr::V6(_), _) => return None,
        };
        let about = station;
        Some(Self::Question { about, from })
    }

    /// The frame's target IP.
    pub(crate) fn address(self) -> IpAddr {
        match self {
            Self::Answer(question) => question.target(),
            Self::GratuitousReply(address) => address.into(),
            Self::Question { about: address, .. }
            | Self::Announcement(address)
            | Self::Probe { address, .. }
            | Self::Repetition(address)
            | Self::Check(address) => address,
        }
    }

    pub(crate) fn urgency(self) -> Urgency {
        match self {
            Self::Question { .. } => Urgency::Question,
            Self::Answer(_) => Urgency::Answer,
            Self::Announcement(_) => Urgency::Announcement,
            Self::Probe { again: true, .. } => Urgency::FurtherProbe,
            Self::Probe { again: false, .. } => Urgency::FirstProbe,
            Self::Repetition(_) | Self::GratuitousReply(_) | Self::Check(_) => Urgency::Routine,
        }
    }

    /// Whether the ARP or NDP frame is dropped after too long in the send queue, because whoever waits for it has timed out.
    pub(crate) fn expires(self) -> bool {
        self.urgency() <= Urgency::Answer
    }

    /// Builds the frame with source `mac`. `None` for an `Answer` to a frame that is not a request.
    pub(crate) fn frame(self, mac: Mac) -> Option<Frame> {
        match self {
            Self::Question {
                about: IpAddr::V6(about),
                from: Some(from),
            } => Some(Frame::Ndp(Ndp::solicitation(about, from, mac))),
            Self::Question { about: address, .. }
            | Self::Probe { address, .. }
            | Self::Check(address) => Some(Frame::probe(address, mac)),
            Self::Answer(question) => question.answer(mac),
            Self::Announcement(address) | Self::Repetition(address) => {
                Frame::announcements(address, mac).first().copied()
            }
            Self::GratuitousReply(address) => {
                Some(Frame::Arp(Arp::gratuitous(Operation::Reply, address, mac)))
            }
        }
    }
}
