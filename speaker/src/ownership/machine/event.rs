//! The inputs of the ownership state machine and the actions that it asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::ownership::message::{Message, NodeName};

/// The boot time and the wall-clock time at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// Time since an origin that the caller chooses; never goes back. Use `CLOCK_BOOTTIME` and not `CLOCK_MONOTONIC`
    /// (`std::time::Instant`): a machine that was suspended must notice that it slept.
    pub now: Duration,
    /// Unix time in milliseconds. It only keeps epochs and incarnations rising across restarts. Jumps do no harm.
    pub wall: u64,
}

/// VIPs that joined and left a set. None is in both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// The VIPs that were added to the set.
    pub added: BTreeSet<IpAddr>,
    /// The VIPs that were removed from the set.
    pub removed: BTreeSet<IpAddr>,
}

impl Moved {
    /// How `now` differs from `then`.
    pub fn between(then: &BTreeSet<IpAddr>, now: &BTreeSet<IpAddr>) -> Self {
        Self {
            added: now - then,
            removed: then - now,
        }
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }
}

/// How much the advertisements of a VIP prefer each node. A node that is missing here has weight 0.
pub type Weights = Arc<BTreeMap<NodeName, u32>>;

/// Set in a node's weight if the node can serve the VIP while another node has terminating endpoints or has lost a LAN. The VIP moves to
/// such a node at once.
pub const READY_ENDPOINTS_BIT: u32 = 1 << 31;
/// Set in a node's weight if the node cannot reach the VIP's endpoints. Any node without this bit is better, and gets the VIP at once.
pub(crate) const UNSERVED_BIT: u32 = 1 << 30;
/// Set in a node's weight for a VIP if the node is cordoned. The node then ranks like a drained node.
pub(crate) const CORDONED_BIT: u32 = 1 << 29;
/// Set with [`CORDONED_BIT`] if a move would break sessions. The cordon then does not count against the VIP's current owner.
pub(crate) const PINNED_BIT: u32 = 1 << 28;

/// This node's counts of failovers, moves and false deaths since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// VIPs that this node took over because their announcer was gone or could no longer serve.
    pub failovers: u64,
    /// VIPs that this node took over from an announcer that could still serve.
    pub moves: u64,
    /// How often other members declared this node dead while it was running.
    pub false_deaths: u64,
}

/// An input to the VIP ownership state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time passes. Due at [`super::Machine::next_wakeup`], and only after the receive queue was emptied. All decisions are taken
    /// here, so that none is taken while a message that refutes it is still queued.
    Tick,
    /// A message from a known node (the transport has authenticated the sender).
    Received {
        /// The sender.
        from: NodeName,
        /// The received message.
        message: Message,
    },
    /// The kernel of this member's node answered "port unreachable" (`ECONNREFUSED`): the node is alive, but its agent does not
    /// listen.
    Refused(NodeName),
    /// The kernel of this member's node answered a [`Action::KernelPing`].
    KernelAnswered(NodeName),
    /// The VIPs that this node may announce: known, with an endpoint, programmed, with an interface. Send the first set only after the
    /// first programming pass: until then other members use this node's previous set.
    Eligible(BTreeSet<IpAddr>),
    /// An incremental change to the VIPs that this node may announce. Redundant entries are allowed.
    EligibleMoved(Moved),
    /// VIPs that were created or deleted. Redundant entries are allowed.
    Addresses(Moved),
    /// The VIPs that the previous agent of this node has left on its interfaces. Send this event before the first tick.
    Inherited(BTreeSet<IpAddr>),
    /// All nodes that exist, with or without this one.
    Known(BTreeSet<NodeName>),
    /// The changed node preference weights, by VIP. `None`: the VIP's advertisements prefer no node.
    Preferred(BTreeMap<IpAddr, Option<Weights>>),
    /// Whether this node is being drained. If so, others take its VIPs over, as far as they can.
    Drain(bool),
    /// Whether this node was asked to have the VIPs spread evenly. As long as any member asks for it, the leader moves them.
    Balance(bool),
    /// A frame of another host arrived from the LAN. It matters only if [`super::Machine::listens`].
    Overheard,
    /// This member answered on the LAN for a VIP that it announces ([`Action::AskOwner`]).
    OwnerAnswered(NodeName),
    /// Whether the interface for member traffic has its carrier. Initially true.
    Plugged(bool),
    /// The answer to [`Action::Call`] if no LAN host is known to probe, so that silence proves nothing.
    Nobody,
    /// The agent is about to stop and must say goodbye. No event follows.
    Stop,
    /// The state machine manages a control-plane VIP. That VIP expires with its agent, and each move resets connections, so a stalled agent
    /// does not keep the VIP (rule 15) and a failover is final (rule 2).
    FinalFailovers,
    /// Rule 11: an earlier agent on this node was a member.
    WasMember,
    /// Rule 15: the endpoints of these VIPs changed. An owner whose agent is away cannot update its kernel, so its VIPs fail over soon.
    EndpointsChanged(BTreeSet<IpAddr>),
    /// Rule 15: this member's forwarding rules were flushed. If its agent is away, its VIPs fail over soon.
    RulesFlushed(NodeName),
    /// Rule 30: these VIPs have no flows. The next tick moves as many to late-starting members as an even spread needs.
    Idle(Vec<IpAddr>),
    /// Rule 30: the members that started late now have their share of the VIPs.
    SpreadComplete,
}

impl Event {
    /// Whether the event only records a fact for the next tick. Such an event must not detect a pause: the caller may tick next
    /// without emptying the receive queue.
    pub(super) fn is_passive(&self) -> bool {
        matches!(
            self,
            Self::WasMember
                | Self::FinalFailovers
                | Self::EndpointsChanged(_)
                | Self::RulesFlushed(_)
                | Self::Idle(_)
                | Self::SpreadComplete
        )
    }

    /// Whether the event proves that this node can receive packets.
    pub(super) fn proves_reception(&self) -> bool {
        matches!(
            self,
            Self::Received { .. }
                | Self::Refused(_)
                | Self::KernelAnswered(_)
                | Self::OwnerAnswered(_)
                | Self::Overheard
        )
    }
}

/// An action that the ownership state machine asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send this message to each of these nodes.
    Send {
        /// The receivers, at least one.
        to: Vec<NodeName>,
        /// The message to send.
        message: Message,
    },
    /// Send an ICMP echo request to this node's transport address; an answer is [`Event::KernelAnswered`].
    KernelPing(NodeName),
    /// Probe the LAN for this VIP, which this silent member announces. Report the member's reply as [`Event::OwnerAnswered`].
    AskOwner(NodeName, IpAddr),
    /// Probe some LAN hosts by ARP or NDP, and report a reply as [`Event::Overheard`]. If no host is known, report [`Event::Nobody`].
    Call,
    /// This node answers for the VIP from now on: announce it on the LAN.
    Announce(IpAddr),
    /// This node no longer answers for the VIP.
    Withdraw(IpAddr),
    /// The view of members or owners changed. At most once per step, and last.
    Changed,
}
