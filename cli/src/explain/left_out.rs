//! The step about endpoints on nodes that cannot be reached. Pure.

use ferrolb_node::report::view::ServiceStatus;

use super::kernel::names;
use super::titles::LEFT_OUT;
use crate::steps::{CheckStep, Mark};

pub(super) fn of_node(service: &ServiceStatus) -> Option<CheckStep> {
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
            "new connections leave out {}, where neither the agent nor the kernel answers. The other endpoints serve them",
            all.join("; ")
        ),
    })
}
