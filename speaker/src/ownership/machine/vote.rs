//! Rule 4: a claim to an orphan is provisional until more than half of the known nodes have agreed to it.
//!
//! The claimant announces at once and asks then. A confirmed claim wins over a provisional one, whatever their epochs. So when a
//! partition heals, the addresses stay where the majority has them, and where no side had a majority, they return to the owner from
//! before.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::Backoff;

use super::{Action, Machine};
use crate::ownership::claim::rules::Claim;
use crate::ownership::message::{ClaimEntry, Message, NodeName, State, Status};

/// Claims that this node wants to have confirmed.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes {
    /// Those that nobody was asked about yet.
    due: BTreeSet<IpAddr>,
    /// Questions by the `seq` of their message.
    open: BTreeMap<u64, Question>,
}

/// A question about some claims of this node.
#[derive(Clone, Debug)]
struct Question {
    claims: Vec<ClaimEntry>,
    agreed: BTreeSet<NodeName>,
    resend: Duration,
    pauses: Backoff,
}

/// The longest time between two attempts.
const LONGEST: Duration = Duration::from_secs(5);

impl Machine {
    /// Notes a claim of this node that has to be confirmed.
    pub(super) fn must_confirm(&mut self, addr: IpAddr) {
        if self.votes.due.insert(addr) {
            self.urgent = true;
        }
    }

    /// The members changed, so questions that found no majority may find one now.
    pub(super) fn ask_all_again(&mut self) {
        let open = std::mem::take(&mut self.votes.open).into_values();
        let claims = open.flat_map(|question| question.claims);
        self.votes.due.extend(claims.map(|claim| claim.addr));
    }

    /// When this node asks (again).
    pub(super) fn vote_at(&self) -> Option<Duration> {
        if self.start.is_some() || !self.live_majority() {
            return None;
        }
        let due = (!self.votes.due.is_empty()).then_some(Duration::ZERO);
        let open = self.votes.open.values().map(|question| question.resend);
        due.into_iter().chain(open).min()
    }

    /// Asks the members about provisional claims of this node.
    pub(super) fn vote(&mut self, out: &mut Vec<Action>) {
        let now = self.now();
        if self.vote_at().is_some_and(|at| at <= now) {
            let due = std::mem::take(&mut self.votes.due);
            let open = self.votes.open.values().flat_map(|q| &q.claims);
            let open: BTreeMap<IpAddr, u64> = open.map(|c| (c.addr, c.epoch)).collect();
            let claims = due.into_iter().filter_map(|addr| self.unconfirmed(addr));
            let claims = claims.filter(|c| open.get(&c.addr) != Some(&c.epoch));
            let claims = claims.collect();
            self.ask(claims);
        }
        self.count();
        let (claims, members) = (&self.claims, &self.members);
        let blank = self.blank();
        self.votes.open.retain(|seq, question| {
            if question.resend > now {
                return true;
            }
            question.resend = now + question.pauses.next(0);
            question
                .claims
                .retain(|c| claims.claim(&c.addr) == Some(&Claim::from(c)));
            let asked = |(name, m): (&NodeName, &crate::ownership::member::table::Member)| {
                let asked = m.status == Status::Alive && !question.agreed.contains(name);
                (asked && *name != self.me).then(|| name.clone())
            };
            let to: Vec<NodeName> = members.iter().filter_map(asked).collect();
            if !to.is_empty() && !question.claims.is_empty() {
                out.push(Action::Send {
                    to,
                    message: Message::State(State {
                        seq: *seq,
                        ack: true,
                        vote: true,
                        claims: question.claims.clone(),
                        ..blank.clone()
                    }),
                });
            }
            !question.claims.is_empty()
        });
    }

    fn unconfirmed(&self, addr: IpAddr) -> Option<ClaimEntry> {
        let claim = self.claims.claim(&addr)?;
        (claim.node == self.me && claim.provisional).then(|| claim.entry(addr))
    }

    fn ask(&mut self, claims: Vec<ClaimEntry>) {
        if claims.is_empty() {
            return;
        }
        let now = self.now();
        for state in self.split(self.blank(), Vec::new(), claims, Vec::new(), Vec::new()) {
            self.seq += 1;
            let question = Question {
                claims: state.claims,
                agreed: BTreeSet::new(),
                resend: now,
                pauses: Backoff::new(self.config.heartbeat, LONGEST),
            };
            self.votes.open.insert(self.seq, question);
        }
    }

    /// Whether this node knows no other claims to these addresses. It agrees to one for an address that does not exist here: nodes
    /// may have different Services.
    pub(super) fn agrees(&self, claims: &[ClaimEntry]) -> bool {
        let same = |c: &ClaimEntry| {
            let slot = self.claims.get(&c.addr);
            slot.is_none_or(|slot| slot.claim.as_ref() == Some(&Claim::from(c)))
        };
        self.start.is_none() && claims.iter().all(same)
    }

    /// A member holds the claims that this node asked about.
    pub(super) fn agreed(&mut self, by: &NodeName, seq: u64) {
        if let Some(question) = self.votes.open.get_mut(&seq) {
            question.agreed.insert(by.clone());
            self.urgent = true;
        }
    }

    /// Confirms the claims to which more than half of the known nodes have agreed, this one included.
    fn count(&mut self) {
        let known = self.members.known();
        let enough = |_: &u64, question: &mut Question| (question.agreed.len() + 1) * 2 > known;
        let agreed: Vec<Question> = self
            .votes
            .open
            .extract_if(.., enough)
            .map(|(_, q)| q)
            .collect();
        for entry in agreed.into_iter().flat_map(|question| question.claims) {
            let Some(slot) = self.claims.get(&entry.addr) else {
                continue;
            };
            if slot.claim.as_ref() != Some(&Claim::from(&entry)) {
                continue;
            }
            let claim = Claim {
                epoch: self.next_epoch(slot.highest),
                provisional: false,
                node: entry.node,
            };
            self.claims.set(entry.addr, Some(claim));
            self.outbox.statements.insert(entry.addr);
            self.urgent = true;
        }
    }
}
