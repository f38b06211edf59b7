//! A node whose loop was late must not answer for a VIP that another node took meanwhile. See rule 12 in docs/design/protocol.md.
//!
//! The node has two sources of information:
//!
//! - *Its granted time.* Others may take its addresses only after it was silent for `declare` times its multiplier. While a stall is
//!   shorter than `late` times the multiplier that they all know (`local_health`), nobody can have taken anything.
//! - *Its messages.* A node that is declared dead receives a notice of it, and another one with every probe. So the node reads
//!   its receive queue before it answers or decides anything.
//!
//! If both sources show that no VIP was taken, the node continues at once. So does a node that knows no others, however long it slept.
//! Otherwise the pause counts as a restart (`join`).

use std::time::Duration;

use crate::ownership::timers::Timers;

/// Tracks when the loop last ran, and whether its queued messages are stale.
#[derive(Clone, Debug, Default)]
pub(super) struct Pause {
    last_run: Option<Duration>,
    /// The process was briefly paused, and has not emptied its receive queue since.
    reading: bool,
    /// A process pause forced a protocol restart, so messages read before the next tick may be outdated.
    stale: bool,
    /// Until this time after a process pause, a message that declares this node dead may still be queued in the local kernel.
    notice_until: Duration,
}

impl Pause {
    /// Records a run of the loop and returns the time since the previous run.
    pub(super) fn ran(&mut self, now: Duration) -> Duration {
        now.saturating_sub(self.last_run.replace(now).unwrap_or(now))
    }

    /// Resumes after a pause that was too short for any VIP to fail over.
    pub(super) fn resume(&mut self, timers: &Timers, now: Duration) {
        self.reading = true;
        self.notice_until = now + timers.late;
    }

    pub(super) fn restart(&mut self) {
        self.reading = false;
        self.stale = true;
    }

    pub(super) fn queue_is_read(&mut self) {
        self.reading = false;
        self.stale = false;
    }

    pub(super) fn is_reading(&self) -> bool {
        self.reading
    }

    pub(super) fn is_queue_stale(&self) -> bool {
        self.stale
    }

    /// Whether this process was paused so recently that a message declaring this node dead may be due to the pause.
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        self.reading || now < self.notice_until
    }

    pub(super) fn is_on_time(&self, timers: &Timers, now: Duration) -> bool {
        let is_recent = |last| now.saturating_sub(last) <= timers.late;
        !self.reading && self.last_run.is_some_and(is_recent)
    }
}
