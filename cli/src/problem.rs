//! Recognises the problems that agents report.

use ferrolb_api::problem::{Cause, Problem};

/// Whether `problem` was reported by an agent with this `kind`.
pub(crate) fn is_reported_as(problem: &Problem, kind: &str) -> bool {
    matches!(&problem.cause, Cause::Reported { problem, .. } if problem == kind)
}
