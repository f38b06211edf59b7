//! The errors of the kernel that the log and the status name.

use ferrolb_api::problem::{Problem, kinds};

use crate::linux::KernelError;
use crate::snapshot::proxy_problem;

/// Those of the last pass that had any, until an audit has none.
#[derive(Debug, Default)]
pub(super) struct KernelErrors(Vec<String>);

impl KernelErrors {
    /// Takes in those of a pass. One that lasts is logged once; the status continues to show it.
    pub(super) fn set(&mut self, errors: Vec<String>) {
        for error in errors.iter().filter(|e| !self.0.contains(e)) {
            tracing::warn!(%error, "the kernel did not do an operation; trying again");
        }
        self.0 = errors;
    }

    pub(super) fn set_unreadable(&mut self, error: &KernelError) {
        self.0 = vec![error.to_string()];
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let errors = self.0.iter();
        errors.map(|error| proxy_problem(kinds::KERNEL_REFUSES, error))
    }
}
