//! The Paxos proposer: the leader collects promises, continues from the newest table among them, and proposes one table at a time.
//!
//! ```text
//! Follower --prepare--> Preparing --a majority has promised--> Leading
//!     ^                     |                                     |
//!     +---------------------+---- another leader, or outbid ------+
//! ```

use ferrolb_controller::assignment::Assignments;

use crate::agreement::table::{Ballot, MAX_ROUND, MAX_TABLE_BYTES, Name, Saved, Table, Version};

#[derive(Debug)]
enum Role {
    Follower,
    /// Collecting promises. Once a majority has promised, the proposer fetches the newest assignment table among them.
    Preparing(Ballot),
    Leading(Term),
}

#[derive(Debug)]
struct Term {
    ballot: Ballot,
    /// The version of the assignment table from which the IP allocator started when this node became the Paxos leader.
    base: Version,
    /// The number of the last proposal under this Paxos ballot, 0 before the first.
    number: u64,
    /// An upper bound on the encoded size of the accepted assignment table, in bytes.
    size: usize,
    /// The allocator's latest result, queued until the current proposal is agreed.
    wanted: Option<Assignments>,
}

#[derive(Debug, thiserror::Error)]
#[error("the assignment table is too large to replicate")]
pub(super) struct TooLarge;

#[derive(Debug)]
pub(super) struct Proposer {
    boot: u64,
    role: Role,
}

impl Proposer {
    pub(super) fn new(boot: u64) -> Self {
        let role = Role::Follower;
        Self { boot, role }
    }

    /// The Paxos ballot for which promises are being collected.
    pub(super) fn preparing(&self) -> Option<&Ballot> {
        match &self.role {
            Role::Preparing(ballot) => Some(ballot),
            _ => None,
        }
    }

    /// The Paxos ballot under which assignment tables are proposed.
    pub(super) fn leading(&self) -> Option<&Ballot> {
        match &self.role {
            Role::Leading(term) => Some(&term.ballot),
            _ => None,
        }
    }

    /// The current Paxos ballot while preparing or leading. `None` for a follower.
    pub(super) fn ballot(&self) -> Option<&Ballot> {
        self.preparing().or(self.leading())
    }

    pub(super) fn step_down(&mut self) {
        self.role = Role::Follower;
    }

    /// Begins to collect promises for a Paxos ballot above the round `outbid`.
    pub(super) fn prepare(&mut self, me: &Name, outbid: u64) -> Option<&Ballot> {
        // Members reject Paxos rounds of `MAX_ROUND` or more. This check is defensive: a state file with such a round is refused at
        // startup.
        self.role = if outbid >= MAX_ROUND - 1 {
            Role::Follower
        } else {
            Role::Preparing(Ballot {
                round: outbid + 1,
                proposer: me.clone(),
                boot: self.boot,
            })
        };
        self.preparing()
    }

    /// Moves from preparing to leading, and returns the Paxos ballot. Returns `None` if the proposer was not preparing.
    pub(super) fn lead(&mut self, base: &Version, held: &Table) -> Option<Ballot> {
        let ballot = self.preparing()?.clone();
        self.role = Role::Leading(Term {
            ballot: ballot.clone(),
            base: base.clone(),
            number: 0,
            size: held.size(),
            wanted: None,
        });
        Some(ballot)
    }

    /// Queues the allocator's result for proposal. Returns false, and drops the result, unless `ballot` is current.
    pub(super) fn queue_proposal(&mut self, ballot: &Ballot, assignments: Assignments) -> bool {
        match &mut self.role {
            Role::Leading(term) if term.ballot == *ballot => {
                term.wanted = Some(assignments);
                true
            }
            _ => false,
        }
    }

    /// The next assignment table to propose, once the previous proposal is agreed.
    pub(super) fn propose(&mut self, saved: &Saved) -> Option<Result<Table, TooLarge>> {
        let Role::Leading(term) = &mut self.role else {
            return None;
        };
        if term.number > 0 && saved.agreed.version != saved.held.version {
            return None;
        }
        let assignments = term.wanted.take()?;
        // A new Paxos leader must propose the assignment table that it inherited, even unchanged, unless that table is known to be agreed:
        // some member may already have applied it.
        let settled = term.number > 0 || term.base == saved.agreed.version;
        if settled && saved.agreed.assignments == assignments {
            return None;
        }
        term.number += 1;
        let version = Version {
            ballot: term.ballot.clone(),
            number: term.number,
        };
        let table = Table {
            version,
            assignments,
        };
        let size = saved.held.size_with(term.size, &table.assignments);
        if size > MAX_TABLE_BYTES && table.encode().len() > MAX_TABLE_BYTES {
            return Some(Err(TooLarge));
        }
        term.size = size;
        Some(Ok(table))
    }
}
