//! Runs the readiness probes from a manifest directory, and marks failing endpoints as not ready. Internal to ferrolb.
//!
//! `readiness` tracks the results, and `request` probes a backend. Each probe runs in its own task, so a hung probe delays no other.

mod credentials;
mod readiness;
mod request;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::change::Batch;
use ferrolb_api::hash::fnv1a;
use ferrolb_api::view::Probe;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};

use crate::Source;
pub use credentials::Credentials;
pub use readiness::{PROBE_FAILED, without_results};
use readiness::{Readiness, Tally, Verdict};
pub(crate) use request::request_target;
pub use request::{Failure, ask, get};

/// How long startup waits for the first readiness probe results: slightly longer than the default probe timeout.
const MAX_START_DELAY: Duration = Duration::from_millis(1200);
/// The window in which readiness changes are merged into one batch.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Readiness probes are staggered in steps of this length, so that they share timer wakeups. A wakeup costs as much CPU as a probe.
const STEP: Duration = Duration::from_millis(500);

/// A `Source` wrapper that marks endpoints as not ready while they fail their readiness probes.
#[derive(Debug)]
pub struct Probed<S> {
    source: S,
    readiness: Readiness,
    tasks: JoinSet<()>,
    running: BTreeMap<Arc<Probe>, AbortHandle>,
    verdict_sender: mpsc::UnboundedSender<(Arc<Probe>, Verdict)>,
    verdicts: mpsc::UnboundedReceiver<(Arc<Probe>, Verdict)>,
    /// When the wrapped source delivered its initial objects. Probe schedules are aligned to this time.
    origin: Option<Instant>,
    /// The object changes that await probe results, and their delivery deadline.
    held: Option<(Batch, Instant)>,
    has_delivered: bool,
}

impl<S> Probed<S> {
    /// Wraps a source. Probes begin with its first batch.
    pub fn new(source: S) -> Self {
        let (verdict_sender, verdicts) = mpsc::unbounded_channel();
        Self {
            source,
            readiness: Readiness::default(),
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
            verdict_sender,
            verdicts,
            origin: None,
            held: None,
            has_delivered: false,
        }
    }

    fn apply_batch(&mut self, mut batch: Batch) {
        let (now, is_first) = (Instant::now(), self.origin.is_none());
        let origin = *self.origin.get_or_insert(now);
        for (probe, tally) in self.readiness.apply_batch(&mut batch, is_first) {
            if let Some(task) = self.running.remove(&probe) {
                task.abort();
            }
            if let Some(tally) = tally {
                let task = run(
                    Arc::clone(&probe),
                    tally,
                    origin,
                    self.verdict_sender.clone(),
                );
                self.running.insert(probe, self.tasks.spawn(task));
            }
        }
        while self.tasks.try_join_next().is_some() {}
        let due = if is_first { now + MAX_START_DELAY } else { now };
        self.held = Some((batch, due));
    }
}

impl<S: Source> Source for Probed<S> {
    /// Waits for the next batch, with probe results applied. Cancel-safe if the wrapped source is.
    async fn next(&mut self) -> Option<Batch> {
        loop {
            let is_known = !self.has_delivered && self.readiness.is_known();
            if let Some((batch, _)) = self
                .held
                .take_if(|(_, at)| is_known || *at <= Instant::now())
            {
                let batch = self.readiness.complete(batch);
                if !self.has_delivered || batch != Batch::default() {
                    self.has_delivered = true;
                    return Some(batch);
                }
            }
            let due = self.held.as_ref().map(|(_, at)| *at);
            tokio::select! {
                batch = self.source.next(), if due.is_none() => self.apply_batch(batch?),
                Some((probe, verdict)) = self.verdicts.recv() => {
                    self.readiness.set(&probe, verdict);
                    self.held.get_or_insert_with(|| (Batch::default(), Instant::now() + BATCH_DELAY));
                }
                () = ferrolb_api::wait::or_pending(due.map(sleep_until)) => {}
            }
        }
    }

    fn waits_for(&self) -> Vec<String> {
        self.source.waits_for()
    }
}

/// Runs one readiness probe periodically, and sends each readiness change to `verdict_sender`.
async fn run(
    probe: Arc<Probe>,
    mut tally: Tally,
    origin: Instant,
    verdict_sender: mpsc::UnboundedSender<(Arc<Probe>, Verdict)>,
) {
    if !tally.is_at_start() {
        tokio::time::sleep(probe.initial_delay).await;
    }
    let steps =
        |time: Duration| u32::try_from(time.as_millis() / STEP.as_millis()).unwrap_or(u32::MAX);
    let offset = fnv1a(probe.to_string().bytes()) as u32 % steps(probe.period).max(1);
    let second = origin + STEP * steps(origin.elapsed()) + STEP * (offset + 1);
    let mut turns = interval_at(second, probe.period);
    turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        // The request's large future is boxed, so that a task takes little memory between probes.
        let result = Box::pin(ask(&probe)).await;
        if let Some(verdict) = tally.count(&probe, result) {
            let _ = verdict_sender.send((Arc::clone(&probe), verdict));
        }
        turns.tick().await;
    }
}
