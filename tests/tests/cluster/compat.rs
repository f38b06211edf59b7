//! The controller's released background tasks, against a real API server.

use std::time::Duration;

use ferrolb_controller::cluster::{key, lease};
use ferrolb_tests::wait;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use serde_json::json;

use crate::{needs, shared};

const NAMESPACE: &str = "released-tasks";
const SOON: Duration = Duration::from_secs(20);

#[test]
fn the_released_tasks_create_the_key_and_follow_the_leases() {
    needs!("the_released_tasks_create_the_key_and_follow_the_leases");
    let (plane, _guard) = shared();
    plane.kubectl(&["create", "namespace", NAMESPACE]);
    let (runtime, client) = plane.administrator();
    let (found, (label, value)) = ("192.0.2.1=gateway", lease::LABEL);
    let of_agent = json!({
        "metadata": {"name": "a", "labels": {label: value}, "annotations": {lease::FOUND: found}},
        "spec": {"renewTime": MicroTime(Timestamp::now())},
    });
    let of_agent: Lease = serde_json::from_value(of_agent).unwrap();
    let leases = Api::namespaced(client.clone(), NAMESPACE);
    runtime
        .block_on(leases.create(&Default::default(), &of_agent))
        .unwrap();

    let (sender, owners) = tokio::sync::watch::channel(Default::default());
    runtime.spawn(lease::follow(client.clone(), NAMESPACE.into(), sender));
    runtime.spawn(async move { key::keep(&client, NAMESPACE, "members").await });
    let checks = runtime.spawn_blocking(move || {
        wait::until("the Lease is read", SOON, || {
            lease::text(&owners.borrow()).as_deref() == Some(found)
        });
        let secret = format!("/api/v1/namespaces/{NAMESPACE}/secrets/members");
        let secret = wait::expect("the Secret exists", SOON, || plane.get(&secret));
        assert!(secret["data"][key::FIELD].is_string());
    });
    runtime.block_on(checks).unwrap();
}
