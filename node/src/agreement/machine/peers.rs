//! Tracks the other members' liveness and reported statuses, and derives the leader and majorities from them.

use std::collections::BTreeMap;
use std::time::Instant;

use super::event::View;
use super::suspicion::{Suspicion, Suspicions};
use crate::agreement::message::Status;
use crate::agreement::table::{Ballot, Name, Version};
use crate::agreement::timers::Timers;

/// A new Paxos ballot must exceed the rounds that a majority promised. It also exceeds a minority's rounds that are at most this much
/// higher, which avoids a second ballot but keeps a malicious member from exhausting the round counter.
const MAX_OUTBID_ROUNDS: u64 = 1 << 16;

#[derive(Debug)]
pub(super) struct Peers {
    me: Name,
    view: View,
    /// The Paxos leader: the member elected to assign IPs or, if it is distrusted or cannot write to disk, the next eligible one by name.
    leader: Option<Name>,
    statuses: BTreeMap<Name, Status>,
    suspicions: Suspicions,
}

impl Peers {
    pub(super) fn new(me: Name) -> Self {
        Self {
            me,
            view: View::default(),
            leader: None,
            statuses: BTreeMap::new(),
            suspicions: Suspicions::default(),
        }
    }

    pub(super) fn me(&self) -> &Name {
        &self.me
    }

    /// Replaces the membership view. Returns whether it changed.
    pub(super) fn set_view(&mut self, view: View) -> bool {
        let changed = self.view != view;
        self.view = view;
        self.statuses
            .retain(|name, _| self.view.live.contains(name));
        changed
    }

    /// The live members other than this one.
    pub(super) fn others(&self) -> impl Iterator<Item = &Name> {
        self.view.live.iter().filter(|name| **name != self.me)
    }

    /// Whether `name` is a live member other than this one.
    pub(super) fn contains(&self, name: &Name) -> bool {
        *name != self.me && self.view.live.contains(name)
    }

    /// The other live members that are believed able to promise Paxos ballots and accept assignment tables.
    fn trusted_others(&self) -> impl Iterator<Item = &Name> {
        self.others()
            .filter(|name| !self.suspicions.is_distrusted(name))
    }

    /// The members that recently reported that they cannot write to disk.
    pub(super) fn yielding(&self) -> impl Iterator<Item = &Name> {
        self.suspicions.of(Suspicion::CannotWrite)
    }

    /// Whether `count` is more than half of the known nodes.
    pub(super) fn is_majority(&self, count: usize) -> bool {
        2 * count > self.view.known.max(1)
    }

    /// Whether a majority can write to disk. `yields` means that this member cannot.
    pub(super) fn can_store(&self, yields: bool) -> bool {
        let writes = |name: &&Name| !self.suspicions.has(Suspicion::CannotWrite, name);
        self.is_majority(usize::from(!yields) + self.others().filter(writes).count())
    }

    pub(super) fn leads(&self, name: &Name) -> bool {
        self.leader.as_ref() == Some(name)
    }

    /// The Paxos leader's name. `None` if there is no leader, or if this member is the leader.
    pub(super) fn other_leader(&self) -> Option<&Name> {
        self.leader.as_ref().filter(|leader| **leader != self.me)
    }

    /// Chooses the Paxos leader, and returns whether it changed. The member elected to assign IPs leads, unless it is unfit and another
    /// member is fit. `yields`: this member is unfit, because it cannot write to disk.
    pub(super) fn elect(&mut self, yields: bool) -> bool {
        let can_lead = |name: &Name| {
            if *name == self.me {
                !yields
            } else {
                !self.suspicions.is_distrusted(name)
            }
        };
        let leader = self.view.placer.as_ref().map(|placer| {
            if can_lead(placer) {
                return placer.clone();
            }
            let all = self.view.live.iter().chain([&self.me]);
            let next = all.filter(|name| *name > placer && can_lead(name)).min();
            next.unwrap_or(placer).clone()
        });
        let has_changed = self.leader != leader;
        self.leader = leader;
        has_changed
    }

    /// Records whether the member `from` reports that it cannot write to disk (`yields`). Also clears any distrust that the member earned
    /// by sending an implausibly high Paxos round, because its latest message was valid.
    pub(super) fn set_yields(&mut self, from: &Name, yields: bool, now: Instant) {
        self.suspicions.clear(Suspicion::RoundTooHigh, from);
        if yields {
            self.suspicions.raise(Suspicion::CannotWrite, from, now)
        } else {
            self.suspicions.clear(Suspicion::CannotWrite, from)
        }
    }

    /// Stores a member's Paxos status. Returns true if the status changed.
    pub(super) fn record(&mut self, from: &Name, status: Status) -> bool {
        self.statuses.insert(from.clone(), status.clone()) != Some(status)
    }

