//! Detects a stuck sync loop from another thread. The time is an argument.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// An idle sync loop iterates at least this often.
pub(super) const MAX_IDLE_TIME: Duration = Duration::from_secs(10);
/// The sync loop counts as stuck after this long without an iteration. kube-proxy uses the same limit: two sync periods.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The maximum stall time counted between two polls. If the watchdog was paused or starved, so was the sync loop.
const MAX_COUNTED_GAP: Duration = Duration::from_secs(2);

/// Watches the sync loop's iteration counter. Counting starts after the initial sync, which has no time limit.
#[derive(Debug, Default)]
pub struct Watchdog {
    turns: Arc<AtomicU64>,
    /// The iteration count and the time at the last poll.
    seen: Option<(u64, Instant)>,
    stalled_for: Duration,
}

impl Watchdog {
    /// Creates a watchdog for the iteration counter `turns`.
    pub fn new(turns: Arc<AtomicU64>) -> Self {
        Self {
            turns,
            ..Self::default()
        }
    }

    /// Polls the sync loop's progress. Call this at least once a second.
    pub fn look(&mut self, now: Instant) {
        let (turns, was_stuck) = (self.turns.load(Ordering::Relaxed), self.is_stuck());
        self.stalled_for = match self.seen {
            Some((seen, at)) if turns > 0 && turns == seen => {
                self.stalled_for + now.saturating_duration_since(at).min(MAX_COUNTED_GAP)
            }
            _ => Duration::ZERO,
        };
        self.seen = Some((turns, now));
        if self.is_stuck() && !was_stuck {
            tracing::warn!(
                "one step of the proxy has lasted {STUCK_AFTER:?}, so Service changes are delayed and /healthz fails: check the kernel \
                 log and the node's load, and restart the agent if this persists"
            );
        } else if was_stuck && !self.is_stuck() {
            tracing::info!("the proxy applies changes again");
        }
    }

    /// Whether the sync loop was stuck at the last poll.
    pub fn is_stuck(&self) -> bool {
        self.stalled_for >= STUCK_AFTER
    }
}
