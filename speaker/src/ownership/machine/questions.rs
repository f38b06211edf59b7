//! What others may ask the machine: who announces an address, who is a member, and what happened so far.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::{Leap, Machine};
use crate::ownership::claim::Claim;
use crate::ownership::member::MemberView;
use crate::ownership::message::NodeName;

/// What happened to this node since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Addresses that it took over because their announcer was gone or could not go on.
    pub failovers: u64,
    /// Addresses that it took over from an announcer that could have gone on.
    pub moves: u64,
    /// How often others took it for dead although it was running.
    pub false_deaths: u64,
}

impl Machine {
    /// Whether to answer an ARP request (or a neighbour solicitation) for `addr` that arrives now (rule 12).
    pub fn may_answer(&self, addr: &IpAddr, now: Duration) -> bool {
        self.on_time(now) && self.own.contains(addr)
    }

    /// The addresses that exist.
    #[cfg(test)]
    pub(crate) fn known_addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.claims.addresses()
    }

    /// Whether the loop ran recently and this node takes part. `false` from a pause until everything that arrived meanwhile was
    /// read; if the pause counts as a restart, until the resync is over.
    pub fn on_time(&self, now: Duration) -> bool {
        self.start.is_none()
            && !self.slow.reading
            && self
                .last_run
                .is_some_and(|last| now.saturating_sub(last) <= self.config.late)
    }

    /// Whether this node answers for an address, apart from pauses.
    pub fn announces(&self, addr: &IpAddr) -> bool {
        self.own.contains(addr)
    }

    /// The addresses this node answers for.
    #[cfg(test)]
    pub(super) fn announced(&self) -> impl Iterator<Item = &IpAddr> {
        self.own.iter()
    }

    /// Whether this member takes part in this node's decisions: it speaks, or it said goodbye a short time ago and its kernel may
    /// still answer for its addresses.
    pub fn hears_from(&self, node: &NodeName) -> bool {
        self.members.get(node).is_some_and(|m| {
            let left = m
                .held
                .is_some_and(|until| self.now() < until + self.config.hold);
            m.speaks() || left
        })
    }

    /// Whether this member is alive or held.
    pub(crate) fn is_live(&self, node: &NodeName) -> bool {
        self.members.get(node).is_some_and(|m| m.live())
    }

    /// How many nodes this one hears, itself and held ones included.
    pub(super) fn heard(&self) -> usize {
        let members = self.members.iter();
        members.filter(|(_, m)| m.speaks()).count()
    }

    /// Whether this node hears fewer than half of the known nodes, itself included.
    pub fn is_minority(&self) -> bool {
        self.heard() * 2 < self.members.known()
    }

    /// Whether this node gives an address up to a member that it does not hear. It does if no majority has confirmed that the address
    /// is its own, and none is on its side now.
    pub fn yields(&self, addr: &IpAddr) -> bool {
        let own = self.claims.claim(addr).filter(|c| c.node == self.me);
        !self.live_majority() && own.is_some_and(|c| c.provisional)
    }

    /// The best known claim to an address.
    pub fn owner(&self, addr: &IpAddr) -> Option<&Claim> {
        self.claims.claim(addr)
    }

    /// The same, but only if the claimant is known to answer. A claim remains after its claimant died or lost the right to
    /// announce, until another node can take the address.
    pub fn announcer(&self, addr: &IpAddr) -> Option<&Claim> {
        self.claims.claim(addr).filter(|claim| {
            if claim.node == self.me {
                self.own.contains(addr)
            } else {
                self.members.live(&claim.node) && self.eligible_for(&claim.node, addr)
            }
        })
    }

    /// The addresses for which the answer of [`Machine::announcer`] may have changed since the last call. This does not include
    /// that this node itself starts or stops, which [`Action::Announce`](super::Action::Announce) and
    /// [`Action::Withdraw`](super::Action::Withdraw) report.
    pub fn take_touched(&mut self) -> BTreeSet<IpAddr> {
        self.claims.take_touched()
    }

    /// All claims, by address.
    pub fn owners(&self) -> impl Iterator<Item = (&IpAddr, &Claim)> {
        self.claims.iter()
    }

    /// All known nodes, this one included, by name.
    pub fn members(&self) -> Vec<MemberView> {
        self.members
            .views(self.now().saturating_sub(self.config.silence))
    }

    /// Numbers from others that were refused recently because nobody could ever exceed them.
    pub fn leaps(&self) -> impl Iterator<Item = &Leap> {
        self.leaps.iter()
    }

    /// What happened to this node since its start.
    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Counts that this node takes an address over from the claimant from before.
    pub(super) fn count_takeover(&mut self, addr: &IpAddr, before: Option<&Claim>) {
        if let Some(before) = before.filter(|claim| claim.node != self.me) {
            let could = self.members.live(&before.node) && self.eligible_for(&before.node, addr);
            match could {
                true => self.tally.moves += 1,
                false => self.tally.failovers += 1,
            }
        }
    }

    /// This node's name.
    pub fn me(&self) -> &NodeName {
        &self.me
    }

    /// Whether this node knows the other nodes' claims (rule 11). An unsettled node announces nothing and places nothing.
    pub fn is_settled(&self) -> bool {
        self.start.is_none()
    }

    /// The settled live member with the lowest name. It places addresses and may serve as the elected member for other work.
    pub fn placer(&self) -> Option<&NodeName> {
        self.members.candidates().next().map(|(n, _)| n)
    }

    /// Whether this node hears more than half of the known nodes, itself and held ones included.
    pub fn live_majority(&self) -> bool {
        self.heard() * 2 > self.members.known()
    }
}
