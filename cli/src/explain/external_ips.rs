//! The `ferrolb explain` step that shows who answers ARP or NDP for `spec.externalIPs`. Never a fault, because a router may route these IPs
//! to the nodes. Pure.

use ferrolb_node::internal::status::ServiceStatus;

use super::answer::{Answer, BEST_FIRST, quote};
use super::titles::EXTERNAL_IPS;
use crate::steps::{CheckStep, Mark};

/// The maximum number of externalIPs that `ferrolb explain` describes.
const MAX_SENTENCES: usize = 3;

/// Describes the externalIPs in a Service's status, the unanswered ones first. `None`: the Service has no externalIP.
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

/// Reports who answers ARP or NDP for a Service's externalIPs. Uses the best per-node result, because only the node that has such an IP on
/// an interface may know that it answers.
pub(super) fn of_cluster(answers: &[Answer], service: &ServiceStatus) -> Option<CheckStep> {
    quote(answers, EXTERNAL_IPS, BEST_FIRST).or_else(|| of_node(service))
}
