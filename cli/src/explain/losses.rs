//! The `ferrolb explain` steps about lost connections, and about disabled IP forwarding as a cause. They come first, because a loss is
//! observed, while the other steps are possible causes.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::Problem;
use ferrolb_host::Link;
use ferrolb_host::name::ipv4_sysctl;
use ferrolb_node::internal::status::{NodeStatus, ServiceStatus};
use ferrolb_proxy::snapshot::LOST_CONNECTIONS;

use super::answer::{Answer, WORST_FIRST, quote};
use super::kernel::names;
use super::titles::{FORWARDS, SUCCEED};
use crate::problem::is_reported_as;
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

/// The `ferrolb explain` steps about each node's failed connections to `service`, faults first. For a node that could not be queried, uses
/// the `problems` that its agent published in its Lease. Pure.
pub(super) fn of_cluster(
    answers: &[Answer],
    problems: &[Problem],
    service: &ServiceStatus,
) -> Vec<CheckStep> {
    let of_each = |title| {
        answers
            .chunks(1)
            .filter_map(move |one| quote(one, title, WORST_FIRST))
    };
    let mut steps = Vec::from_iter(of_each(SUCCEED));
    for problem in problems {
        let says = problem.message();
        let is_newer =
            |a: &Answer| a.mark != Mark::Unknown && says.starts_with(&format!("node {} ", a.node));
        if is_reported_as(problem, LOST_CONNECTIONS)
            && problem.is_about(Kind::Service, &service.key)
            && !answers.iter().any(is_newer)
        {
            let (title, mark) = (SUCCEED, Mark::Fault);
            steps.push(CheckStep { title, mark, says });
        }
    }
    steps.sort_by_key(|step| step.mark != Mark::Fault);
    steps.extend(of_each(FORWARDS));
    steps
}

/// Warns about local interfaces with IPv4 forwarding off. For IPv6, Linux has one global sysctl, which the agent keeps on.
pub(super) async fn forwarding(service: &ServiceStatus) -> Option<CheckStep> {
    service.cluster_ips.iter().find(|ip| ip.is_ipv4())?;
    let host = crate::reply_path::interfaces().await.ok()?;
    let is_off = |link: &&Link| {
        let value = std::fs::read_to_string(ipv4_sysctl(&link.name, "forwarding"));
        link.up && !link.loopback && link.master.is_none() && value.is_ok_and(|v| v.trim() == "0")
    };
    let off = Vec::from_iter(host.iter().filter(is_off).map(|link| link.name.as_str()));
    let (first, all) = (off.first()?, names(&off));
    let says = format!(
        "IPv4 forwarding is off on {all}. If the Service's requests or replies arrive there, enable forwarding, for example with `sysctl \
         net/ipv4/conf/{first}/forwarding=1`"
    );
    let (title, mark) = (FORWARDS, Mark::Warning);
    Some(CheckStep { title, mark, says })
}
