//! Collects the current problems of a controller's tasks, and adds them to each renewal of its Lease.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::refusal::Refusal;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use tokio::sync::watch;

use super::leader::Leases;
use super::report::{REPORT, encode_report};

/// How long a starting controller may wait for the API server before it reports a problem.
pub const STARTUP_GRACE: Duration = Duration::from_secs(10);

/// The problems of all controller tasks. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ProblemBoard(Arc<Mutex<Vec<watch::Receiver<Vec<Problem>>>>>);

impl ProblemBoard {
    /// Returns a handle through which one controller task reports its problems.
    pub fn slot(&self) -> ProblemSlot {
        let slot = ProblemSlot::default();
        self.live_slots().push(slot.0.subscribe());
        slot
    }

    fn problems(&self) -> Vec<Problem> {
        let slots = self.live_slots();
        Vec::from_iter(slots.iter().flat_map(|slot| slot.borrow().clone()))
    }

    fn live_slots(&self) -> MutexGuard<'_, Vec<watch::Receiver<Vec<Problem>>>> {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|slot| slot.has_changed().is_ok());
        slots
    }
}

/// The current problems of one controller task. Dropping this handle clears them.
#[derive(Debug, Default)]
pub struct ProblemSlot(watch::Sender<Vec<Problem>>);

impl ProblemSlot {
    pub(super) fn set(&self, problems: impl IntoIterator<Item = Problem>) {
        self.0.send_replace(Vec::from_iter(problems));
    }

    /// Reports the API errors for `object` as problems. Skips transient errors: problems are published in the controller's Lease, which
    /// cannot be written during an API server outage.
    pub fn set_refused<'a>(&self, object: &str, refusals: impl IntoIterator<Item = &'a Refusal>) {
        let lasting = refusals.into_iter().filter(|r| !r.passes()).cloned();
        self.set(
            lasting.map(|refusal| Problem::new(Subject::titled(object), Cause::Api { refusal })),
        );
    }

    /// Reports that the controller cannot start until it has read `missing`.
    pub fn set_waiting(&self, missing: &str) {
        let text =
            format!("no Service gets an IP until all objects are read. Not read yet: {missing}");
        self.set([Problem::new(
            Subject::Input,
            Cause::reported(kinds::WAITS, text),
        )]);
    }
}

/// A Lease wrapper that adds the controller's problems to every write, as an annotation.
pub struct ReportingLease<L>(pub L, pub ProblemBoard);

impl<L: Leases> Leases for ReportingLease<L> {
    async fn get(&self) -> Result<Option<Lease>, Refusal> {
        self.0.get().await
    }

    async fn put(&self, mut lease: Lease) -> Result<Lease, Refusal> {
        match encode_report(&self.1.problems()) {
            Some(report) => lease.annotations_mut().insert(REPORT.to_owned(), report),
            None => lease.annotations_mut().remove(REPORT),
        };
        self.0.put(lease).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_lasts_until_its_task_recovers_or_ends() {
        let board = ProblemBoard::default();
        let (first, second) = (board.slot(), board.slot());
        first.set_refused("Secret", &[Refusal::Credentials, Refusal::Expired]);
        second.set_waiting("pools");
        assert_eq!(board.problems().len(), 2);
        first.set_refused("Secret", None);
        assert_eq!(board.problems().len(), 1);
        drop(second);
        assert_eq!(board.problems(), []);
    }
}
