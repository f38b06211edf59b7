//! Reconciles the statuses of the IPAddressPools and the ConfigurationState: writes changes, retries failures, and reverts outside edits.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, warn};

use super::pool_status::Statuses;
use super::problem_board::ProblemSlot;
use super::verdict::{NAME, Verdict};
use super::writer::Writer;

/// The minimum interval between IPAddressPool status updates, so that a burst of new Services costs one write per pool.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before retrying a failed status write.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often the IPAddressPool and ConfigurationState statuses are read back, to detect outside edits and deletions.
const AUDIT_INTERVAL: Duration = Duration::from_secs(20);

/// Keeps the IPAddressPool statuses equal to `wanted`, forever. Writes every pool once at startup, because its current status is unknown.
///
/// With `corrects`, also reverts outside edits. A controller with a load-balancer class does not, because it may share its pools with
/// another controller, and the two would overwrite each other forever.
pub(super) async fn pool_statuses<W: Writer>(
    writer: &W,
    mut wanted: watch::Receiver<Statuses>,
    corrects: bool,
    problems: ProblemSlot,
) {
    let mut written = Statuses::new();
    let (mut refused, mut again) = (None, false);
    let (mut audit, mut no_status) = (Instant::now() + AUDIT_INTERVAL, BTreeSet::new());
    loop {
        if !again {
            tokio::select! {
                Ok(()) = wanted.changed() => {}
                () = sleep_until(audit) => {
                    audit = Instant::now() + AUDIT_INTERVAL;
                    if corrects && let Ok(shown) = writer.counts().await {
                        written.retain(|pool, (_, status)| {
                            shown.get(pool) == Some(&status.counts()) || no_status.contains(pool)
                        });
                    }
                }
            }
        }
        let now = wanted.borrow_and_update().clone();
        written.retain(|pool, _| now.contains_key(pool));
        no_status.retain(|pool| written.contains_key(pool));
        again = false;
        for (pool, status) in now {
            if written.get(&pool) == Some(&status) {
                continue;
            }
            match writer.pool(&pool, &status.1).await {
                Ok(()) => refused = None,
                Err(refusal) if refusal.passes() => {
                    again = true;
                    continue;
                }
                // The pool was deleted, or its CRD has no status subresource.
                Err(refusal) if refusal.is_stale() => {
                    debug!(%pool, "status not written: {refusal}");
                    no_status.insert(pool.clone());
                }
                Err(refusal) => {
                    if !refused.as_ref().is_some_and(|known| refusal.is_like(known)) {
                        warn!(
                            "IPAddressPool {pool}: cannot write the pool's usage to its status: {refusal}"
                        );
                        refused = Some(refusal);
                    }
                    // Retry, because the missing RBAC permission may be granted later.
                    again = true;
                    continue;
                }
            }
            written.insert(pool, status);
        }
        problems.set_refused("IPAddressPool status", refused.iter().filter(|_| again));
        sleep(if again { RETRY_DELAY } else { WRITE_INTERVAL }).await;
    }
}

/// Keeps the ConfigurationState's status equal to `wanted`, forever. Writes nothing while `wanted` is `None`.
pub(super) async fn verdict<W: Writer>(
    writer: &W,
    mut wanted: watch::Receiver<Option<Verdict>>,
    problems: ProblemSlot,
) {
    let (mut refused, mut is_written) = (false, false);
    loop {
        tokio::select! {
            Ok(()) = wanted.changed() => {}
            () = sleep(AUDIT_INTERVAL), if is_written => {
                let Some(verdict) = wanted.borrow().clone() else { continue };
                if writer.shows_verdict(&verdict).await != Ok(false) {
                    continue;
                }
            }
            // The controller is stopping.
            else => std::future::pending().await,
        }
        loop {
            let Some(verdict) = wanted.borrow_and_update().clone() else {
                break;
            };
            let result = writer.verdict(&verdict).await;
            let failure = result.as_ref().err().filter(|refusal| !refusal.is_stale());
            problems.set_refused("ConfigurationState", failure);
            match result {
                Ok(()) => (refused, is_written) = (false, true),
                Err(refusal) if refusal.passes() => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(refusal) if refusal.is_stale() => {
                    debug!("ConfigurationState {NAME} not written: {refusal}")
                }
                Err(refusal) => {
                    if !std::mem::replace(&mut refused, true) {
                        warn!(
                            "ConfigurationState {NAME} does not show whether the pools are valid: {refusal}"
                        );
                    }
                    // Retry, because the missing RBAC permission may be granted later.
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            break;
        }
    }
}
