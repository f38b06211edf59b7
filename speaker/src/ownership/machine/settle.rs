//! Rules 11 and 12: how a node that knows nothing, or slept, learns who announces what before it takes part.
//!
//! If all nodes slept, no settled member is left to tell them. Then each says in its heartbeats which claims it had before (their digest).
//! If all known nodes had the same, nobody has taken anything, and they continue at once. An old heartbeat proves nothing, because it
//! may have waited in a queue. So a heartbeat counts only if its digest of the members is this node's: only a member that has heard this
//! node since it woke knows its new incarnation. Heartbeats go to three others, so this spares clusters of up to four nodes the wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::vote::Votes;
use super::{Action, Machine, Outbox};
use crate::ownership::message::{Heartbeat, Message, NodeName, State, Status};

/// The most parts that a transfer may have.
const MAX_PARTS: u16 = 4096;

/// How many settled members a node asks for their table at a time.
const ASKED: usize = 3;

/// State while unsettled.
#[derive(Clone, Debug)]
pub(super) struct Start {
    since: Duration,
    paused: bool,
    want_next: Duration,
    /// The digest of the claims from before the pause, if this node was settled then.
    had: Option<u64>,
    /// The nodes that had the same and know no more than this node.
    agree: BTreeSet<NodeName>,
    /// Incoming tables.
    transfers: BTreeMap<NodeName, Transfer>,
}

/// An incoming full transfer.
#[derive(Clone, Debug, Default)]
struct Transfer {
    seq: u64,
    got: BTreeSet<u16>,
}

impl Start {
    pub(super) fn new(now: Duration, paused: bool) -> Self {
        Self {
            since: now,
            paused,
            want_next: now,
            had: None,
            agree: BTreeSet::new(),
            transfers: BTreeMap::new(),
        }
    }

    /// Time that this node slept does not count as time to listen. What others had may be taken by now.
    pub(super) fn slept(&mut self, stall: Duration, now: Duration) {
        self.had = None;
        self.since = (self.since + stall).min(now);
        self.want_next = now;
    }
}

impl Machine {
    /// The loop was late, so nothing that this node believes can be trusted, least of all that it owns an address.
    pub(super) fn wake(&mut self, out: &mut Vec<Action>) {
        let now = self.now();
        self.dropping = true;
        let mut start = Start::new(now, true);
        if self.start.is_none() {
            start.had = Some(self.claims.digest());
            self.old = self.claims.drain();
        }
        self.start = Some(start);
        out.extend(self.own.stop_all().into_iter().map(Action::Withdraw));
        self.slow.reading = false;
        self.placer.clear();
        self.votes = Votes::default();
        self.duties.clear();
        self.dirty.clear();
        self.outbox = Outbox::default();
        let me = self.me.clone();
        self.change_member(&me, |m| {
            m.incarnation = m.incarnation.saturating_add(1);
            m.settled = false;
        });
        let patience = self.config.suspect;
        for (_, m) in self.members.touch_all() {
            m.heard = None;
            m.unheard = true;
            m.suspicion = None;
            m.silent_from = now;
            m.mismatches = 0;
            m.hold_until = m.hold_until.max(now + patience);
        }
        self.next_heartbeat = now;
        self.urgent = true;
        self.changed = true;
    }

    /// The other settled nodes, whose table this node can request.
    fn settled_peers(&self) -> Vec<NodeName> {
        self.members
            .candidates()
            .map(|(n, _)| n.clone())
            .filter(|n| *n != self.me)
            .collect()
    }

    /// What a heartbeat says about claims. Those from before a pause count for nobody, but they may show that nobody took anything.
    pub(super) fn claims_digest(&self) -> u64 {
        let had = self.start.as_ref().and_then(|start| start.had);
        had.unwrap_or_else(|| self.claims.digest())
    }

    /// Notes whether another node slept too and had the same claims before.
    pub(super) fn compare_old(&mut self, from: &NodeName, h: &Heartbeat) {
        let same = !h.settled && h.members == self.members.digest();
        let Some(start) = &mut self.start else {
            return;
        };
        if same && start.had == Some(h.claims) {
            start.agree.insert(from.clone());
        } else {
            start.agree.remove(from);
        }
    }

