//! Services whose scheduler is missing from the kernel use the default scheduler until theirs is available. If the configured default is
//! missing too, round robin replaces it, because a node without virtual servers would announce nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use ferrolb_api::problem::{Problem, kinds};
use ferrolb_api::scheduler::Scheduler;

use super::apply::Applied;
use super::lower::Lowered;
use crate::datapath::kernel::Kernel;
use crate::linux::Op;
use crate::reconciler::Reconciler;
use crate::snapshot::proxy_problem;

type Names = BTreeSet<&'static str>;

/// Whether there is no fallback if the IPVS scheduler `name` is missing. True only if `name` is round robin and is also the default.
fn is_last_resort(name: &str, lowered: &Lowered) -> bool {
    let usual = lowered.usual();
    name == usual.name && usual == Scheduler::ROUND_ROBIN
}

/// If the errors in `applied` reveal another IPVS scheduler that is missing from the kernel and has a fallback, returns the updated set of
/// missing schedulers.
pub(super) fn newly_missing(
    applied: &Applied,
    lowered: &Lowered,
    retry: Duration,
) -> Option<Names> {
    let known = lowered.lacking();
    let is_new = |name: &&str| !is_last_resort(name, lowered) && !known.contains(*name);
    let new: Names = applied.lacking.keys().copied().filter(is_new).collect();
    for scheduler in &new {
        tracing::warn!(
            scheduler,
            "the kernel is missing a requested IPVS scheduler, so Services use a fallback. Run `modprobe ip_vs_{scheduler}`; the Services \
             switch to the scheduler within {retry:?}"
        );
    }
    (!new.is_empty()).then(|| known | &new)
}

/// Adds an error to `applied` for each missing IPVS scheduler that was not substituted.
pub(super) fn keep_errors(applied: &mut Applied, lowered: &Lowered) {
    for (name, error) in std::mem::take(&mut applied.lacking) {
        if is_last_resort(name, lowered) || !lowered.lacking().contains(name) {
            applied.errors.push(error);
        }
    }
}

/// Retries each missing scheduler on one virtual server. Returns the schedulers that are still missing.
pub(super) async fn retry(reconciler: &mut Reconciler<impl Kernel>, lowered: &Lowered) -> Names {
    let mut lacking = Names::new();
    for &name in lowered.lacking() {
        // A scheduler that no Service requests any more is no longer tracked as missing.
        let Some(server) = lowered.trial(name) else {
            continue;
        };
        let applied = reconciler.apply(&[Op::SetVirtualServer(server)]).await;
        if applied.failed.is_empty() {
            tracing::info!(scheduler = name, "the IPVS scheduler is now available");
        } else {
            lacking.insert(name);
        }
    }
    lacking
}

/// The status problem to report while the configured scheduler is missing from the kernel.
pub(super) fn problem(configured: Scheduler, lowered: &Lowered) -> Option<Problem> {
    let (name, given) = (configured.name, lowered.usual());
    (name != given.name && lowered.lacking().contains(name)).then(|| {
        let text = format!(
            "the kernel has no IPVS scheduler {name}, so {given} is used: load it with `modprobe ip_vs_{name}`, or choose another \
             scheduler in ipvs.scheduler of the KubeProxyConfiguration"
        );
        proxy_problem(kinds::NO_SCHEDULER, &text)
    })
}
