//! The ownership protocol as one pure state machine: events and the time go in, actions come out.
//!
//! The machine decides which node announces an address. It holds no socket, no clock and no source of randomness except its seed,
//! so the daemon drives it with the real network and the tests drive it with a virtual one.
//!
//! Comments refer to the rules of the protocol by these numbers: 1 (order), 2 (sticky), 3 (one placer), 4
//! (votes), 5 (planned moves), 6 (epochs), 7 (watching), 8 (death notices), 9 (mass silence), 10 (probing the dead), 11 (start), 12
//! (pauses), 13 (deafness), 14 (muteness) and 15 (agent restart).
//!
//! How the caller drives it:
//! - Call [`Machine::step`] for every event, and carry out the actions in the order in which it pushes them.
//! - When [`Machine::next_wakeup`] is reached, pass in everything from the receive queue, then `Event::Tick`.
//! - Answer an ARP request only if [`Machine::may_answer`] allows it *at that moment*. A process that was stopped must not answer
//!   for addresses that others took meanwhile, even if the request is the first thing it sees when it wakes.
//!
//! Details that are easy to miss:
//! - A closed port (`Event::Refused`) is an implied goodbye with the shorter [`Timers::crash_hold`]. An agent that was killed and
//!   returns within that time loses nothing. Meanwhile its watchers ping its kernel to see that the node is alive.
//! - A pause does not count as a restart if the other members agreed to be patient (`slow`).
//! - A pause that counts as a restart begins a new incarnation. So "settled" only grows within one, and views merge in any order.
//! - An address that was never claimed waits up to [`Timers::gather`] for members that can't take it yet. All members learn of a
//!   new address within moments of each other, and otherwise the first one would get every address.
//! - When a node dies, the others forget its eligibility. It announces it again when it returns.
//! - A node that sees no majority does not take its epochs from the clock: they would look newer than those of the majority.
//! - Numbers that nobody could exceed are refused (`leap`).
//! - Full transfers to a peer that keeps differing get less and less frequent, because nodes with different lists never agree.

mod balance;
mod deaf;
mod event;
mod health;
mod inputs;
pub(crate) mod leap;
mod merge;
mod mute;
mod place;
mod prefer;
mod questions;
mod receive;
mod send;
mod settle;
mod slow;
mod tick;
mod vote;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

pub use event::{Action, Clock, Event, Moved};
pub use leap::{Leap, Leaper};
pub use prefer::{LASTS, Weights};
pub use questions::Tally;

use crate::ownership::claim::own::Own;
use crate::ownership::claim::placer::Placer;
use crate::ownership::claim::rules;
use crate::ownership::claim::table::Claims;
use crate::ownership::member::hash::{self, Rng};
use crate::ownership::member::table::{Member, Members};
use crate::ownership::member::watch::Duty;
use crate::ownership::message::{Asks, ClaimEntry, EligibleChange, MemberEntry, NodeName, Status};
use crate::ownership::timers::Timers;
use deaf::Hearing;
use leap::Leaps;
use mute::Denial;
use settle::Start;
use slow::Slow;
use vote::Votes;

/// One node's view and its decisions.
#[derive(Clone, Debug)]
pub struct Machine {
    config: Timers,
    me: NodeName,
    clock: Clock,
    rng: Rng,
    members: Members,
    claims: Claims,
    placer: Placer,
    own: Own,
    /// The preferences of the addresses that have any.
    weights: BTreeMap<IpAddr, Weights>,
    /// `Some` while unsettled.
    start: Option<Start>,
    /// Claims from before a pause.
    old: Vec<ClaimEntry>,
    last_run: Option<Duration>,
    /// After a pause that counts as a restart, messages received before the next tick are as old as the pause and are dropped.
    dropping: bool,
    slow: Slow,
    leaps: Leaps,
    votes: Votes,
    denial: Option<Denial>,
    hearing: Hearing,
    tally: Tally,
    stopped: bool,
    /// This node knows what it may announce.
    eligible_given: bool,
    begun: Duration,
    targets: Vec<NodeName>,
    next_heartbeat: Duration,
    /// The absent node that was last probed.
    probed: Option<NodeName>,
    next_sweep: Duration,
    /// When the next address may move to a node that has fewer.
    next_move: Duration,
    seq: u64,
    duties: Vec<Duty>,
    /// Addresses whose claim, claimant or eligibility changed.
    dirty: BTreeSet<IpAddr>,
    /// The set of speaking members changed, so the watchers must be chosen again.
    peers_changed: bool,
    /// The set of nodes that could take an address changed.
    candidates_changed: bool,
    /// Something must be decided or sent at the next tick, at once.
    urgent: bool,
    changed: bool,
    outbox: Outbox,
}

