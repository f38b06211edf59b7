//! The Services that all contenders serve.

use std::net::IpAddr;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::pod::Pod;
use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};

/// The slice of a Service with both pods. Of the first Service, whose endpoint changes, only the pod `ready` takes connections.
pub(crate) fn slice(index: usize, pods: &[Pod; 2], ready: usize) -> Value {
    let endpoint = |n: usize| json!({ "addresses": [pods[n].v4], "conditions": { "ready": index > 0 || n == ready } });
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": format!("svc-{index}-x"), "namespace": "bench",
            "labels": { "kubernetes.io/service-name": format!("svc-{index}") },
        },
        "addressType": "IPv4",
        "ports": [{ "name": "http", "port": 8000, "protocol": "TCP" }],
        "endpoints": [endpoint(0), endpoint(1)],
    })
}

/// Creates the Services; returns their ClusterIPs.
pub(crate) fn create(cluster: &Cluster, pods: &[Pod; 2], services: usize) -> Vec<IpAddr> {
    let plane = &cluster.api().plane;
    plane.kubectl(&["create", "namespace", "bench"]);
    let service = |index: usize| {
        json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": format!("svc-{index}"), "namespace": "bench" },
            "spec": { "ports": [{ "name": "http", "port": 80, "targetPort": 8000 }] },
        })
    };
    let (runtime, admin) = plane.administrator();
    let all: Api<Service> = Api::namespaced(admin.clone(), "bench");
    let slices: Api<EndpointSlice> = Api::namespaced(admin, "bench");
    let create = async |index| {
        let how = PostParams::default();
        let slice = serde_json::from_value(slice(index, pods, 0)).unwrap();
        slices.create(&how, &slice).await.unwrap();
        let service = serde_json::from_value(service(index)).unwrap();
        let created = all.create(&how, &service).await.unwrap();
        created
            .spec
            .unwrap()
            .cluster_ip
            .unwrap()
            .parse::<IpAddr>()
            .unwrap()
    };
    let created = stream::iter(0..services).map(&create);
    runtime.block_on(created.buffered(8).collect())
}
