//! With `--coexist`, the controller assigns no IPs if the `ferrolb-roles` ConfigMap says so, or while MetalLB's controller runs. Two
//! controllers could give one IP to different Services.

use std::time::Duration;

use ferrolb_node::coexist::follow::{self, Followed};
use ferrolb_node::coexist::workload::{Program, Workload};
use ferrolb_node::internal::roles::{Holder, Record};
use kube::Client;
use tracing::info;

/// How long MetalLB's controller may keep running after its Pod is deleted. The Pod has no grace period, so it disappears first.
const EXIT_TIME: Duration = Duration::from_secs(5);

/// Which Services the controller assigns IPs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    None,
    /// Services whose status no other controller has written.
    Unclaimed,
    All,
}

/// Watches the `ferrolb-roles` ConfigMap, and MetalLB's controller for the same class of Services.
pub(super) struct Standby {
    record: Followed<Record>,
    deployments: Followed<Workload>,
    class: Option<String>,
}

impl Standby {
    pub(super) fn follow(
        client: &Client,
        own_namespace: &str,
        pool_namespace: &str,
        class: Option<String>,
    ) -> Self {
        Self {
            record: follow::record(client, own_namespace),
            deployments: follow::workloads(client, "Deployment", pool_namespace, None),
            class,
        }
    }

    /// Waits until the controller may assign IPs.
    pub(super) async fn ended(&mut self) -> Duty {
        loop {
            match self.next(None).await {
                Duty::None => info!(
                    "another load balancer assigns the IPs, and this controller waits: `ferrolb migrate apply` takes over"
                ),
                duty => return duty,
            }
            self.next(Some(Duty::None)).await;
            tokio::time::sleep(EXIT_TIME).await;
        }
    }

    /// Waits until the controller's `Duty` (which Services it assigns IPs to) is known and differs from `current`.
    pub(super) async fn next(&mut self, current: Option<Duty>) -> Duty {
        loop {
            if let Some(duty) = self.duty().filter(|duty| Some(*duty) != current) {
                return duty;
            }
            tokio::select! {
                Ok(()) = self.record.changed() => {}
                Ok(()) = self.deployments.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    fn duty(&self) -> Option<Duty> {
        let record = self.record.borrow().clone().ok()?.pop().unwrap_or_default();
        let has_metallb = self.deployments.borrow().as_ref().ok()?.iter().any(|one| {
            one.program == Program::MetalLbController
                && one.pods > 0
                && one.class() == self.class.as_deref()
        });
        Some(match record.allocation() {
            Some(Holder::Ferrolb) if !has_metallb => Duty::All,
            None if !has_metallb => Duty::Unclaimed,
            _ => Duty::None,
        })
    }
}