/// What the next tick sends. It is collected so that many changes share a datagram.
#[derive(Clone, Debug, Default)]
struct Outbox {
    /// Members whose change must be sent to everyone.
    notices: BTreeMap<NodeName, MemberEntry>,
    /// Addresses whose claim must be sent to everyone.
    statements: BTreeSet<IpAddr>,
    /// A better claim that somebody lacks.
    corrections: BTreeMap<NodeName, BTreeSet<IpAddr>>,
    /// Nodes that must learn who I am, what I claim and what I am eligible for.
    introduce: BTreeSet<NodeName>,
    /// My own change of eligibility.
    change: Option<EligibleChange>,
    /// The change is too large for one message, so the whole list is sent.
    eligible: bool,
}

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
        let clock = Clock {
            wall: leap::sane(clock.wall),
            ..clock
        };
        let mut members = Members::new(known);
        members.add(&me);
        members.update(&me, |m| {
            m.incarnation = clock.wall;
            m.status = Status::Alive;
        });
        let rng = Rng::new(seed ^ hash::bytes(me.as_str().as_bytes()));
        Self {
            start: Some(Start::new(clock.now, false)),
            config,
            me,
            clock,
            rng,
            members,
            claims: Claims::default(),
            placer: Placer::default(),
            own: Own::default(),
            weights: BTreeMap::new(),
            old: Vec::new(),
            last_run: None,
            dropping: false,
            slow: Slow::default(),
            leaps: Leaps::default(),
            votes: Votes::default(),
            denial: None,
            hearing: Hearing::since(clock.now),
            tally: Tally::default(),
            stopped: false,
            eligible_given: false,
            begun: clock.now,
            targets: Vec::new(),
            next_heartbeat: clock.now,
            probed: None,
            next_sweep: clock.now,
            next_move: Duration::ZERO,
            seq: 0,
            duties: Vec::new(),
            dirty: BTreeSet::new(),
            peers_changed: true,
            candidates_changed: true,
            urgent: true,
            changed: false,
            outbox: Outbox::default(),
        }
    }

    /// Handles one event and pushes the resulting actions onto `out`.
    pub fn step(&mut self, event: Event, clock: Clock, out: &mut Vec<Action>) {
        if self.stopped {
            return;
        }
        let stall = clock.now.saturating_sub(self.last_run.unwrap_or(clock.now));
        // A wrong clock is harmless as long as the others accept the numbers that follow from it.
        self.clock = Clock {
            wall: leap::sane(clock.wall),
            ..clock
        };
        self.last_run = Some(clock.now);
        if stall > self.config.heartbeat * 2 {
            self.hearing.slept(stall);
        }
        let late = self.stalled(stall, out);
        if event.is_heard() {
            self.hears();
        }
        let Some(event) = self.put_aside(event) else {
            return;
        };
        match event {
            Event::Tick => {
                // The tick that noticed the pause came before the queue was emptied.
                self.dropping = self.dropping && late;
                self.slow.reading = self.slow.reading && late;
                self.tick(out);
            }
            Event::Received { from, message } if self.dropping => {
                self.hear_late(&from, message, out);
            }
            Event::Received { from, message } => {
                let (message, leap) = leap::screen(&from, message, self.clock.wall);
                if let Some(leap) = leap.filter(|_| self.members.get(&from).is_some()) {
                    self.changed |= self.leaps.note(leap, self.now());
                }
                if let Some(message) = message {
                    self.receive(&from, message, out);
                }
            }
            Event::Refused(node) => self.refused(&node),
            Event::KernelAnswered(node) => self.kernel_answered(&node, out),
            Event::Eligible(set) => self.eligible(&set),
            Event::EligibleMoved(moved) => self.eligible_moved(moved),
            Event::Addresses(moved) => self.addresses(moved, out),
            Event::Known(set) => self.known(&set),
            Event::Preferred(changed) => self.preferred(changed),
            Event::Drain(relief) => self.wish(Asks {
                relief,
                ..self.asks()
            }),
            Event::Balance(balance) => self.wish(Asks {
                balance,
                ..self.asks()
            }),
            Event::Overheard => {}
            Event::Plugged(is) => self.plugged(is),
            Event::OwnerAnswered(node) => self.owner_answered(&node, out),
            Event::Nobody => self.hearing.forgive(clock.now),
            Event::Stop => self.stop(out),
        }
        if std::mem::take(&mut self.changed) {
            out.push(Action::Changed);
        }
    }

    /// When `Event::Tick` is due, measured from the origin of time. Not later than `now` if a decision is pending.
    pub fn next_wakeup(&self) -> Duration {
        if self.stopped {
            return Duration::MAX;
        }
        if self.urgent {
            self.clock.now
        } else {
            self.earliest()
        }
    }

    /// Rule 6: the epoch of a new claim. The clock keeps epochs rising when all nodes lost their memory. On the smaller side of a
    /// partition it is not used, because it would only make claims look newer than those of the majority.
    fn next_epoch(&self, highest: u64) -> u64 {
        let wall = if self.live_majority() {
            self.clock.wall
        } else {
            0
        };
        rules::next_epoch(highest, wall)
    }

    fn now(&self) -> Duration {
        self.clock.now
    }

    fn incarnation(&self) -> u64 {
        self.members.get(&self.me).map_or(0, |m| m.incarnation)
    }

    /// Changes a member and records the effect on claims and watchers.
    fn change_member<R>(&mut self, node: &NodeName, f: impl FnOnce(&mut Member) -> R) -> Option<R> {
        let key = |m: &Member| (m.status, m.settled, m.incarnation);
        let wish = |m: &Member| (m.asks.relief, m.asks.balance);
        let before = self
            .members
            .get(node)
            .map(|m| (key(m), m.live(), m.candidate(), wish(m)))?;
        let result = self.members.update(node, f);
        let after = self
            .members
            .get(node)
            .map(|m| (key(m), m.live(), m.candidate(), wish(m)))?;
        if before != after {
            self.changed = true;
            self.urgent = true;
        }
        if before.0.0 != after.0.0 {
            self.candidates_changed = true;
            self.peers_changed = true;
            if after.0.0 == Status::Alive {
                self.must_ask(node);
            }
        }
        if before.1 != after.1 {
            self.dirty.extend(self.claims.of(node).copied());
            self.claims.touch_those_of(node);
        }
        if before.3 != after.3 {
            self.dirty.extend(self.claims.of(node).copied());
        }
        if (before.2, before.3) != (after.2, after.3) {
            self.candidates_changed = true;
        }
        result
    }

    /// Marks addresses whose eligibility changed on some node.
    fn eligibility_changed(&mut self, node: &NodeName, addrs: impl IntoIterator<Item = IpAddr>) {
        for addr in addrs {
            let mine =
                *node == self.me || self.claims.claim(&addr).is_some_and(|c| c.node == *node);
            if mine {
                self.claims.touch([addr]);
                self.changed = true;
            }
            self.dirty.insert(addr);
            self.urgent = true;
        }
    }
}
