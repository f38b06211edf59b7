//! Whether this member's disk accepts writes. A member that cannot write can neither promise a Paxos ballot nor accept an assignment table,
//! so it must not lead.

use std::time::{Duration, Instant};

/// A disk write that takes longer than this counts as failed until it ends.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the first successful write a disk is trusted again: a nearly full disk accepts some writes and refuses others.
const RECOVERY_PERIOD: Duration = Duration::from_secs(3);

/// The health of the state directory's disk, judged by recent writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Disk {
    #[default]
    Works,
    Fails,
    /// Writes have succeeded again since the given time, but the disk is not trusted yet.
    Recovers(Instant),
}

impl Disk {
    /// Whether the disk is unhealthy, so that another member should lead.
    pub(super) fn yields(self) -> bool {
        self != Self::Works
    }

    pub(super) fn wrote(&mut self, now: Instant) {
        if *self == Self::Fails {
            *self = Self::Recovers(now);
        }
    }

    pub(super) fn failed(&mut self) {
        *self = Self::Fails;
    }

    /// Updates the disk's health. Returns true once, when the write that started at `began` times out.
    pub(super) fn tick(&mut self, began: Option<Instant>, now: Instant) -> bool {
        let since = |t: Instant| now.saturating_duration_since(t);
        if let Self::Recovers(at) = *self
            && since(at) >= RECOVERY_PERIOD
        {
            *self = Self::Works;
        }
        let stalls = *self != Self::Fails && began.is_some_and(|t| since(t) >= WRITE_TIMEOUT);
        if stalls {
            *self = Self::Fails;
        }
        stalls
    }
}
