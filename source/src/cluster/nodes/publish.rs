//! Watches all Nodes in the controller, and publishes their checksum (the Node digest) in a Lease for the agents.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::digest::{ANNOTATION, Digest, Hashes, MAX_NAMED_NODES};
use super::{LEASE, MIN_NODES, RENEW_INTERVAL, Watch};
use crate::cluster::access::refusal;
use crate::cluster::list_watch::WatchGroup;
use crate::cluster::watch::Resource;

/// The minimum interval between writes of the Lease that holds the controller's checksum of all Nodes.
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_millis(500);

/// Publishes a checksum of all Nodes in a Lease in `namespace`, so that agents need not watch every Node. Runs until the future is dropped,
/// and writes nothing while the Node watch is failing.
pub async fn publish(client: Client, namespace: String) {
    let mut nodes = Watch::start(&client, &WatchGroup::default(), Resource::nodes());
    let leases = Api::namespaced(client, &namespace);
    let (mut hashes, mut recent) = (Hashes::default(), Vec::new());
    let (mut written, mut due, mut failing) = (Instant::now(), Instant::now(), false);
    loop {
        let is_of_use = hashes.are_current() && hashes.len() >= MIN_NODES;
        tokio::select! {
            biased;
            news = nodes.next() => {
                let Some(news) = news else { return };
                for name in news.iter().flat_map(|news| hashes.apply_event(news)) {
                    recent.retain(|other| *other != name);
                    recent.insert(0, name);
                    recent.truncate(MAX_NAMED_NODES);
                    due = written + MIN_PUBLISH_INTERVAL;
                }
            }
            () = sleep_until(due), if is_of_use => {
                written = Instant::now();
                due = written + RENEW_INTERVAL;
                let error = write(&leases, &hashes.digest(&recent)).await.err();
                let failed_before = std::mem::replace(&mut failing, error.is_some());
                if let Some(error) = error.filter(|_| !failed_before) {
                    let why = refusal(&error, "patch leases.coordination.k8s.io");
                    warn!("the Lease {LEASE} was not written: {why}. Without it, each agent watches all Nodes");
                }
            }
        }
    }
}

async fn write(leases: &Api<Lease>, digest: &Digest) -> Result<(), kube::Error> {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": LEASE, "annotations": {ANNOTATION: digest.to_string()}},
        "spec": {"renewTime": MicroTime(Timestamp::now())},
    });
    let params = PatchParams::apply("ferrolb").force();
    let written = leases.patch(LEASE, &params, &Patch::Apply(lease)).await;
    written.map(drop)
}
