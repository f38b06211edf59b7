//! A wrapper that keeps the VIP ownership state machine's public API compatible with earlier releases.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::ownership;
use crate::ownership::claim::Claim;
use crate::ownership::machine::{Action, Clock, Leap, Moved, Tally, Weights};
use crate::ownership::member::MemberView;
use crate::ownership::message::{Message, NodeName};
use crate::ownership::timers::Timers;

/// An input to the VIP ownership state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A timer tick for the VIP ownership state machine. Due at [`Machine::next_wakeup`], and only after the receive queue was emptied. All
    /// decisions are taken here, so that none is taken while a message that refutes it is still queued.
    Tick,
    /// A message from a known node (the transport has authenticated the sender).
    Received {
        /// The node that sent the message.
        from: NodeName,
        /// The decoded ownership message.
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
    /// VIPs that this node became, or ceased to be, eligible to announce. Redundant entries are allowed.
    EligibleMoved(Moved),
    /// VIPs that were added to or removed from the cluster. Redundant entries are allowed.
    Addresses(Moved),
    /// The VIPs that this node's previous agent left on its interfaces. Send this event before the first tick.
    Inherited(BTreeSet<IpAddr>),
    /// The names of all nodes in the cluster. Including this node is optional.
    Known(BTreeSet<NodeName>),
    /// The changed node preference weights, by VIP. `None`: the VIP's advertisements prefer no node.
    Preferred(BTreeMap<IpAddr, Option<Weights>>),
    /// Whether this node is being drained. If so, other nodes take its VIPs over, as far as they can.
    Drain(bool),
    /// Whether this node requests an even spread of VIPs across nodes. The leader moves VIPs while any member requests this.
    Balance(bool),
    /// A frame from another LAN host arrived, which proves that this node can receive. Needed only while [`Machine::listens`] is true.
    Overheard,
    /// The named node's heartbeats are missing, but it answered a LAN probe ([`Action::AskOwner`]) for one of its VIPs.
    OwnerAnswered(NodeName),
    /// Whether the interface for member traffic has a carrier. Initially true.
    Plugged(bool),
    /// No LAN host is known for the ARP or NDP probe that [`Action::Call`] requested, so a missing reply does not prove a receive failure.
    Nobody,
    /// The agent is about to stop and must notify the other nodes. No event follows.
    Stop,
}

impl From<Event> for ownership::Event {
    fn from(event: Event) -> Self {
        match event {
            Event::Tick => Self::Tick,
            Event::Received { from, message } => Self::Received { from, message },
            Event::Refused(value) => Self::Refused(value),
            Event::KernelAnswered(value) => Self::KernelAnswered(value),
            Event::Eligible(value) => Self::Eligible(value),
            Event::EligibleMoved(value) => Self::EligibleMoved(value),
            Event::Addresses(value) => Self::Addresses(value),
            Event::Inherited(value) => Self::Inherited(value),
            Event::Known(value) => Self::Known(value),
            Event::Preferred(value) => Self::Preferred(value),
            Event::Drain(value) => Self::Drain(value),
            Event::Balance(value) => Self::Balance(value),
            Event::Overheard => Self::Overheard,
            Event::OwnerAnswered(value) => Self::OwnerAnswered(value),
            Event::Plugged(value) => Self::Plugged(value),
            Event::Nobody => Self::Nobody,
            Event::Stop => Self::Stop,
        }
    }
}

/// One node's state machine for member liveness and VIP ownership.
#[derive(Clone, Debug)]
pub struct Machine(ownership::Machine);

impl Machine {
    /// Creates the ownership state machine. `known` holds all nodes that exist; `seed` feeds its randomness. The incarnation number is the
    /// wall clock. If the clock went back since the agent's last run, other members report this and the machine picks a higher number.
    pub fn new(
        config: Timers,
        me: NodeName,
        known: &BTreeSet<NodeName>,
        seed: u64,
        clock: Clock,
    ) -> Self {
        Self(ownership::Machine::new(config, me, known, seed, clock))
    }

    /// Handles one event and pushes the resulting actions onto `out`.
    pub fn step(&mut self, event: Event, clock: Clock, out: &mut Vec<Action>) {
        self.0.step(event.into(), clock, out);
    }

    /// When the next `Event::Tick` is due, on the same clock as `Clock::now`. Due immediately if a decision is pending.
    pub fn next_wakeup(&self) -> Duration {
        self.0.next_wakeup()
    }

    /// Whether to answer an ARP request (or a neighbour solicitation) for `addr` that arrives now (rule 12 in docs/design/protocol.md).
    pub fn may_answer(&self, addr: &IpAddr, now: Duration) -> bool {
        self.0.may_answer(addr, now)
    }

    /// Whether the main loop ran recently and this node takes part in VIP ownership. After a process pause, false until all queued messages
    /// are read or, if the pause counts as a restart, until the resync is over.
    pub fn on_time(&self, now: Duration) -> bool {
        self.0.on_time(now)
    }

    /// Whether this node announces the VIP, disregarding any process pause.
    pub fn announces(&self, addr: &IpAddr) -> bool {
        self.0.announces(addr)
    }

