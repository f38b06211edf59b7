//! Tracks the members that are temporarily distrusted as leader or as a source of assignment tables.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::agreement::table::Name;
use crate::agreement::timers::Timers;

/// How long a member stays distrusted as Paxos leader or table source after its last fault, in periods of the Paxos status message.
const TTL_DIGESTS: u32 = 20;

/// A reason to distrust a member as Paxos leader or as a source of assignment tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspicion {
    /// The member reports that it cannot write to disk, so it must not lead.
    CannotWrite,
    /// The member sent an implausibly high Paxos round, so it must not lead.
    RoundTooHigh,
    /// The member failed to deliver an assignment table that it advertised, so no table is fetched from that member for a while.
    Undelivered,
}

/// The distrusted members, each with the cause and when it was last seen.
#[derive(Debug, Default)]
pub(super) struct Suspicions(BTreeMap<(Suspicion, Name), Instant>);

impl Suspicions {
    pub(super) fn raise(&mut self, suspicion: Suspicion, of: &Name, now: Instant) {
        self.0.insert((suspicion, of.clone()), now);
    }

    pub(super) fn clear(&mut self, suspicion: Suspicion, of: &Name) {
        self.0.remove(&(suspicion, of.clone()));
    }

    pub(super) fn has(&self, suspicion: Suspicion, of: &Name) -> bool {
        self.0.contains_key(&(suspicion, of.clone()))
    }

    /// Whether the member `name` must not lead.
    pub(super) fn is_distrusted(&self, name: &Name) -> bool {
        self.has(Suspicion::CannotWrite, name) || self.has(Suspicion::RoundTooHigh, name)
    }

    /// The members that are distrusted for the reason `suspicion`.
    pub(super) fn of(&self, suspicion: Suspicion) -> impl Iterator<Item = &Name> {
        let with = self.0.keys().filter(move |(d, _)| *d == suspicion);
        with.map(|(_, name)| name)
    }

    /// Stops distrusting each member whose last fault has expired, or that is no longer `live`.
    pub(super) fn expire(&mut self, timers: Timers, now: Instant, live: impl Fn(&Name) -> bool) {
        let lasts = timers.digest() * TTL_DIGESTS;
        self.0
            .retain(|(_, name), at| live(name) && now.saturating_duration_since(*at) < lasts);
    }
}
