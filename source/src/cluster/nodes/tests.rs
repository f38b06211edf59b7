#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use serde_json::{Value, json};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::digest::{ANNOTATION, Digest, MAX_NAMED_NODES};
use super::*;
use crate::Source;
use crate::cluster::testing::Server;
use crate::cluster::{ClusterSource, Settings};

const NAMESPACE: &str = "ferrolb-system";
const MOMENT: Duration = Duration::from_secs(1);
/// An agent gives up a digest within this time.
const FALLBACK: Duration = Duration::from_secs(46);

fn node(number: usize, cordoned: bool) -> Value {
    json!({"metadata": {"name": format!("n{number}")}, "spec": {"unschedulable": cordoned}})
}

/// The agent of `n0` and a controller.
struct Harness {
    server: Server,
    /// Whether each Node is cordoned, as the agent knows it.
    known: Arc<Mutex<BTreeMap<String, bool>>>,
    controller: AbortHandle,
}

impl Harness {
    async fn of(nodes: usize, server: Server) -> Self {
        (0..nodes).for_each(|number| server.put("nodes", node(number, false)));
        let agent = Agent {
            node: "n0".to_owned(),
            namespace: NAMESPACE.to_owned(),
        };
        let client = server.client();
        let mut source = ClusterSource::of_agent(&client, &Settings::default(), Some(&agent));
        let known = Arc::<Mutex<BTreeMap<String, bool>>>::default();
        let nodes = Arc::clone(&known);
        tokio::spawn(async move {
            while let Some(batch) = source.next().await {
                assert_eq!(batch.problems.unwrap_or_default(), []);
                let mut nodes = nodes.lock().unwrap();
                for change in batch.changes {
                    match change {
                        Change::Upsert(Object::Node(n)) => nodes.insert(n.name.clone(), n.draining),
                        Change::Remove(Kind::Node, key) => nodes.remove(key.name()),
                        other => panic!("{other:?}"),
                    };
                }
            }
        });
        let controller = Self::controller(&server);
        sleep(RENEW_INTERVAL + MOMENT).await;
        Self {
            server,
            known,
            controller,
        }
    }

    async fn large() -> Self {
        Self::of(100, Server::default()).await
    }

    fn controller(server: &Server) -> AbortHandle {
        tokio::spawn(publish(server.client(), NAMESPACE.to_owned())).abort_handle()
    }

    fn is_cordoned(&self, name: &str) -> Option<bool> {
        self.known.lock().unwrap().get(name).copied()
    }

    /// To how many watches the API server sends the heartbeat of another node's kubelet.
    async fn watchers(&self) -> usize {
        self.server.sent("nodes");
        self.server.put("nodes", node(1, false));
        sleep(MOMENT).await;
        self.server.sent("nodes")
    }
}

