//! How soon a member repeats itself. Pure.
//!
//! A member that does not answer may just be slow, and each repetition makes it slower. So the pauses grow with the wait.

use std::time::{Duration, Instant};

/// The pause before the first repetition, unless the timers are stretched.
const RESEND_INTERVAL: Duration = Duration::from_millis(100);
/// The most that it is stretched.
const MAX_SCALE: f64 = 10.0;

/// The timers of the agreement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timers(Duration);

impl Timers {
    /// Stretched by a factor, as the speaker's timers are. None is shortened.
    pub(super) fn scaled(factor: f64) -> Self {
        let factor = if factor > 1.0 {
            factor.min(MAX_SCALE)
        } else {
            1.0
        };
        Self(RESEND_INTERVAL.mul_f64(factor))
    }

    /// The shortest pause between two requests.
    pub(super) fn resend(self) -> Duration {
        self.0
    }

    /// How often every member reports its state when nothing changes.
    pub(super) fn digest(self) -> Duration {
        self.0 * 5
    }

    /// When to ask again, if nothing has come of it `since` then, and it was `last` asked then.
    pub(super) fn again(self, since: Instant, last: Instant) -> Instant {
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
            let again = Timers::scaled(factor).again(since, last);
            assert_eq!((again - last).as_millis(), pause, "{factor} {waited}");
        }
    }
}
