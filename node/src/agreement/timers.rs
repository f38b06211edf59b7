//! The retransmission timers of the agreement protocol. Pure.
//!
//! A member that does not answer may just be slow, and each retransmission adds to its load, so the interval grows with the wait.

use std::time::{Duration, Instant};

/// The delay before the first retransmission, before scaling.
const RESEND_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum factor by which the timers are scaled.
const MAX_SCALE: f64 = 10.0;

/// The retransmission timers of the Paxos agreement on IP assignments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timers(Duration);

impl Timers {
    /// Scales the timers by `factor`, like the speaker's timers. Factors below 1 have no effect.
    pub(super) fn scaled(factor: f64) -> Self {
        let factor = if factor > 1.0 {
            factor.min(MAX_SCALE)
        } else {
            1.0
        };
        Self(RESEND_INTERVAL.mul_f64(factor))
    }

    /// The minimum retransmission interval.
    pub(super) fn resend(self) -> Duration {
        self.0
    }

    /// How often every member reports its Paxos state when nothing changes.
    pub(super) fn digest(self) -> Duration {
        self.0 * 5
    }

    /// When to retransmit a request that has made no progress since `since`, and was last sent at `last`.
    pub(super) fn retransmit_at(self, since: Instant, last: Instant) -> Instant {
        let waited = last.saturating_duration_since(since);
        last.max(since) + (waited / 3).clamp(self.resend(), self.digest())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_does_not_answer_is_asked_ever_more_rarely() {
        let since = Instant::now();
        for (factor, waited, pause) in [
            (1.0, 0, 100),
            (1.0, 900, 300),
            (1.0, 60_000, 500),
            (5.0, 0, 500),
            (5.0, 60_000, 2_500),
            (0.5, 0, 100),
            (f64::NAN, 0, 100),
            (1e300, 0, 1_000),
        ] {
            let last = since + Duration::from_millis(waited);
            let again = Timers::scaled(factor).retransmit_at(since, last);
            assert_eq!((again - last).as_millis(), pause, "{factor} {waited}");
        }
    }
}
