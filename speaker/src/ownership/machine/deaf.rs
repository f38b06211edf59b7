//! Rule 13: a node that hears nothing judges nobody and announces nothing.
//!
//! Its own packets may still arrive. So the others do not take it for dead, while it would take all of them for dead and claim their
//! addresses. It gives up what it may announce, and the others take that over as in a planned move.
//!
//! Silence alone proves nothing: the others may have died. So before it comes to a conclusion, the node asks some station on the LAN
//! for an answer ([`Action::Call`]).
//!
//! A node that starts deaf does not notice it, because it expects nobody yet. It must not announce anything by itself before it has
//! heard something: whoever asks it a question proves that it hears.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::settle::Start;
use super::{Action, Event, Machine};
use crate::ownership::member::table::Member;
use crate::ownership::message::{NodeName, Status};

/// What this node hears.
#[derive(Clone, Debug, Default)]
pub(super) struct Hearing {
    /// When anything arrived last.
    last: Duration,
    /// When it first asked for an answer since then, and when last.
    called: Option<(Duration, Duration)>,
    deaf: bool,
    /// While it is deaf: when it last told the others.
    told: Duration,
    /// While it is deaf: what it could announce, if that is known.
    aside: Option<BTreeSet<IpAddr>>,
}

impl Hearing {
    /// A node that has just started takes the silence before that for nothing.
    pub(super) fn since(now: Duration) -> Self {
        Self {
            last: now,
            ..Self::default()
        }
    }

    /// Silence until now proves nothing.
    pub(super) fn forgive(&mut self, now: Duration) {
        (self.last, self.called) = (now, None);
    }

    /// The loop did not run for `stall`. What arrived meanwhile may not be read yet, so that time does not count.
    pub(super) fn slept(&mut self, stall: Duration) {
        self.last += stall;
        if let Some((first, last)) = &mut self.called {
            *first += stall;
            *last += stall;
        }
    }
}

impl Machine {
    /// Whether nothing arrives at this node.
    pub fn is_deaf(&self) -> bool {
        self.hearing.deaf
    }

    /// Whether a frame from the LAN would be news: [`Event::Overheard`].
    pub fn listens(&self, now: Duration) -> bool {
        now.saturating_sub(self.hearing.last) >= self.config.heartbeat
    }

    /// Something arrived from outside.
    pub(super) fn hears(&mut self) {
        let now = self.now();
        (self.hearing.last, self.hearing.called) = (now, None);
        if !std::mem::take(&mut self.hearing.deaf) {
            return;
        }
        self.judge_nobody();
        self.start = Some(Start::new(now, true));
        self.changed = true;
        self.urgent = true;
        if let Some(set) = self.hearing.aside.take() {
            self.eligible(&set);
        }
    }

    /// Keeps news of what this node could announce for later, while it is deaf.
    pub(super) fn put_aside(&mut self, event: Event) -> Option<Event> {
        if !self.hearing.deaf {
            return Some(event);
        }
        match (event, &mut self.hearing.aside) {
            (Event::Eligible(set), aside) => *aside = Some(set),
            (Event::EligibleMoved(moved), Some(aside)) => {
                aside.retain(|addr| !moved.removed.contains(addr));
                aside.extend(moved.added);
            }
            (other, _) => return Some(other),
        }
        None
    }

    /// Whether some member sends heartbeats to this node, so that silence means something. Nobody has to: each member sends them to
    /// three others.
    fn expects_others(&self) -> bool {
        let speaks = |(_, m): (&NodeName, &Member)| m.status == Status::Alive && m.watching;
        self.members.iter().any(speaks)
    }

    /// When silence has to be looked into.
    pub(super) fn listen_at(&self) -> Option<Duration> {
        let Hearing { last, called, .. } = self.hearing;
        let every = self.config.heartbeat;
        if self.hearing.deaf {
            return Some(self.hearing.told + every * 5);
        }
        self.expects_others().then(|| match called {
            None => last + self.config.suspect,
            Some((first, again)) => {
                (again + every).min((last + self.config.deaf).max(first + every))
            }
        })
    }

    /// Asks the LAN for an answer if nothing was heard for a while, and concludes that this node is deaf if there is none.
    pub(super) fn listen(&mut self, out: &mut Vec<Action>) {
        let now = self.now();
        if self.listen_at().is_none_or(|at| at > now) {
            return;
        }
        if self.hearing.deaf {
            // The others may have missed that this node gave everything up, and it cannot hear that they did.
            self.hearing.told = now;
            self.outbox.eligible = true;
            return;
        }
        let first = self.hearing.called.map(|(first, _)| first);
        let answered_by = first.map(|first| first + self.config.heartbeat);
        if answered_by.is_none_or(|at| now < at) || now < self.hearing.last + self.config.deaf {
            self.hearing.called = Some((first.unwrap_or(now), now));
            out.push(Action::Call);
            return;
        }
        let mine = self.members.get(&self.me).map(|m| m.eligible.addresses());
        let mine = mine.filter(|_| self.eligible_given).cloned();
        self.wake(out);
        self.eligible(&BTreeSet::new());
        self.hearing.aside = mine;
        (self.hearing.deaf, self.hearing.told) = (true, now);
    }
}
