//! Tells the speaker which VIPs have no conntrack flows, so that it can rebalance them after a power outage.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::proxy_config::METRICS_PORT;
use ferrolb_proxy::hand_back::flows;
use ferrolb_speaker::run::FlowCheck;
use ferrolb_speaker::snapshot::Snapshot;
use tokio::sync::{mpsc, watch};
use tracing::info;

use crate::config::AgentConfig;
use crate::other_proxy;

/// The status note shown while this node has more than its share of the VIPs.
pub(crate) const NOTE: &str = "this node started before others and still has more than its share of the VIPs, because moving them could \
                               break connections: `ferrolb rebalance` spreads them evenly";

/// Starts a task that answers each of the speaker's queries with the VIPs that have no conntrack flows.
pub(crate) fn start(
    args: &AgentConfig,
    mut checks: mpsc::Receiver<FlowCheck>,
    speaker: watch::Receiver<Snapshot>,
) {
    let is_ours = args.proxy.is_ours();
    // kube-proxy is detected through its metrics port. If this agent listens on that port, skip the detection, or it would detect itself.
    let has_port = args.metrics.is_some_and(|own| own.port() == METRICS_PORT);
    let beside = other_proxy::of(args).filter(|_| !has_port);
    tokio::spawn(async move {
        while let Some((addresses, answer)) = checks.recv().await {
            let lans = speaker.borrow().lans.clone();
            // An eBPF proxy bypasses conntrack, so its VIPs would wrongly look idle.
            if let Some(lans) = lans
                && (is_ours || other_proxy::is_kube_proxy(beside).await)
            {
                let _ = answer.send(idle(addresses, lans).await.unwrap_or_default());
            }
        }
    });
}

/// The VIPs that have no flows. `None` if conntrack cannot be read.
async fn idle(addresses: BTreeSet<IpAddr>, lans: Arc<Lans>) -> Option<Vec<IpAddr>> {
    let counts = flows::count(addresses.clone(), lans).await.ok()?;
    let counts = counts
        .inspect_err(|error| info!(%error, "cannot read conntrack entries, so VIPs are not rebalanced automatically"))
        .ok()?;
    Some(Vec::from_iter(
        addresses
            .into_iter()
            .filter(|address| !counts.contains_key(address)),
    ))
}
