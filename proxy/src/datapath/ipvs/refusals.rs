//! What the kernel has not done, so that it can be asked for again without a resync.

use ferrolb_api::problem::Problem;

use super::apply::Applied;
use super::lower::Touched;
use crate::datapath::errors::KernelErrors;
use crate::linux::{KernelError, Op};

#[derive(Debug, Default)]
pub(super) struct Refusals {
    errors: KernelErrors,
    /// The objects of all operations that failed since the last audit, or in it.
    failed: Touched,
}

impl Refusals {
    /// Takes in the result of a change. Its success says nothing about earlier refusals.
    pub(super) fn add(&mut self, applied: Applied) {
        if applied.errors.is_empty() {
            return;
        }
        self.errors.set(applied.errors);
        for op in &applied.failed {
            self.failed.object_of(op);
        }
    }

    /// Takes in the result of a pass that has asked again for everything.
    pub(super) fn replace(&mut self, applied: Applied) {
        self.failed = Touched::default();
        if applied.errors.is_empty() {
            self.errors.set(Vec::new());
        }
        self.add(applied);
    }

    pub(super) fn set_unreadable(&mut self, error: &KernelError) {
        self.errors.set_unreadable(error);
    }

    /// Whether an operation on the same object has failed.
    pub(super) fn concerns(&self, op: &Op) -> bool {
        self.failed.has_object_of(op)
    }

    pub(super) fn to_retry(&self) -> Touched {
        self.failed.clone()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.errors.problems()
    }
}
