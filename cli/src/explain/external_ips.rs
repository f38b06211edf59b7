//! The step about who answers on the LAN for the addresses in `spec.externalIPs`. It is never a fault, because a router may send them
//! to the nodes. Pure.

use ferrolb_node::internal::status::ServiceStatus;

use super::answer::{Answer, BEST_FIRST, quote};
use super::titles::EXTERNAL_IPS;
use crate::steps::{CheckStep, Mark};

/// How many addresses the step has a sentence for.
const MAX_SENTENCES: usize = 3;

/// What a status says, the unanswered addresses first. `None`: the Service has no externalIP.
pub(super) fn of_node(service: &ServiceStatus) -> Option<CheckStep> {
    let mut all: Vec<_> = service.external_ips.iter().collect();
    all.sort_by_key(|address| (address.answered != Some(false), address.answered));
    let mark = match all.first()?.answered {
        Some(true) => Mark::Good,
        Some(false) => Mark::Warning,
        None => Mark::Unknown,
    };
    let more = all.len().saturating_sub(MAX_SENTENCES);
    let more = (more > 0).then(|| format!("`ferrolb status -o json` on a node shows {more} more"));
    let sentences = all.iter().take(MAX_SENTENCES).map(|a| a.message.clone());
    Some(CheckStep {
        title: EXTERNAL_IPS,
        mark,
        says: sentences.chain(more).collect::<Vec<_>>().join(". "),
    })
}

/// What the nodes of a cluster say. One that has an address on an interface may be the only one to know.
pub(super) fn of_cluster(answers: &[Answer], service: &ServiceStatus) -> Option<CheckStep> {
    quote(answers, EXTERNAL_IPS, BEST_FIRST).or_else(|| of_node(service))
}
