//! Compatibility wrappers for the controller's background tasks, which log failures but do not report them in the Lease.

use kube::Client;
use tokio::sync::watch;

use crate::cluster::lease::ReportedOwners;
use crate::cluster::problem_board::ProblemSlot;
use crate::cluster::{key, lease};

/// Creates the Secret with the agents' shared key whenever it is missing. Never returns.
pub async fn keep(client: &Client, namespace: &str, name: &str) {
    key::maintain(client, namespace, name, ProblemSlot::default()).await;
}

/// Polls the agents' Leases and sends the reported IP conflicts to `tell`, until its receivers are dropped.
pub async fn follow(client: Client, namespace: String, tell: watch::Sender<ReportedOwners>) {
    lease::poll(client, namespace, tell, ProblemSlot::default()).await;
}
