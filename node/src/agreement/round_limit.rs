//! Limits how far a single member's message may raise the promised round of this one.
//!
//! The leader must use a round above those that a majority promised. If members believed every round that they hear, one false
//! message with a round near the maximum would leave no room for a higher one. Because promises are on disk, this would be
//! permanent.
//! # The bound
//!
//! A round rises by one each time that a member asks for promises: at most once per tick (ten times a second) and once per change
//! of its view. [`MAX_ROUND_JUMP`], 2^36, is more than 200 rounds per second for ten years, so a member that was away for years still
//! believes rounds that rose honestly. Every jump that a member accepts is subtracted from its allowance, which grows back by
//! 2^20 a second, far faster than rounds can rise honestly. So a lying elected member that never stops needs more than 100,000
//! years to reach [`MAX_ROUND`].
//!
//! A member without state (a new one, or one whose disk was replaced) has no round to compare with, and its cluster may have
//! accepted false rounds before. So it believes rounds up to 2^48. If such a round was a lie, the other members do not follow
//! this one, and report it.

use std::time::Instant;

use super::table::MAX_ROUND;

/// The largest increase of the promised Paxos round that a member accepts.
pub const MAX_ROUND_JUMP: u64 = 1 << 36;
/// The highest Paxos round that a member without saved state accepts.
const MAX_FIRST_ROUND: u64 = 1 << 48;
/// How much the permitted Paxos round increase grows back per second, up to [`MAX_ROUND_JUMP`].
const REFILL_PER_SECOND: u64 = 1 << 20;

/// A token bucket that limits increases of the promised Paxos round.
#[derive(Debug)]
pub(super) struct RoundLimit {
    left: u64,
    at: Option<Instant>,
}

impl Default for RoundLimit {
    fn default() -> Self {
        Self {
            left: MAX_ROUND_JUMP,
            at: None,
        }
    }
}

impl RoundLimit {
    /// Whether another member's Paxos `round` is within the permitted increase over the round that this member has `promised`.
    pub(super) fn permits(&self, promised: u64, round: u64, now: Instant) -> bool {
        let left = match promised {
            0 => MAX_FIRST_ROUND,
            _ => self.budget_at(now),
        };
        round < MAX_ROUND && round.saturating_sub(promised) <= left
    }

    /// Subtracts the jump from one promised Paxos round to another from the token bucket. The very first round is free.
    pub(super) fn spend(&mut self, promised: u64, round: u64, now: Instant) {
        if promised > 0 && round > promised {
            self.left = self.budget_at(now).saturating_sub(round - promised);
            self.at = Some(now);
        }
    }

    fn budget_at(&self, now: Instant) -> u64 {
        let Some(at) = self.at else {
            return self.left;
        };
        let millis = u64::try_from(now.saturating_duration_since(at).as_millis());
        let grown = millis
            .unwrap_or(u64::MAX)
            .saturating_mul(REFILL_PER_SECOND / 1000);
        self.left.saturating_add(grown).min(MAX_ROUND_JUMP)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_jump_that_years_of_honest_rounds_may_cause_is_believed_and_a_greater_one_is_not() {
        let now = Instant::now();
        let round_limit = RoundLimit::default();
        assert!(round_limit.permits(7, 7 + MAX_ROUND_JUMP, now));
        assert!(!round_limit.permits(7, 8 + MAX_ROUND_JUMP, now));
        assert!(round_limit.permits(7, 3, now), "an older round is no jump");
    }

    #[test]
    fn a_member_without_state_believes_the_round_of_an_old_cluster() {
        let now = Instant::now();
        let mut round_limit = RoundLimit::default();
        assert!(round_limit.permits(0, 100 * MAX_ROUND_JUMP, now));
        assert!(!round_limit.permits(0, MAX_ROUND, now));
        round_limit.spend(0, 100 * MAX_ROUND_JUMP, now);
        assert!(round_limit.permits(100 * MAX_ROUND_JUMP, 101 * MAX_ROUND_JUMP, now));
        assert!(!round_limit.permits(100 * MAX_ROUND_JUMP, 102 * MAX_ROUND_JUMP, now));
    }

    #[test]
    fn many_jumps_in_a_row_are_one_jump_and_the_allowance_grows_back() {
        let mut now = Instant::now();
        let mut round_limit = RoundLimit::default();
        round_limit.spend(1, 1 + MAX_ROUND_JUMP, now);
        assert!(!round_limit.permits(9, 10, now));
        now += Duration::from_secs(1);
        assert!(round_limit.permits(9, 1_000_000, now));
        assert!(!round_limit.permits(9, 2_000_000, now));
        now += Duration::from_secs(MAX_ROUND_JUMP / REFILL_PER_SECOND * 2);
        assert!(round_limit.permits(9, 9 + MAX_ROUND_JUMP, now));
        assert!(!round_limit.permits(9, 10 + MAX_ROUND_JUMP, now));
    }

    #[test]
    fn the_last_rounds_are_for_nobody() {
        let now = Instant::now();
        let round_limit = RoundLimit::default();
        assert!(round_limit.permits(MAX_ROUND - 2, MAX_ROUND - 1, now));
        assert!(!round_limit.permits(MAX_ROUND - 2, MAX_ROUND, now));
    }
}
