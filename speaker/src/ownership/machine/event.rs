//! The inputs of the machine and the actions that it asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::ownership::message::{Message, NodeName};

/// Both clocks at one moment.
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
    /// In the set now.
    pub added: BTreeSet<IpAddr>,
    /// No longer in the set.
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

/// The bit of a weight which says that the node serves, while the endpoints of another node terminate or that node has lost a LAN. A
/// VIP moves to such a node at once.
pub const READY_ENDPOINTS_BIT: u32 = 1 << 31;
/// The bit of a weight which says that the node does not reach the endpoints. Any node without it is better, and gets the VIP at once.
pub(crate) const UNSERVED_BIT: u32 = 1 << 30;
/// The bit of a weight which says that the node is cordoned. It ranks like a drained node.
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

/// An input of the machine.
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
    /// first programming pass: until then the others keep using what they knew.
    Eligible(BTreeSet<IpAddr>),
    /// An incremental change to the VIPs that this node may announce. Redundant entries are allowed.
    EligibleMoved(Moved),
    /// VIPs that were created or deleted. Redundant entries are allowed.
    Addresses(Moved),
    /// The VIPs that the previous agent of this node has left to the kernel. Send it before the first tick.
    Inherited(BTreeSet<IpAddr>),
    /// All nodes that exist, with or without this one.
    Known(BTreeSet<NodeName>),
    /// How much the advertisements of these VIPs prefer each node, where that changed; `None`: they prefer none.
    Preferred(BTreeMap<IpAddr, Option<Weights>>),
    /// Whether this node is being drained. If so, others take its VIPs over, as far as they can.
    Drain(bool),
    /// Whether this node was asked to have the VIPs spread evenly. As long as any member asks for it, the elected member moves them.
    Balance(bool),
    /// A frame of another host arrived from the LAN. It matters only if [`super::Machine::listens`].
    Overheard,
    /// This member answered on the LAN for a VIP that it announces ([`Action::AskOwner`]).
    OwnerAnswered(NodeName),
    /// Whether the interface for member traffic has its carrier. A machine begins with one.
    Plugged(bool),
    /// The answer to [`Action::Call`] if no host is known, so that silence proves nothing.
    Nobody,
    /// The agent is about to stop and must say goodbye. No event follows.
    Stop,
    /// The machine manages a control-plane VIP. That VIP expires with its agent, and each move resets connections, so a late agent is not
    /// held (rule 15) and a failover is final (rule 2).
    FinalFailovers,
    /// Rule 11: an earlier agent on this node was a member.
    WasMember,
    /// Rule 15: the endpoints of these VIPs changed. An absent owner cannot update its kernel, so its hold ends soon.
    EndpointsChanged(BTreeSet<IpAddr>),
    /// Rule 15: this member's rules were flushed, so its hold ends soon.
    RulesFlushed(NodeName),
    /// Rule 30: these VIPs have no flows. The next tick moves as many to latecomers as an even spread needs.
    Idle(Vec<IpAddr>),
    /// Rule 30: the current latecomers have their share of the VIPs.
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
    pub(super) fn is_heard(&self) -> bool {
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

/// An action that the machine asks for.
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
    /// Ask on the LAN who has this VIP, which this silent member announces. An answer of that member is an [`Event::OwnerAnswered`].
    AskOwner(NodeName, IpAddr),
    /// Ask some hosts on the LAN for an answer, which is an [`Event::Overheard`]. If there is nobody to ask, pass in
    /// [`Event::Nobody`].
    Call,
    /// This node answers for the VIP from now on: announce it on the LAN.
    Announce(IpAddr),
    /// This node no longer answers for the VIP.
    Withdraw(IpAddr),
    /// The view of members or owners changed. At most once per step, and last.
    Changed,
}
