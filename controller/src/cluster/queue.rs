//! Schedules Service status writes: at most one at a time per Service, a limited number in total, and retries after failures. Pure: clock
//! and randomness are arguments.
//!
//! | event | action |
//! |---|---|
//! | a Service needs a write | write at once, or as soon as its previous write has ended |
//! | the write fails | retry after 1 s, 2 s, ... 60 s; other Services are not delayed |
//! | the Service has changed since the decision | write again as soon as the watch shows its new version |
//! | that happens five times in a row | write to any version: a tenant must not keep an address by changing its Service all the time |
//! | what was written is not seen yet | do nothing for a minute: the watch lags |
//! | what was written and seen is undone by something else | write again after 1 s, 2 s, ... 60 s: two writers that disagree must not race |
//! | the same, and it now shows the address of another Service | write again within a quarter of a second |
//! | it needs a different write than before | write at once |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::refusal::Refusal;
use ferrolb_api::{Backoff, ObjectKey};
use tracing::{debug, info, warn};

use super::diff::Write;

/// The maximum number of concurrent Service status writes.
pub(super) const MAX_CONCURRENT_WRITES: usize = 8;
/// The backoff between attempts to write a Service's status.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// A status write is repeated if the Service watch does not confirm it within this time.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum retry delay while a Service's status has another Service's VIP.
const URGENT_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The controller counts how often another client reverts a Service's status. The count resets after this long without a revert.
const UNDONE_RESET_AFTER: Duration = Duration::from_secs(600);
/// The number of failed status writes at which a conflict is logged as a warning. Occasional conflicts are normal.
const MAX_UNREPORTED_CONFLICTS: u32 = 3;
/// After this many consecutive conflicts, a write omits the `resourceVersion` precondition.
const MAX_CONFLICTS: u32 = 5;
/// The number of reverted status writes that triggers a warning. Fewer may be accidental.
const UNDONE_WARNING_THRESHOLD: u32 = 3;

#[derive(Debug, Default)]
struct Entry {
    want: Option<Arc<Write>>,
    in_flight: Option<Arc<Write>>,
    /// The last successful status write, and whether the watch has confirmed it.
    written: Option<(Arc<Write>, bool)>,
    /// Whether the last status write failed with a `resourceVersion` conflict.
    outdated: bool,
    /// The number of consecutive `resourceVersion` conflicts.
    conflicts: u32,
    due: Option<Instant>,
    failures: u32,
    undone: Option<(u32, Instant)>,
    gone: bool,
}

/// The pending and in-flight status writes, by Service.
#[derive(Debug, Default)]
pub(super) struct Queue {
    entries: BTreeMap<ObjectKey, Entry>,
    due: BTreeSet<(Instant, ObjectKey)>,
    in_flight: usize,
    /// The current status write errors, each with the Services that it affects.
    faults: Vec<(Refusal, BTreeSet<ObjectKey>)>,
}

impl Queue {
    /// Schedules the write that a Service now needs. `None` means that its status is up to date.
    pub(super) fn want(&mut self, key: &ObjectKey, want: Option<Write>, now: Instant) {
        let Some(write) = want else {
            return self.settled(key);
        };
        let entry = self.entries.entry(key.clone()).or_default();
        entry.gone = false;
        let known = entry.want.as_ref().is_some_and(|w| w.same(&write));
        let decided = entry.in_flight.is_some() || known && entry.due.is_some();
        let is_newer = entry
            .want
            .as_ref()
            .is_some_and(|w| w.version != write.version);
        let again = entry.written.as_ref().filter(|(w, _)| w.same(&write));
        let seen = again.map(|(_, seen)| *seen);
        entry.want = Some(Arc::new(write));
        if is_newer && std::mem::take(&mut entry.outdated) {
            return self.at(key, Some(now));
        }
        if decided {
            return;
        }
        entry.failures = 0;
        let at = match seen {
            None => now,
            Some(false) => now + CONFIRMATION_TIMEOUT,
            Some(true) => {
                let times = match entry.undone {
                    Some((times, last))
                        if now.saturating_duration_since(last) < UNDONE_RESET_AFTER =>
                    {
                        times + 1
                    }
                    _ => 1,
                };
                entry.undone = Some((times, now));
                if times == UNDONE_WARNING_THRESHOLD {
                    warn!(service = %key, "another controller keeps changing the Service's load-balancer status: run only one controller for each load balancer class");
                }
                now + RETRY_BACKOFF.after(times, 0)
            }
        };
        self.at(key, Some(at));
    }

    /// Brings forward the write for a Service whose status has another Service's VIP.
    pub(super) fn expedite(&mut self, key: &ObjectKey, now: Instant) {
        let due = self.entries.get(key).and_then(|entry| entry.due);
        self.at(key, due.map(|due| due.min(now + URGENT_RETRY_DELAY)));
    }

