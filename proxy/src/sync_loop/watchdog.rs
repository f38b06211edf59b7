//! Tells from another thread whether the loop is stuck. The time is an argument.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A loop that has nothing to do takes a turn after this time.
pub(super) const MAX_IDLE_TIME: Duration = Duration::from_secs(10);
/// A loop without a turn for this long is stuck. kube-proxy waits as long: two of its sync periods.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// A gap between two looks counts as this much at most. If the watcher was paused or starved, so was the loop.
const MAX_COUNTED_GAP: Duration = Duration::from_secs(2);

/// Watches the turns of the loop. They begin after the first pass, which may take any time.
#[derive(Debug, Default)]
pub struct Watchdog {
    turns: Arc<AtomicU64>,
    /// The number of turns at the last look, and when that was.
    seen: Option<(u64, Instant)>,
    stalled_for: Duration,
}

impl Watchdog {
    /// Watches this count of turns.
    pub fn new(turns: Arc<AtomicU64>) -> Self {
        Self {
            turns,
            ..Self::default()
        }
    }

    /// Looks whether the loop has taken a turn. Call it at least once a second.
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
                "one step of the proxy has lasted {STUCK_AFTER:?}, so changes of Services wait and /healthz fails: look at the \
                 kernel's log and the node's load, and restart the agent if this goes on"
            );
        } else if was_stuck && !self.is_stuck() {
            tracing::info!("the proxy applies changes again");
        }
    }

    /// Whether the loop was stuck at the last look.
    pub fn is_stuck(&self) -> bool {
        self.stalled_for >= STUCK_AFTER
    }
}
