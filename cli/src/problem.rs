//! Recognises the problems that agents report.

use ferrolb_api::problem::{Cause, Problem};

/// Whether a part of a node has reported a problem under this word.
pub(crate) fn is_reported_as(problem: &Problem, kind: &str) -> bool {
    matches!(&problem.cause, Cause::Reported { problem, .. } if problem == kind)
}
