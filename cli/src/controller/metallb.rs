//! With `--coexist`, the controller assigns no IPs while MetalLB's controller runs. Two controllers could give one IP to different
//! Services.

use std::time::Duration;

use ferrolb_node::coexist::follow::{self, Followed};
use ferrolb_node::coexist::workload::{Program, Workload};
use kube::Client;
use tracing::info;

/// How long MetalLB's process may outlast its pod, which has no grace period and so is deleted before its kubelet has ended it.
const EXIT_TIME: Duration = Duration::from_secs(5);

/// MetalLB's controller for the same class of Services.
pub(super) struct MetalLb {
    deployments: Followed<Workload>,
    class: Option<String>,
}

impl MetalLb {
    pub(super) fn follow(client: &Client, namespace: &str, class: Option<String>) -> Self {
        let deployments = follow::workloads(client, "Deployment", namespace, None);
        Self { deployments, class }
    }

    /// Waits until MetalLB's controller is known to have stopped.
    pub(super) async fn stopped(&self) {
        let _ = self.deployments.clone().wait_for(Result::is_ok).await;
        while self.runs(&self.deployments.borrow()) {
            info!(
                "MetalLB assigns the addresses, and this controller waits: `ferrolb migrate apply` takes over"
            );
            let _ = self
                .deployments
                .clone()
                .wait_for(|all| !self.runs(all))
                .await;
            tokio::time::sleep(EXIT_TIME).await;
        }
    }

    /// Waits until MetalLB's Deployment is scaled up, which happens before its pod exists.
    pub(super) async fn started(&self) {
        let _ = self
            .deployments
            .clone()
            .wait_for(|all| self.runs(all))
            .await;
    }

    fn runs(&self, deployments: &Result<Vec<Workload>, String>) -> bool {
        let mut all = deployments.iter().flatten();
        all.any(|one| {
            one.program == Program::MetalLbController
                && one.pods > 0
                && one.class() == self.class.as_deref()
        })
    }
}
