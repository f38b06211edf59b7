//! A Lease that shows when this node's agent was last alive, its version and its proxy, for `ferrolb status --kubeconfig`.
//!
//! The kubelet's own Lease shows that the machine is alive; this one shows the same for the agent. The Lease also lists the IPs found in
//! use on the LAN, so that the controller does not assign them, and the problems that the node has.

use std::time::Duration;

use ferrolb_api::refusal::Refusal;
use ferrolb_controller::cluster::lease::{self, FOUND, LABEL, ReportedOwners, VERSION};
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};
use tracing::{debug, warn};

use super::lease_report::{Annotations, write_report};
use super::owner;
use crate::proxy_choice::ProxyChoice;

/// The annotation with the node's proxy: `ipvs`, `nftables` or `none`.
pub const PROXY: &str = "ferrolb.io/proxy";
/// The annotation that says why `--proxy auto` chose the node's datapath.
pub const PROXY_REASON: &str = "ferrolb.io/proxy-reason";

/// How often the Lease is renewed, as the kubelet renews its own.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// How long the agent counts as alive after a renewal.
const LEASE_DURATION_SECONDS: i32 = 40;

/// Starts renewing this agent's Lease. `uid` identifies the Node that owns the Lease. `found` has the IPs in use by other LAN hosts;
/// changes are published at once. The returned sender takes the Lease annotations that list the node's problems.
pub(crate) fn start(
    client: Client,
    namespace: &str,
    node: &str,
    uid: Option<String>,
    proxy: ProxyChoice,
    mut found: watch::Receiver<ReportedOwners>,
) -> watch::Sender<Annotations> {
    // Start with an empty problem list, so that the first Lease renewal clears the problems that the previous agent process published.
    let (sender, mut problems) = watch::channel(write_report(&[], &Default::default()));
    let leases: Api<Lease> = Api::namespaced(client, namespace);
    let node = node.to_owned();
    tokio::spawn(async move {
        let mut schedule = Schedule::new();
        let mut reported = false;
        loop {
            tokio::select! {
                () = schedule.next(&mut problems) => {}
                Ok(()) = found.changed() => {}
            }
            let mut report = problems.borrow_and_update().clone();
            report.extend([
                (VERSION, Some(env!("CARGO_PKG_VERSION").to_owned())),
                (FOUND, lease::text(&found.borrow_and_update())),
                (PROXY, Some(proxy.name().to_owned())),
                (PROXY_REASON, proxy.reason.map(str::to_owned)),
            ]);
            match renew(&leases, &node, uid.as_deref(), &report).await {
                Ok(()) => reported = false,
                Err(refusal) if std::mem::replace(&mut reported, true) => {
                    debug!("the Lease of this node was not renewed: {refusal}");
                }
                Err(refusal) => warn!(
                    "the Lease of this node was not renewed: {refusal}; `ferrolb status --kubeconfig` will show its agent as gone"
                ),
            }
        }
    });
    sender
}

/// Schedules the agent's Lease renewals: one per interval, and at most one more if the node's problems change.
struct Schedule {
    tick: Interval,
    may_write_early: bool,
}

impl Schedule {
    fn new() -> Self {
        let mut tick = tokio::time::interval(RENEW_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            tick,
            may_write_early: false,
        }
    }

    async fn next(&mut self, problems: &mut watch::Receiver<Annotations>) {
        self.may_write_early = tokio::select! {
            _ = self.tick.tick() => true,
            Ok(()) = problems.changed(), if self.may_write_early => false,
        };
    }
}

async fn renew(
    leases: &Api<Lease>,
    node: &str,
    uid: Option<&str>,
    report: &Annotations,
) -> Result<(), Refusal> {
    let now = MicroTime(Timestamp::now());
    // Unchanged annotations are sent too, so that a Lease restored from an etcd backup is corrected.
    let change = json!({
        "metadata": {"annotations": report},
        "spec": {"holderIdentity": node, "leaseDurationSeconds": LEASE_DURATION_SECONDS, "renewTime": now},
    });
    let patched = leases
        .patch(node, &PatchParams::default(), &Patch::Merge(change))
        .await;
    match patched.map_err(|e| refusal(&e, "patch leases.coordination.k8s.io")) {
        Ok(_) => return Ok(()),
        Err(Refusal::NotFound { .. }) => {}
        Err(refusal) => return Err(refusal),
    }
    let created = leases
        .create(&PostParams::default(), &lease(node, uid, report, now))
        .await;
    created
        .map(drop)
        .map_err(|e| refusal(&e, "create leases.coordination.k8s.io"))
}

fn lease(node: &str, uid: Option<&str>, report: &Annotations, now: MicroTime) -> Lease {
    let annotations = report
        .iter()
        .filter_map(|(name, value)| Some((name.to_string(), value.clone()?)));
    Lease {
        metadata: ObjectMeta {
            name: Some(node.to_owned()),
            labels: Some([(LABEL.0.to_owned(), LABEL.1.to_owned())].into()),
            annotations: Some(annotations.collect()),
            owner_references: owner::references(node, uid),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(node.to_owned()),
            lease_duration_seconds: Some(LEASE_DURATION_SECONDS),
            renew_time: Some(now),
            ..LeaseSpec::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn changing_problems_at_most_double_the_writes() {
        for (is_changing, intervals) in [(false, 10), (true, 5)] {
            let (sender, mut problems) = watch::channel(Annotations::new());
            let (mut schedule, began) = (Schedule::new(), tokio::time::Instant::now());
            for _ in 0..=10 {
                sender.send_if_modified(|_| is_changing);
                schedule.next(&mut problems).await;
            }
            assert_eq!(
                began.elapsed().as_secs(),
                intervals * RENEW_INTERVAL.as_secs()
            );
        }
    }

    #[test]
    fn a_healthy_agent_removes_all_problem_annotations() {
        let report = write_report(&[], &Default::default());
        let removed = json!({"ferrolb.io/report": null, "ferrolb.io/problems": null, "ferrolb.io/observations": null});
        assert_eq!(json!(report), removed);
        let created = lease("a", None, &report, MicroTime(Timestamp::now()));
        assert!(created.metadata.annotations.unwrap().is_empty());
    }
}
