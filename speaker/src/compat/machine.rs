//! The ownership state machine, driven by the released set of events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::ownership;
use crate::ownership::claim::Claim;
use crate::ownership::machine::{Action, Clock, Leap, Moved, Tally, Weights};
use crate::ownership::member::MemberView;
use crate::ownership::message::{Message, NodeName};
use crate::ownership::timers::Timers;

/// An input of the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time passes. Due at [`Machine::next_wakeup`], and only after the receive queue was emptied. All decisions are taken
    /// here, so that none is taken while a message that refutes it is still queued.
    Tick,
    /// A message from a known node (the transport has authenticated the sender).
    Received {
        /// The sender.
        from: NodeName,
        /// What it said.
        message: Message,
    },
    /// The kernel of this member's node answered "port unreachable" (`ECONNREFUSED`): the node is alive, but its agent does not
    /// listen.
    Refused(NodeName),
    /// The kernel of this member's node answered a [`Action::KernelPing`].
    KernelAnswered(NodeName),
    /// The addresses that this node may announce: known, with an endpoint, programmed, with an interface. Send the
    /// first set only after the first programming pass: until then the others keep using what they knew.
    Eligible(BTreeSet<IpAddr>),
    /// What changed in that set since. It may name addresses that are already as it says.
    EligibleMoved(Moved),
    /// Addresses that exist from now on, or no longer. It may name addresses that are already as it says.
    Addresses(Moved),
    /// The addresses that the previous agent of this node has left to the kernel. Send it before the first tick.
    Inherited(BTreeSet<IpAddr>),
    /// All nodes that exist, with or without this one.
    Known(BTreeSet<NodeName>),
    /// How much the advertisements of these addresses prefer each node, where that changed; `None`: they prefer none.
    Preferred(BTreeMap<IpAddr, Option<Weights>>),
    /// Whether this node is being drained. If so, others take its addresses over, as far as they can.
    Drain(bool),
    /// Whether this node was asked to have the addresses spread evenly. As long as any member asks for it, the elected member moves
    /// them.
    Balance(bool),
    /// A frame of another station arrived from the LAN. It matters only if [`Machine::listens`].
    Overheard,
    /// This member answered on the LAN for an address that it announces ([`Action::AskOwner`]).
    OwnerAnswered(NodeName),
    /// Whether the interface through which the members talk has its carrier. A machine begins with one.
    Plugged(bool),
    /// The answer to [`Action::Call`] if no station is known, so that silence proves nothing.
    Nobody,
    /// The agent is about to stop and must say goodbye. No event follows.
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

/// One node's view and its decisions.
#[derive(Clone, Debug)]
pub struct Machine(ownership::Machine);

impl Machine {
    /// A machine that has just started. `known` holds all nodes that exist; `seed` feeds its randomness. The incarnation is the
    /// wall clock. If the clock went back since the last life, the others say so and the machine picks a higher one.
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

    /// When `Event::Tick` is due, measured from the origin of time. Not later than `now` if a decision is pending.
    pub fn next_wakeup(&self) -> Duration {
        self.0.next_wakeup()
    }

    /// Whether to answer an ARP request (or a neighbour solicitation) for `addr` that arrives now (rule 12).
    pub fn may_answer(&self, addr: &IpAddr, now: Duration) -> bool {
        self.0.may_answer(addr, now)
    }

    /// Whether the loop ran recently and this node takes part. `false` from a pause until everything that arrived meanwhile was
    /// read; if the pause counts as a restart, until the resync is over.
    pub fn on_time(&self, now: Duration) -> bool {
        self.0.on_time(now)
    }

    /// Whether this node answers for an address, unless it is paused.
    pub fn announces(&self, addr: &IpAddr) -> bool {
        self.0.announces(addr)
    }

    /// Whether this node gives an address up to a member that it does not hear. It does if no majority has confirmed that the address
    /// is its own, and none is on its side now.
    pub fn yields(&self, addr: &IpAddr) -> bool {
        self.0.yields(addr)
    }

    /// The best known claim to an address.
    pub fn owner(&self, addr: &IpAddr) -> Option<&Claim> {
        self.0.owner(addr)
    }

    /// The same, but only if the claimant is known to answer. A claim remains after its claimant died or lost the right to
    /// announce, until another node can take the address.
    pub fn announcer(&self, addr: &IpAddr) -> Option<&Claim> {
        self.0.announcer(addr)
    }

    /// The addresses for which the answer of [`Machine::announcer`] may have changed since the last call. This does not include
    /// that this node itself starts or stops, which [`Action::Announce`] and [`Action::Withdraw`] report.
    pub fn take_touched(&mut self) -> BTreeSet<IpAddr> {
        self.0.take_touched()
    }

    /// All claims, by address.
    pub fn owners(&self) -> impl Iterator<Item = (&IpAddr, &Claim)> {
        self.0.owners()
    }

    /// The preferences of an address, as they were last given.
    pub fn weights(&self, addr: &IpAddr) -> Option<&Weights> {
        self.0.weights(addr)
    }

    /// All known nodes, this one included, by name.
    pub fn members(&self) -> Vec<MemberView> {
        self.0.members()
    }

    /// Whether this member takes part in this node's decisions: it speaks, or it said goodbye a short time ago and its kernel may
    /// still answer for its addresses.
    pub fn hears_from(&self, node: &NodeName) -> bool {
        self.0.hears_from(node)
    }

    /// The settled live member with the lowest name. It places addresses and may serve as the elected member for other work.
    pub fn placer(&self) -> Option<&NodeName> {
        self.0.placer()
    }

    /// Whether this node hears more than half of the known nodes, itself and held ones included.
    pub fn live_majority(&self) -> bool {
        self.0.live_majority()
    }

    /// Whether this node hears fewer than half of the known nodes, itself included.
    pub fn is_minority(&self) -> bool {
        self.0.is_minority()
    }

    /// This node's name.
    pub fn me(&self) -> &NodeName {
        self.0.me()
    }

    /// Whether this node knows the other nodes' claims (rule 11). An unsettled node announces nothing and places nothing.
    pub fn is_settled(&self) -> bool {
        self.0.is_settled()
    }

    /// Whether this node is being drained.
    pub fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// Whether this node asks for an even spread of the addresses.
    pub fn is_asking_for_balance(&self) -> bool {
        self.0.is_asking_for_balance()
    }

    /// The multiplier that this node asks the others to apply to their timers for it: 1 unless it is often late.
    pub fn multiplier(&self) -> u8 {
        self.0.multiplier()
    }

    /// Whether nothing arrives at this node (rule 13).
    pub fn cannot_receive(&self) -> bool {
        self.0.cannot_receive()
    }

    /// Whether the others do not hear this node (rule 14).
    pub fn cannot_send(&self) -> bool {
        self.0.cannot_send()
    }

    /// Whether a frame from the LAN would be news: [`Event::Overheard`].
    pub fn listens(&self, now: Duration) -> bool {
        self.0.listens(now)
    }

    /// Numbers from others that were refused recently because nobody could ever exceed them.
    pub fn leaps(&self) -> impl Iterator<Item = &Leap> {
        self.0.leaps()
    }

    /// What happened to this node since its start.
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