    /// Discards the status of a member that sent an implausibly high Paxos round, and bars it from leading.
    pub(super) fn round_too_high(&mut self, from: &Name, now: Instant) {
        self.suspicions.raise(Suspicion::RoundTooHigh, from, now);
        self.statuses.remove(from);
    }

    /// Records that a member failed to deliver an assignment table, so that it is not used as a source for a while.
    pub(super) fn undelivered(&mut self, from: &Name, now: Instant) {
        self.suspicions.raise(Suspicion::Undelivered, from, now);
    }

    pub(super) fn expire(&mut self, timers: Timers, now: Instant) {
        let live = &self.view.live;
        self.suspicions
            .expire(timers, now, |name| live.contains(name));
    }

    /// The statuses of the members from which an assignment table may be fetched.
    fn sources(&self) -> impl Iterator<Item = (&Name, &Status)> {
        let all = self.statuses.iter();
        all.filter(|(name, _)| !self.suspicions.has(Suspicion::Undelivered, name))
    }

    /// Whether a member claims to have this assignment table version.
    pub(super) fn claims(&self, name: &Name, version: &Version) -> bool {
        let status = self.statuses.get(name);
        status.is_some_and(|s| s.held == *version || s.agreed == *version)
    }

    /// A member that has accepted the assignment table `version` and can be asked for it.
    pub(super) fn holder(&self, version: &Version) -> Option<&Name> {
        let (name, _) = self.sources().find(|(_, s)| s.held == *version)?;
        Some(name)
    }

    /// Whether a majority has accepted the assignment table `version`, assuming that this member has.
    pub(super) fn majority_holds(&self, version: &Version) -> bool {
        let holders = self.statuses.values().filter(|s| s.held == *version);
        self.is_majority(1 + holders.count())
    }

    /// Whether some member knows this assignment table version to be agreed.
    pub(super) fn is_agreed(&self, version: &Version) -> bool {
        self.statuses.values().any(|s| s.agreed == *version)
    }

    /// The Paxos leader's name and the assignment table version that it proposes. `None` if this member is the leader.
    pub(super) fn offer(&self) -> Option<(&Name, &Version)> {
        let leader = self.other_leader()?;
        Some((leader, &self.statuses.get(leader)?.held))
    }

    /// A member that has an agreed assignment table newer than `version`, and that table's version. Prefers the Paxos leader, then the
    /// member with the newest table.
    pub(super) fn agreed_after(&self, version: &Version) -> Option<(&Name, &Version)> {
        let newer = self.sources().filter(|(_, s)| s.agreed > *version);
        let (name, status) = newer.max_by_key(|(name, s)| (self.leads(name), &s.agreed))?;
        Some((name, &status.agreed))
    }

    /// The newest assignment table version among the members that promised `ballot`, once they are a majority. Counts this member, which
    /// holds `own`.
    pub(super) fn newest_promised<'a>(
        &'a self,
        ballot: &Ballot,
        own: &'a Version,
    ) -> Option<&'a Version> {
        let promised = self.sources().filter(|(_, s)| s.promised == *ballot);
        let held: Vec<&Version> = promised.map(|(_, s)| &s.held).chain([own]).collect();
        let is_enough = self.is_majority(held.len());
        held.into_iter().max().filter(|_| is_enough)
    }

    /// Whether so many members have promised a higher Paxos ballot that `ballot` can no longer win a majority.
    pub(super) fn is_outbid(&self, ballot: &Ballot) -> bool {
        let above = |name: &Name| {
            self.statuses
                .get(name)
                .is_some_and(|s| s.promised > *ballot)
        };
        let left = self.trusted_others().filter(|name| !above(name)).count();
        self.others().any(above) && !self.is_majority(1 + left)
    }

    /// The Paxos round that a new ballot must exceed to win a majority, given that this member promised round `own`. Raised to cover the
    /// remaining members' promises if those are at most `MAX_OUTBID_ROUNDS` higher.
    pub(super) fn round_to_outbid(&self, own: u64) -> u64 {
        let promised = |name: &Name| self.statuses.get(name).map_or(0, |s| s.promised.round);
        let mut rounds: Vec<u64> = self.trusted_others().map(promised).collect();
        rounds.sort_unstable();
        let enough = self.view.known / 2;
        let needed = enough.checked_sub(1).and_then(|last| rounds.get(last));
        let must = own.max(*needed.unwrap_or(&0));
        let near = rounds
            .into_iter()
            .filter(|r| *r <= must + MAX_OUTBID_ROUNDS);
        near.max().unwrap_or(0).max(must)
    }
}
