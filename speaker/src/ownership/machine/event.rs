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

/// This node's counts since startup of VIP failovers, planned VIP moves, and times that it was wrongly declared dead.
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
    /// A timer tick for the VIP ownership state machine. Due at [`super::Machine::next_wakeup`], and only after the receive queue was
    /// emptied. All decisions are taken here, so that none is taken while a message that refutes it is still queued.
    Tick,
    /// A message from a known node (the transport has authenticated the sender).
    Received {
        /// The node that sent the message.
        from: NodeName,
        /// The received message.
        message: Message,
    },
    /// The kernel of this member's node answered "port unreachable" (`ECONNREFUSED`): the node is alive, but its agent does not
    /// listen.
    Refused(NodeName),
    /// The kernel of this member's node answered a [`Action::KernelPing`].
    KernelAnswered(NodeName),
    /// The VIPs that this node may announce. Send the first set only after the proxy's first sync: until then, other nodes use the set from
    /// before this agent restarted.
    Eligible(BTreeSet<IpAddr>),
    /// An incremental change to the VIPs that this node may announce. Redundant entries are allowed.
    EligibleMoved(Moved),
    /// VIPs that were created or deleted. Redundant entries are allowed.
    Addresses(Moved),
    /// The VIPs that the previous agent of this node has left on its interfaces. Send this event before the first tick.
    Inherited(BTreeSet<IpAddr>),
    /// The names of all nodes in the cluster. Including this node is optional.
    Known(BTreeSet<NodeName>),
    /// The changed node preference weights, by VIP. `None`: the VIP's advertisements prefer no node.
    Preferred(BTreeMap<IpAddr, Option<Weights>>),
    /// Whether this node is being drained. If so, others take its VIPs over, as far as they can.
    Drain(bool),
    /// Whether this node was asked to have the VIPs spread evenly. As long as any member asks for it, the leader moves them.
    Balance(bool),
    /// A frame from another LAN host arrived, which proves that this node can receive. Needed only while [`super::Machine::listens`] is
    /// true.
    Overheard,
    /// The named node's heartbeats are missing, but it answered a LAN probe ([`Action::AskOwner`]) for one of its VIPs.
    OwnerAnswered(NodeName),
    /// Whether the interface for member traffic has its carrier. Initially true.
    Plugged(bool),
    /// No LAN host is known for the ARP or NDP probe that [`Action::Call`] requested, so a missing reply does not prove a receive failure.
    Nobody,
    /// The agent is about to stop and must notify the other nodes. No event follows.
    Stop,
    /// Makes failovers immediate and permanent, for a control-plane VIP. That VIP expires with its agent, so a stalled agent cannot keep
    /// it. Each move resets connections, so the VIP does not return to a recovered owner.
    FinalFailovers,
    /// The agent has run on this node before, so the other nodes already know the node and the startup wait can be shorter. See rule 11 in
    /// docs/design/protocol.md.
    WasMember,
    /// The endpoints of these VIPs changed. An owner whose agent is away cannot update its kernel, so its VIPs fail over soon. See rule 15
    /// in docs/design/protocol.md.
    EndpointsChanged(BTreeSet<IpAddr>),
    /// This member's forwarding rules were flushed. If its agent is away, its VIPs fail over soon. See rule 15 in docs/design/protocol.md.
    RulesFlushed(NodeName),
    /// These VIPs have no flows. The next tick moves as many to late-starting members as an even spread needs. See rule 30 in
    /// docs/design/protocol.md.
    Idle(Vec<IpAddr>),
    /// The members that started late now have their share of the VIPs. See rule 30 in docs/design/protocol.md.
    SpreadComplete,
}

impl Event {
    /// Whether the event only stores a fact for the next tick. Such an event must not trigger the recovery from a process pause, because
    /// its caller may not read the messages queued during the pause before the next tick.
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
    /// Node liveness or VIP owners changed. Emitted at most once per state machine step, as the last action.
    Changed,
}