#[tokio::test(start_paused = true)]
async fn in_a_large_cluster_only_the_controller_gets_the_heartbeats_of_kubelets() {
    let harness = Harness::large().await;
    assert_eq!(harness.watchers().await, 1);
    harness.server.sent("leases");
    sleep(Duration::from_secs(600)).await;
    assert_eq!(harness.server.sent("nodes"), 0);
    assert_eq!(harness.server.sent("leases"), 40);
    assert_eq!(harness.known.lock().unwrap().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_small_cluster_has_no_digest() {
    let harness = Harness::of(MIN_NODES - 1, Server::default()).await;
    assert_eq!(harness.watchers().await, 2);
    assert_eq!(harness.server.requests("leases"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_changes_comes_or_goes_is_known_within_a_second_for_one_request() {
    let harness = Harness::large().await;
    harness.server.requests("nodes");
    harness.server.put("nodes", node(0, true));
    harness.server.put("nodes", node(2, true));
    harness.server.put("nodes", node(100, false));
    harness.server.delete("nodes", node(3, false));
    sleep(MOMENT).await;
    let known = ["n0", "n2", "n100", "n3"].map(|name| harness.is_cordoned(name));
    assert_eq!(known, [Some(true), Some(true), Some(false), None]);
    sleep(FALLBACK).await;
    assert_eq!(harness.server.requests("nodes"), 3);
    assert_eq!(harness.watchers().await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_digest_and_the_own_node_follow_an_etcd_restore() {
    let harness = Harness::large().await;
    (0..500).for_each(|number| harness.server.put("nodes", node(number % 3, true)));
    sleep(MOMENT).await;
    assert_eq!(harness.is_cordoned("n2"), Some(true));
    harness.server.restore(100);
    harness.server.disconnect();
    harness.server.put("nodes", node(3, true));
    sleep(RENEW_INTERVAL + MOMENT).await;
    let known = ["n0", "n2", "n3"].map(|name| harness.is_cordoned(name));
    assert_eq!(known, [Some(false), Some(false), Some(true)]);
}

#[tokio::test(start_paused = true)]
async fn more_changes_than_a_digest_names_are_listed() {
    let harness = Harness::large().await;
    (2..100).for_each(|number| harness.server.put("nodes", node(number, true)));
    sleep(Duration::from_secs(16)).await;
    let known = harness.known.lock().unwrap().clone();
    assert_eq!(known.values().filter(|cordoned| **cordoned).count(), 98);
}

#[tokio::test(start_paused = true)]
async fn without_a_controller_an_agent_watches_all_nodes_until_one_is_back() {
    let harness = Harness::large().await;
    harness.controller.abort();
    harness.server.put("nodes", node(2, true));
    harness.server.delete("nodes", node(3, false));
    sleep(FALLBACK).await;
    let known = ["n2", "n3"].map(|name| harness.is_cordoned(name));
    assert_eq!(known, [Some(true), None]);
    Harness::controller(&harness.server);
    sleep(FALLBACK).await;
    assert_eq!(harness.watchers().await, 2);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(harness.watchers().await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_own_node_needs_no_controller() {
    let harness = Harness::large().await;
    harness.controller.abort();
    harness.server.put("nodes", node(0, true));
    sleep(MOMENT).await;
    assert_eq!(harness.is_cordoned("n0"), Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_controller_whose_watch_fails_writes_no_digest() {
    let server = Server::default();
    (0..100).for_each(|number| server.put("nodes", node(number, false)));
    Harness::controller(&server);
    sleep(MOMENT).await;
    server.refuse("nodes", Some(403));
    // The watch that runs keeps its right.
    sleep(Duration::from_secs(121)).await;
    assert!(server.requests("leases") > 0);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(server.requests("leases"), 0);
}

#[tokio::test(start_paused = true)]
async fn with_the_permissions_of_an_earlier_version_an_agent_watches_all_nodes() {
    let server = Server::default();
    server.refuse("leases", Some(403));
    let harness = Harness::of(100, server).await;
    harness.server.put("nodes", node(2, true));
    sleep(MOMENT).await;
    assert_eq!(harness.is_cordoned("n2"), Some(true));
    harness.server.refuse("leases", None);
    sleep(Duration::from_secs(100)).await;
    assert_eq!(harness.watchers().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_digest_that_is_wrong_or_unreadable_changes_no_node() {
    for text in ["1,n2=0,nobody=7", "", "2;a later format"] {
        let harness = Harness::large().await;
        harness.controller.abort();
        let lease = json!({"metadata": {"name": LEASE, "annotations": {ANNOTATION: text}}});
        for _ in 0..FALLBACK.as_secs() {
            harness.server.put("leases", lease.clone());
            sleep(MOMENT).await;
            assert_eq!(harness.known.lock().unwrap().len(), 100, "{text}");
        }
        assert_eq!(harness.watchers().await, 1, "{text}");
    }
}

#[test]
fn a_digest_is_read_as_it_is_written_and_names_a_limited_number_of_nodes() {
    let text = "ff,a.example=1,b=0";
    assert_eq!(Digest::parse(text).unwrap().to_string(), text);
    let long = Digest::parse(&format!("ff{}", ",a=1".repeat(1000))).unwrap();
    assert_eq!(long.to_string().matches('=').count(), MAX_NAMED_NODES);
}
