//! The values exchanged between ownership and an announcer, such as layer 2. Eligibility comes from `run::eligibility` instead.
//!
//! ```text
//!               Update: the addresses to announce, and what to check
//!   ownership  ------------------------------------------------------>  announcer
//!              <------------------------------------------------------
//!               Evidence: what the announcer saw on the network
//! ```
//!
//! An announcer may also read a [`View`] at any time. Neither side calls the other: `run::node` passes the values on.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::directory::Directory;
use super::machine::{Moved, UNSERVED_BIT, Weights};
use super::message::NodeName;
use super::timers::Timers;
use super::wire::keys::Keys;
use super::{Event, Machine};

/// The VIP announcements, withdrawals and LAN probes that one step of the VIP ownership state machine requests.
#[derive(Debug, Default)]
pub(crate) struct Update {
    /// VIPs to announce or to withdraw. [`View::announces`] says which.
    pub moved: BTreeSet<IpAddr>,
    /// VIPs that may have another owner now.
    pub reassigned: BTreeSet<IpAddr>,
    /// This node has just finished learning the VIP owners from other nodes, or has just begun to learn them again.
    pub settled_changed: bool,
    /// When to announce all VIPs again: other members may have taken this node for dead, and announced its VIPs.
    pub reannounce_at: Option<Duration>,
    /// Silent members to probe on the LAN, each with one of its VIPs. Report a reply as [`Evidence::OwnerAnswered`].
    pub check_owners: Vec<(NodeName, IpAddr)>,
    /// No packet has arrived for a while: probe LAN hosts. The result is [`Evidence::Traffic`] or [`Evidence::NoStation`].
    pub check_reception: bool,
}

/// An observation from the LAN that the ARP and NDP code passes to the VIP ownership protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// This node can receive: a frame arrived on the node-to-node interface, or another LAN with VIPs still works. Needed only while
    /// [`View::needs_traffic`] is true.
    Traffic,
    /// No LAN host is known to probe, so silence does not prove a receive failure.
    NoStation,
    /// The named node's heartbeats are missing, but the node still answers for its VIP on the LAN.
    OwnerAnswered(NodeName),
    /// Whether the interface for node-to-node UDP traffic has a carrier.
    Carrier(bool),
    /// An unreachable member announces this VIP too, and has the better claim.
    Yielded(IpAddr),
}

impl From<Evidence> for Event {
    fn from(evidence: Evidence) -> Self {
        match evidence {
            Evidence::Traffic => Self::Overheard,
            Evidence::NoStation => Self::Nobody,
            Evidence::OwnerAnswered(member) => Self::OwnerAnswered(member),
            Evidence::Carrier(is) => Self::Plugged(is),
            Evidence::Yielded(address) => Self::EligibleMoved(Moved {
                removed: [address].into(),
                ..Moved::default()
            }),
        }
    }
}

/// Read-only access to the cluster's nodes and VIP owners, for the code that announces VIPs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    machine: &'a Machine,
    members: &'a Directory,
    keys: &'a Keys,
    has_received: bool,
}

impl<'a> View<'a> {
    pub(super) fn new(
        machine: &'a Machine,
        members: &'a Directory,
        keys: &'a Keys,
        has_received: bool,
    ) -> Self {
        Self {
            machine,
            members,
            keys,
            has_received,
        }
    }

    /// The members and their addresses.
    pub(crate) fn members(self) -> &'a Directory {
        self.members
    }

    /// The other members whose agents run and whose messages arrive.
    pub(crate) fn alive(self) -> BTreeSet<NodeName> {
        self.machine.alive().cloned().collect()
    }

    /// Whether the member's agent is responding or only briefly away.
    pub(crate) fn is_live(self, member: &NodeName) -> bool {
        self.machine.is_live(member)
    }

    /// The members' shared keys, with which layer 2 encrypts its hello (LAN discovery) frames.
    pub(crate) fn keys(self) -> &'a Keys {
        self.keys
    }

    /// Whether this node has learnt which member owns each VIP.
    pub(crate) fn is_settled(self) -> bool {
        self.machine.is_settled()
    }

    /// Whether this node holds the VIP.
    pub(crate) fn announces(self, address: IpAddr) -> bool {
        self.machine.announces(&address)
    }

    /// Whether this node may answer for the VIP right now. Check before every frame: a paused process may have lost the VIP.
    pub(crate) fn may_answer(self, address: IpAddr, now: Duration) -> bool {
        self.machine.may_answer(&address, now)
    }

    /// The member with the best known claim to the VIP.
    pub(crate) fn owner(self, address: IpAddr) -> Option<&'a NodeName> {
        self.machine.owner(&address).map(|claim| &claim.node)
    }

    /// Whether the member counts as reachable: its messages arrive, or its agent stopped only a short time ago.
    pub(crate) fn hears_from(self, member: &NodeName) -> bool {
        self.machine.hears_from(member)
    }

    /// Whether the messages from or to this member are lost.
    pub(crate) fn is_apart_from(self, member: &NodeName) -> bool {
        self.machine.is_apart_from(member)
    }

    /// The ranking of the members for a VIP.
    pub(crate) fn weights(self, address: IpAddr) -> Option<&'a Weights> {
        self.machine.weights(&address)
    }

    pub(crate) fn timers(self) -> &'a Timers {
        self.machine.timers()
    }

    /// Whether this node reaches fewer than half of the members.
    pub(crate) fn is_minority(self) -> bool {
        self.machine.is_minority()
    }

    /// Whether this node confirms that it announces a VIP when probed by nodes that miss its heartbeats. A node in a minority partition
    /// that cannot reach the endpoints stays silent, so that the majority takes over. See rule 16 in docs/design/protocol.md.
    pub(crate) fn defends(self, vip: IpAddr) -> bool {
        let weight = self.weights(vip).and_then(|all| all.get(self.machine.me()));
        weight.is_none_or(|weight| weight & UNSERVED_BIT == 0) || !self.is_minority()
    }

    /// Whether this node gives the VIP up at once to an unreachable member that also claims it.
    pub(crate) fn yields(self, address: IpAddr) -> bool {
        self.machine.yields(&address)
    }

    /// Whether the state machine needs [`Evidence::Traffic`] as proof that this node can receive.
    pub(crate) fn needs_traffic(self, now: Duration) -> bool {
        self.machine.listens(now) || self.machine.cannot_receive()
    }

    /// Whether a message of a member has arrived since the start.
    pub(crate) fn has_received(self) -> bool {
        self.has_received
    }
}
