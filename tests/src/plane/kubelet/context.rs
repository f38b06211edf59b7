//! What the kubelet's tasks share, and how they retry requests to the API server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1 as core;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use super::servers::Servers;
use crate::pod_net::PodNet;

/// The pause before a request that the API server refused or did not receive is retried.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// A node's data that matter to its pods.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) net: PodNet,
    pub(super) addresses: Vec<IpAddr>,
}

/// State that all of its tasks share.
pub(super) struct Context {
    pub(super) client: Client,
    pub(super) places: BTreeMap<String, Place>,
    pub(super) servers: Servers,
    pub(super) turn: AtomicUsize,
    pub(super) problems: Mutex<Vec<String>>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Context({:?}, {:?})", self.places.keys(), self.servers)
    }
}

impl Context {
    /// Creates a Node and removes the taint that admission adds to new nodes, which a node lifecycle controller would do.
    pub(super) async fn register(&self, object: &serde_json::Value) {
        let nodes: Api<core::Node> = Api::all(self.client.clone());
        let node: core::Node =
            serde_json::from_value(object.clone()).expect("it is a Node's shape");
        let name = node.metadata.name.clone().unwrap_or_default();
        let (post, patch) = (PostParams::default(), PatchParams::default());
        self.insist(&name, || async {
            nodes.create(&post, &node).await.map(drop)
        })
        .await;
        let tidy = json!({ "metadata": { "labels": object["metadata"]["labels"] }, "spec": { "taints": null } });
        let tidy = Patch::Merge(&tidy);
        self.insist(&name, || async {
            nodes.patch(&name, &patch, &tidy).await.map(drop)
        })
        .await;
    }

    /// Retries until it succeeds, or until the API server reports that it cannot: the object is gone, exists already, or was
    /// replaced by another.
    pub(super) async fn insist<F: Future<Output = kube::Result<()>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) {
        loop {
            match attempt().await {
                Ok(()) => return,
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => return,
                Err(kube::Error::Api(status)) if matches!(status.code, 400 | 422) => {
                    return self.problem(format!("{what}: {}", status.message));
                }
                // Unreachable, or not permitted yet.
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    pub(super) fn problem(&self, text: String) {
        eprintln!("kubelet: {text}");
        let problems = self.problems.lock();
        problems.unwrap_or_else(PoisonError::into_inner).push(text);
    }
}
