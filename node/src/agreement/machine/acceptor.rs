//! The Paxos acceptor: a member's promised ballot, its accepted and agreed assignment tables, and how much of that state is on disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::disk::Disk;
use crate::agreement::message::Status;
use crate::agreement::round_limit::RoundLimit;
use crate::agreement::table::{Ballot, Saved, Table, Version};

/// The delay before retrying a failed disk write.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Acceptor {
    saved: Saved,
    /// The state on disk. Promises and accepted assignment tables are reported to other members only once they are durable.
    durable: Status,
    /// The state being written to disk, and when the write began.
    writing: Option<(Status, Instant)>,
    write_after: Option<Instant>,
    disk: Disk,
    round_limit: RoundLimit,
}

impl Acceptor {
    pub(super) fn new(saved: Saved) -> Self {
        Self {
            durable: status_of(&saved),
            saved,
            writing: None,
            write_after: None,
            disk: Disk::default(),
            round_limit: RoundLimit::default(),
        }
    }

    /// The Paxos acceptor state in memory, which may be ahead of the disk.
    pub(super) fn state(&self) -> &Saved {
        &self.saved
    }

    /// The Paxos acceptor state on disk.
    pub(super) fn durable(&self) -> &Status {
        &self.durable
    }

    /// The Paxos status that this member sends to the other members.
    pub(super) fn status(&self) -> Status {
        Status {
            agreed: self.saved.agreed.version.clone(),
            yields: self.yields(),
            ..self.durable.clone()
        }
    }

    /// Whether another member should lead, because this one cannot write to disk.
    pub(super) fn yields(&self) -> bool {
        self.disk.yields()
    }

    /// Whether a received Paxos round is low enough to be genuine. A forged, huge round could exhaust the round counter.
    pub(super) fn is_plausible_round(&self, round: u64, now: Instant) -> bool {
        self.round_limit
            .permits(self.saved.promised.round, round, now)
    }

    /// Promises a Paxos ballot, unless a higher one has been promised.
    pub(super) fn promise(&mut self, ballot: &Ballot, now: Instant) {
        if *ballot > self.saved.promised {
            self.round_limit
                .spend(self.saved.promised.round, ballot.round, now);
            self.saved.promised = ballot.clone();
        }
    }

    /// Promises a Paxos ballot that this member created, one round above the round that it outbids. Only the jump to the outbid round
    /// counts against the rate limit on round increases.
    pub(super) fn promise_own(&mut self, ballot: &Ballot, now: Instant) {
        let outbid = ballot.round.saturating_sub(1);
        self.round_limit
            .spend(self.saved.promised.round, outbid, now);
        self.saved.promised = ballot.clone();
    }

    /// Whether the assignment table version `offer` may replace the accepted table.
    pub(super) fn may_accept(&self, offer: &Version) -> bool {
        offer.ballot >= self.saved.promised && *offer > self.saved.held.version
    }

    /// Accepts an assignment table, which implies promising its Paxos ballot.
    pub(super) fn accept(&mut self, table: Arc<Table>, now: Instant) {
        self.promise(&table.version.ballot, now);
        self.saved.held = table;
    }

    /// Records `table` as agreed, which puts it into effect.
    pub(super) fn agree(&mut self, table: Arc<Table>) {
        self.saved.agreed = table;
    }

    /// Starts a disk write if one is due, and returns the state to persist.
    pub(super) fn write(&mut self, now: Instant) -> Option<Arc<Saved>> {
        let status = status_of(&self.saved);
        if self.writing.is_some()
            || status == self.durable
            || self.write_after.is_some_and(|t| now < t)
        {
            return None;
        }
        self.write_after = None;
        self.writing = Some((status, now));
        Some(Arc::new(self.saved.clone()))
    }

    /// Records that the disk write succeeded. Returns false if none was in progress.
    pub(super) fn persisted(&mut self, now: Instant) -> bool {
        let Some((written, _)) = self.writing.take() else {
            return false;
        };
        self.durable = written;
        self.disk.wrote(now);
        true
    }

    pub(super) fn persist_failed(&mut self, now: Instant) {
        self.writing = None;
        self.write_after = Some(now + WRITE_RETRY_INTERVAL);
        self.disk.failed();
    }

    /// Updates the disk's health. Returns true once, when a write times out.
    pub(super) fn tick(&mut self, now: Instant) -> bool {
        self.disk
            .tick(self.writing.as_ref().map(|(_, began)| *began), now)
    }
}

fn status_of(saved: &Saved) -> Status {
    Status {
        promised: saved.promised.clone(),
        held: saved.held.version.clone(),
        agreed: saved.agreed.version.clone(),
        yields: false,
    }
}
