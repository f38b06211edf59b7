//! The controller's background tasks, without a report of their failures.

use kube::Client;
use tokio::sync::watch;

use crate::cluster::lease::ReportedOwners;
use crate::cluster::problem_board::ProblemSlot;
use crate::cluster::{key, lease};

/// Keeps the Secret in existence. It never returns.
pub async fn keep(client: &Client, namespace: &str, name: &str) {
    key::maintain(client, namespace, name, ProblemSlot::default()).await;
}

/// Follows the Leases in a namespace. It returns only when the receiver is gone.
pub async fn follow(client: Client, namespace: String, tell: watch::Sender<ReportedOwners>) {
    lease::poll(client, namespace, tell, ProblemSlot::default()).await;
}
