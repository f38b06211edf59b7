//! What a member has promised, holds and knows to be agreed, and how much of that is on its disk. In Paxos, this is the acceptor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::disk::Disk;
use crate::agreement::message::Status;
use crate::agreement::round_limit::RoundLimit;
use crate::agreement::table::{Ballot, Saved, Table, Version};

/// The pause before a failed write is retried.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Acceptor {
    saved: Saved,
    /// What is on disk: only this is reported to others about promises and tables.
    durable: Status,
    /// What is being written, and since when.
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

    /// The state in memory, which may be ahead of the disk.
    pub(super) fn state(&self) -> &Saved {
        &self.saved
    }

    /// The state on disk.
    pub(super) fn durable(&self) -> &Status {
        &self.durable
    }

    /// What this member reports to others.
    pub(super) fn status(&self) -> Status {
        Status {
            agreed: self.saved.agreed.version.clone(),
            yields: self.yields(),
            ..self.durable.clone()
        }
    }

    /// Whether another member should lead, because this one cannot write.
    pub(super) fn yields(&self) -> bool {
        self.disk.yields()
    }

    /// Whether an honest member can have reached this round.
    pub(super) fn believes(&self, round: u64, now: Instant) -> bool {
        self.round_limit
            .permits(self.saved.promised.round, round, now)
    }

    /// Promises a ballot, unless a higher one has been promised.
    pub(super) fn promise(&mut self, ballot: &Ballot, now: Instant) {
        if *ballot > self.saved.promised {
            self.round_limit
                .spend(self.saved.promised.round, ballot.round, now);
            self.saved.promised = ballot.clone();
        }
    }

    /// Promises a new ballot of this member. Only the round that it outbids counts as a jump.
    pub(super) fn promise_own(&mut self, ballot: &Ballot, now: Instant) {
        let outbid = ballot.round.saturating_sub(1);
        self.round_limit
            .spend(self.saved.promised.round, outbid, now);
        self.saved.promised = ballot.clone();
    }

    /// Whether a table of this version may take the place of the one that is held.
    pub(super) fn may_accept(&self, offer: &Version) -> bool {
        offer.ballot >= self.saved.promised && *offer > self.saved.held.version
    }

    /// Holds a table. A member that holds a table has promised its ballot.
    pub(super) fn accept(&mut self, table: Arc<Table>, now: Instant) {
        self.promise(&table.version.ballot, now);
        self.saved.held = table;
    }

    /// Puts a table into force.
    pub(super) fn agree(&mut self, table: Arc<Table>) {
        self.saved.agreed = table;
    }

    /// Begins a write, if one is due. Returns what to write.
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

    /// The write has succeeded. Returns whether there was one.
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

    /// Advances the time. Returns true once, when a write counts as stalled.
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