    /// Cancels the pending write of a Service whose status is up to date.
    fn settled(&mut self, key: &ObjectKey) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        entry.want = None;
        entry.outdated = false;
        entry.failures = 0;
        if let Some((_, seen)) = &mut entry.written {
            *seen = true;
        }
        self.at(key, None);
        self.recovered(key);
    }

    /// Removes a deleted Service from the queue.
    pub(super) fn forget(&mut self, key: &ObjectKey) {
        self.settled(key);
        if let Some(entry) = self.entries.get_mut(key) {
            entry.gone = true;
            if entry.in_flight.is_none() {
                self.entries.remove(key);
            }
        }
    }

    /// Marks the next due status write as in flight, and returns it.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Write> {
        while self.in_flight < MAX_CONCURRENT_WRITES {
            let (_, key) = self.due.first().filter(|(at, _)| *at <= now).cloned()?;
            self.at(&key, None);
            if let Some(entry) = self.entries.get_mut(&key)
                && let Some(write) = &entry.want
            {
                entry.in_flight = Some(Arc::clone(write));
                entry.outdated = false;
                self.in_flight += 1;
                return Some(Write {
                    version: write.version.filter(|_| entry.conflicts < MAX_CONFLICTS),
                    ..Write::clone(write)
                });
            }
        }
        None
    }

    /// When the next status write is due. `None` if none is queued or too many are in flight.
    pub(super) fn due(&self) -> Option<Instant> {
        let first = self.due.first().map(|(at, _)| *at);
        first.filter(|_| self.in_flight < MAX_CONCURRENT_WRITES)
    }

    /// Records a status write's result and schedules any retry, with `chance` as jitter. Returns the write if it succeeded.
    pub(super) fn done(
        &mut self,
        key: &ObjectKey,
        result: Result<(), Refusal>,
        now: Instant,
        chance: u64,
    ) -> Option<Arc<Write>> {
        let entry = self.entries.get_mut(key)?;
        let write = entry.in_flight.take()?;
        self.in_flight -= 1;
        let same = entry.want.as_ref().map(|w| w.same(&write));
        let is_newer = entry
            .want
            .as_ref()
            .is_some_and(|w| w.version != write.version);
        entry.conflicts = match result {
            Err(Refusal::Conflict { .. }) => entry.conflicts.saturating_add(1),
            _ => 0,
        };
        let (pause, written) = match &result {
            Ok(()) => {
                entry.failures = 0;
                entry.written = Some((write.clone(), same.is_none()));
                (CONFIRMATION_TIMEOUT, Some(write))
            }
            Err(Refusal::Conflict { .. }) if is_newer => (Duration::ZERO, None),
            Err(refusal) => {
                entry.outdated = matches!(refusal, Refusal::Conflict { .. });
                entry.failures += 1;
                (RETRY_BACKOFF.after(entry.failures, chance), None)
            }
        };
        let (failures, gone) = (entry.failures, entry.gone);
        match same {
            Some(true) => self.at(key, Some(now + pause)),
            Some(false) => self.at(key, Some(now)),
            None => {}
        }
        match result {
            Err(error) if same.is_some() => self.fault(key, &error, failures),
            _ => self.recovered(key),
        }
        if gone {
            self.entries.remove(key);
        }
        written
    }

    fn at(&mut self, key: &ObjectKey, at: Option<Instant>) {
        if let Some(entry) = self.entries.get_mut(key) {
            if let Some(before) = entry.due.take() {
                self.due.remove(&(before, key.clone()));
            }
            entry.due = at;
            if let Some(at) = at {
                self.due.insert((at, key.clone()));
            }
        }
    }

    /// Logs a new status write error once, no matter how many Services it affects or how often it occurs.
    fn fault(&mut self, key: &ObjectKey, refusal: &Refusal, failures: u32) {
        if refusal.is_stale() && failures < MAX_UNREPORTED_CONFLICTS {
            debug!(service = %key, "the Service changed during the status write: {refusal}");
            return;
        }
        for (other, keys) in &mut self.faults {
            if !other.is_like(refusal) {
                keys.remove(key);
            }
        }
        let known = self.faults.iter_mut().find(|(f, _)| f.is_like(refusal));
        if let Some((_, keys)) = known {
            keys.insert(key.clone());
        } else {
            warn!(service = %key, "status not written: {refusal}; the controller will keep retrying");
            self.faults
                .push((refusal.clone(), BTreeSet::from([key.clone()])));
        }
        self.faults.retain(|(_, keys)| !keys.is_empty());
    }

    fn recovered(&mut self, key: &ObjectKey) {
        if self.faults.is_empty() {
            return;
        }
        self.faults.retain_mut(|(_, keys)| {
            keys.remove(key);
            !keys.is_empty()
        });
        if self.faults.is_empty() {
            info!("statuses can be written again");
        }
    }

    /// The distinct API errors of the status writes that are currently failing.
    pub(super) fn failures(&self) -> impl Iterator<Item = &Refusal> {
        self.faults.iter().map(|(refusal, _)| refusal)
    }

    /// The numbers of status writes that are (in flight, queued).
    pub(super) fn left(&self) -> (usize, usize) {
        (self.in_flight, self.due.len())
    }

    /// Whether no Service status write is in flight or queued, apart from completed writes that the watch has not confirmed yet.
    #[cfg(test)]
    pub(super) fn is_quiet(&self) -> bool {
        let waits = |e: &Entry| {
            let seen = e.written.as_ref().zip(e.want.as_ref());
            e.want.is_some() && !seen.is_some_and(|((w, _), want)| w.same(want))
        };
        self.in_flight == 0 && !self.entries.values().any(waits)
    }
}

#[cfg(test)]
mod tests;
