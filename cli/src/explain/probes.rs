//! The `ferrolb explain` step about endpoints that fail their readiness probes. Pure.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::Problem;
use ferrolb_node::internal::status::ServiceStatus;
use ferrolb_source::probes::PROBE_FAILED;

use crate::problem::is_reported_as;
use crate::steps::{CheckStep, Mark, step};

pub(super) fn of_node(service: &ServiceStatus, problems: &[Problem]) -> Option<CheckStep> {
    let mut own = problems
        .iter()
        .filter(|p| p.is_about(Kind::Service, &service.key));
    let failed = own.find(|problem| is_reported_as(problem, PROBE_FAILED))?;
    let mark = if service.endpoints.used == 0 {
        Mark::Fault
    } else {
        Mark::Warning
    };
    Some(step(
        "its endpoints pass their probes",
        mark,
        Some(failed.message()),
    ))
}
