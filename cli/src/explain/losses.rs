//! The step about what has become of new connections. It comes first: it is observed, while the others are reasons. Pure.

use ferrolb_node::report::view::{NodeStatus, ServiceStatus};

use super::titles::SUCCEED;
use crate::steps::{CheckStep, Mark};

pub(super) fn of_node(status: &NodeStatus, service: &ServiceStatus) -> Option<CheckStep> {
    let loss = status.losses.get(&service.key.to_string())?;
    Some(CheckStep {
        title: SUCCEED,
        mark: if loss.problem {
            Mark::Fault
        } else {
            Mark::Warning
        },
        says: loss.message.clone(),
    })
}
