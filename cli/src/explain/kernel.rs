//! The `ferrolb explain` step that shows whether a Service is programmed in the kernel of one node, or of all nodes. Pure.

#[cfg(test)]
mod tests;

use ferrolb_api::Family;
use ferrolb_api::problem::{Part, Problem, Subject};
use ferrolb_node::internal::status::{self, NodeStatus, ServiceStatus};
use ferrolb_proxy::snapshot::{LOST_CONNECTIONS, PACKET_FILTER};

use super::answer::{Answer, QueryError};
use super::titles::IN_KERNEL;
use crate::problem::is_reported_as;
use crate::steps::{CheckStep, Mark};

/// The title of the step that checks whether a Service is programmed on every node.
const IN_EVERY_KERNEL: &str = "it is in the kernel of every node";

/// The maximum number of nodes listed in a sentence.
const MAX_NAMED_NODES: usize = 3;
/// The maximum number of distinct kernel programming problems that `ferrolb explain` lists.
const MAX_CAUSES: usize = 4;

/// Checks whether a Service is programmed on one node. `proxy`: the proxy mode in the node's status. A firewall that drops Service traffic
/// is a fault; other proxy problems are warnings, because they may not affect this Service.
pub(super) fn of_node(proxy: &str, problems: &[Problem]) -> CheckStep {
    let mut own = problems.iter().filter(|p| {
        p.subject == Subject::part(Part::Proxy) && !is_reported_as(p, LOST_CONNECTIONS)
    });
    let drops = |problem: &&Problem| is_reported_as(problem, PACKET_FILTER);
    let (mark, says) = match (proxy, own.clone().find(drops), own.next()) {
        ("none", ..) => (
            Mark::Unknown,
            "another proxy serves the traffic, and ferrolb does not see its rules".to_owned(),
        ),
        (_, Some(firewall), _) => (Mark::Fault, firewall.message()),
        (_, None, Some(problem)) => (Mark::Warning, problem.message()),
        (_, None, None) => (Mark::Good, String::new()),
    };
    let title = IN_KERNEL;
    CheckStep { title, mark, says }
}

/// The node's warning about suspected firewall drops, if the node announces one of the Service's VIPs and so receives its traffic.
pub(super) fn firewall<'a>(status: &'a NodeStatus, service: &ServiceStatus) -> Option<&'a String> {
    let all = service.addresses.iter();
    let mut own = all.filter(|a| a.node.as_deref() == Some(&status.node));
    own.find_map(|a| status.firewall.get(&Family::of(a.ip).to_string()))
}

/// Summarises whether a Service is programmed across a cluster: the number of healthy nodes, and each distinct cause with the affected
/// nodes.
pub(super) fn of_cluster(answers: &[Answer]) -> CheckStep {
    let title = IN_EVERY_KERNEL;
    let mut causes: Vec<(&Answer, Vec<&str>)> = Vec::new();
    for answer in answers.iter().filter(|answer| answer.mark != Mark::Good) {
        let is_same = |other: &Answer| (other.mark, &other.says) == (answer.mark, &answer.says);
        match causes.iter_mut().find(|(first, _)| is_same(first)) {
            Some((_, nodes)) => nodes.push(&answer.node),
            None => causes.push((answer, vec![&answer.node])),
        }
    }
    causes.sort_by_key(|(answer, _)| severity(answer.mark));
    let mark = causes.first().map_or(Mark::Good, |(worst, _)| worst.mark);
    let sentence = |(answer, nodes): &(&Answer, Vec<&str>)| {
        let says = if answer.error.is_empty() {
            answer.says.clone()
        } else {
            format!("{} ({})", answer.says, answer.error)
        };
        if nodes.len() > 1 && nodes.len() == answers.len() {
            format!("all nodes: {says}")
        } else {
            format!("{}: {says}", names(nodes))
        }
    };
    let good = answers.iter().filter(|answer| severity(answer.mark) > 1);
    let (good, all) = (good.count(), answers.len());
    let count = (good > 0).then(|| format!("on {good} of {all} nodes"));
    let more = causes.len().saturating_sub(MAX_CAUSES);
    let more = (more > 0).then(|| format!("`-o json` shows {more} more causes"));
    let named = causes.iter().take(MAX_CAUSES).map(sentence);
    // A failed check is printed without its title, so its message must start with the causes. The count of healthy nodes goes last.
    let (count, rest) = match mark {
        Mark::Good | Mark::Unknown => (count, None),
        _ => (
            None,
            count.map(|on| format!("The Service is programmed {on}")),
        ),
    };
    let says = Vec::from_iter(count.into_iter().chain(named).chain(more).chain(rest));
    let says = says.join(". ");
    CheckStep { title, mark, says }
}

/// The kernel programming step for a cluster in which no node could be queried.
pub(super) fn not_queried(why: &QueryError) -> CheckStep {
    CheckStep {
        title: IN_EVERY_KERNEL,
        mark: Mark::Unknown,
        says: why.to_string(),
    }
}

/// The sort key for per-node results, the worst first. With `Warning` or `Good`, the Service is programmed.
fn severity(mark: Mark) -> u8 {
    match mark {
        Mark::Fault => 0,
        Mark::Unknown => 1,
        Mark::Warning => 2,
        Mark::Good => 3,
    }
}

/// Formats a list of names: `a`, `a and b`, `a, b and c`, `a, b and 7 more`.
pub(super) fn names(nodes: &[&str]) -> String {
    status::names(nodes, MAX_NAMED_NODES)
}