    /// Whether all nodes slept and none of them has taken anything.
    fn all_slept(&self, start: &Start) -> bool {
        let agrees = |n: &NodeName| *n == self.me || start.agree.contains(n);
        start.had.is_some() && self.members.iter().all(|(n, _)| agrees(n))
    }

    /// When an unsettled node stops waiting and continues with what it has.
    pub(super) fn settle_at(&self) -> Option<Duration> {
        let start = self.start.as_ref().filter(|_| !self.is_deaf())?;
        let members = self.members.iter();
        let heard = members
            .filter(|(n, m)| m.heard.is_some() || **n == self.me)
            .count();
        let known = self.members.known();
        let wait = if self.members.candidates().any(|(n, _)| *n != self.me) {
            self.config.settle_alone
        } else if heard == known {
            self.config.settle_all
        } else if heard * 2 > known {
            self.config.settle_majority
        } else {
            self.config.settle_alone
        };
        let more = if start.paused {
            self.config.settle_paused
        } else {
            Duration::ZERO
        };
        let at = match self.all_slept(start) {
            true => start.since,
            false => start.since + wait + more,
        };
        Some(self.mute_until().map_or(at, |until| at.max(until)))
    }

    /// When an unsettled node asks for a table again.
    pub(super) fn want_at(&self) -> Option<Duration> {
        let start = self.start.as_ref().filter(|_| !self.is_deaf())?;
        self.members
            .candidates()
            .any(|(n, _)| *n != self.me)
            .then_some(start.want_next)
    }

    pub(super) fn settle_tick(&mut self, out: &mut Vec<Action>) {
        let now = self.now();
        if self.settle_at().is_some_and(|at| at <= now) {
            self.settle(out);
            return;
        }
        if self.want_at().is_none_or(|at| at > now) {
            return;
        }
        // More than one, because the node that is asked may be asleep.
        let mut peers = self.settled_peers();
        let mut to = Vec::new();
        while to.len() < ASKED && !peers.is_empty() {
            let pick = self.rng.below(peers.len());
            to.push(peers.swap_remove(pick));
        }
        if to.is_empty() {
            return;
        }
        if let Some(start) = &mut self.start {
            start.want_next = now + self.config.transfer_gap;
        }
        let state = State {
            want: true,
            ..self.blank()
        };
        out.push(Action::Send {
            to,
            message: Message::State(state),
        });
    }

    /// Records a part of a settled member's table, whose content is already merged. With the last part this node is settled.
    pub(super) fn transfer_part(&mut self, from: &NodeName, state: &State, out: &mut Vec<Action>) {
        if state.part >= state.parts || state.parts > MAX_PARTS {
            return;
        }
        let Some(start) = &mut self.start else {
            return;
        };
        let transfer = start.transfers.entry(from.clone()).or_default();
        if transfer.seq != state.seq {
            *transfer = Transfer {
                seq: state.seq,
                got: BTreeSet::new(),
            };
        }
        transfer.got.insert(state.part);
        if transfer.got.len() >= usize::from(state.parts) {
            self.old.clear();
            // The member sent it because it hears this node.
            self.denial = None;
            for (_, m) in self.members.touch_all() {
                // The table includes each member's multiplier.
                m.unheard = false;
            }
            self.settle(out);
        }
    }

    /// Takes part from now on, and announces that to all.
    fn settle(&mut self, out: &mut Vec<Action>) {
        self.start = None;
        let me = self.me.clone();
        self.change_member(&me, |m| m.settled = true);
        for entry in std::mem::take(&mut self.old) {
            self.merge_claim(&me, &entry, out);
        }
        self.dirty.extend(self.claims.addresses().copied());
        self.candidates_changed = true;
        let speaking = self
            .members
            .iter()
            .filter(|(n, m)| **n != me && m.status == Status::Alive);
        self.outbox
            .introduce
            .extend(speaking.map(|(n, _)| n.clone()));
        self.urgent = true;
    }
}
