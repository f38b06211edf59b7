//! The `ferrolb explain` step about endpoints on nodes that cannot be reached. Pure.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Problem, Subject};
use ferrolb_node::internal::status::ServiceStatus;
use ferrolb_proxy::snapshot::UNREACHABLE_ENDPOINTS;

use super::kernel::names;
use super::titles::LEFT_OUT;
use crate::problem::is_reported_as;
use crate::steps::{CheckStep, Mark};

pub(super) fn of_node(service: &ServiceStatus, problems: &[Problem]) -> Option<CheckStep> {
    let subject = Subject::object_of(Kind::Service, service.key.clone());
    let is_kept = |p: &&Problem| p.subject == subject && is_reported_as(p, UNREACHABLE_ENDPOINTS);
    if let Some(problem) = problems.iter().find(is_kept) {
        let (title, mark, says) = (LEFT_OUT, Mark::Fault, problem.message());
        return Some(CheckStep { title, mark, says });
    }
    let of_node = |(node, endpoints): (_, &Vec<_>)| {
        let endpoints = Vec::from_iter(endpoints.iter().map(ToString::to_string));
        let endpoints = Vec::from_iter(endpoints.iter().map(String::as_str));
        format!("{} on {}", names(&endpoints), names(&[node]))
    };
    let all = service.left_out.iter();
    let all = Vec::from_iter(all.map(|(node, endpoints)| of_node((node.as_str(), endpoints))));
    (!all.is_empty()).then(|| CheckStep {
        title: LEFT_OUT,
        mark: Mark::Warning,
        says: format!(
            "new connections exclude {}, which this node cannot reach, and go to the other endpoints",
            all.join("; ")
        ),
    })
}