    /// Whether this node would give the VIP up if an unreachable node announced it too. True if no majority has confirmed this node as the
    /// owner, and this node reaches no majority now.
    pub fn yields(&self, addr: &IpAddr) -> bool {
        self.0.yields(addr)
    }

    /// The winning ownership claim to a VIP, among those that this node has seen.
    pub fn owner(&self, addr: &IpAddr) -> Option<&Claim> {
        self.0.owner(addr)
    }

    /// The winning claim to a VIP, if the claimant is known to announce it. A claim remains after its claimant died or lost the right to
    /// announce, until another node can take the VIP.
    pub fn announcer(&self, addr: &IpAddr) -> Option<&Claim> {
        self.0.announcer(addr)
    }

    /// The VIPs for which [`Machine::announcer`] may have changed since the last call. Excludes this node's own starts and stops, which
    /// [`Action::Announce`] and [`Action::Withdraw`] report.
    pub fn take_touched(&mut self) -> BTreeSet<IpAddr> {
        self.0.take_touched()
    }

    /// The winning ownership claim for each VIP.
    pub fn owners(&self) -> impl Iterator<Item = (&IpAddr, &Claim)> {
        self.0.owners()
    }

    /// The node preference weights last set for a VIP.
    pub fn weights(&self, addr: &IpAddr) -> Option<&Weights> {
        self.0.weights(addr)
    }

    /// A snapshot of each known node, including this one, sorted by name.
    pub fn members(&self) -> Vec<MemberView> {
        self.0.members()
    }

    /// Whether `node` counts as reachable: its messages arrive, or its agent has just stopped and its kernel may still answer ARP and NDP
    /// for its VIPs.
    pub fn hears_from(&self, node: &NodeName) -> bool {
        self.0.hears_from(node)
    }

    /// The leader, which chooses VIP owners: the live member with the lowest name among those that have learnt the current owners.
    pub fn placer(&self) -> Option<&NodeName> {
        self.0.placer()
    }

    /// Whether this node reaches more than half of the known nodes, counting itself and nodes whose agents are briefly away.
    pub fn live_majority(&self) -> bool {
        self.0.live_majority()
    }

    /// Whether this node reaches fewer than half of the known nodes, itself included.
    pub fn is_minority(&self) -> bool {
        self.0.is_minority()
    }

    /// This node's name.
    pub fn me(&self) -> &NodeName {
        self.0.me()
    }

    /// Whether this node has learnt the other nodes' VIP ownership claims (rule 11 in docs/design/protocol.md). Until then it announces no
    /// VIP and chooses no owner.
    pub fn is_settled(&self) -> bool {
        self.0.is_settled()
    }

    /// Whether this node is being drained.
    pub fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// Whether this node asks for an even spread of VIPs across nodes.
    pub fn is_asking_for_balance(&self) -> bool {
        self.0.is_asking_for_balance()
    }

    /// The factor by which other members should extend their liveness timeouts for this node: 1 unless this node often runs late.
    pub fn multiplier(&self) -> u8 {
        self.0.multiplier()
    }

    /// Whether this node has detected that it receives no network traffic (rule 13 in docs/design/protocol.md).
    pub fn cannot_receive(&self) -> bool {
        self.0.cannot_receive()
    }

    /// Whether this node has detected that its messages do not reach other members (rule 14 in docs/design/protocol.md).
    pub fn cannot_send(&self) -> bool {
        self.0.cannot_send()
    }

    /// Whether this node needs a LAN frame, reported as [`Event::Overheard`], as proof that it can receive.
    pub fn listens(&self, now: Duration) -> bool {
        self.0.listens(now)
    }

    /// Protocol counters from other members that were recently rejected as too high to ever be superseded.
    pub fn leaps(&self) -> impl Iterator<Item = &Leap> {
        self.0.leaps()
    }

    /// This node's ownership event counters since it started.
    pub fn tally(&self) -> Tally {
        self.0.tally()
    }

    /// Alias of [`Self::cannot_receive`].
    pub fn is_deaf(&self) -> bool {
        self.cannot_receive()
    }

    /// Alias of [`Self::cannot_send`].
    pub fn is_mute(&self) -> bool {
        self.cannot_send()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_events_make_a_single_node_announce_and_withdraw() {
        let clock = |ms| Clock {
            now: Duration::from_millis(ms),
            wall: 1 + ms,
        };
        let vip = IpAddr::from([192, 0, 2, 1]);
        let mut machine = crate::machine::Machine::new(
            Timers::default(),
            "a".into(),
            &["a".into()].into(),
            1,
            clock(0),
        );
        let exists = Event::Addresses(Moved::between(&[].into(), &[vip].into()));
        let (mut actions, mut times) = (Vec::new(), (0..).step_by(50).map(clock));
        for (event, announces) in [
            (exists, false),
            (Event::Eligible([vip].into()), true),
            (Event::Eligible([].into()), false),
        ] {
            let events = [event].into_iter().chain(vec![Event::Tick; 200]);
            for (event, clock) in events.zip(&mut times) {
                machine.step(event, clock, &mut actions);
            }
            assert_eq!(machine.announces(&vip), announces);
        }
        assert!(actions.contains(&Action::Announce(vip)));
    }
}
