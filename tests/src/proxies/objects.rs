//! The Services that all contenders serve.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Instant;

use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::{NAMESPACE, place};
use crate::cluster::Cluster;

/// The port of every Service.
pub const PORT: u16 = 80;
/// The port of every endpoint.
pub const TARGET_PORT: u16 = 8000;

/// The slice of a Service, with two endpoints and whether each is ready.
pub fn slice(index: usize, endpoints: [Ipv4Addr; 2], ready: [bool; 2]) -> EndpointSlice {
    let endpoint =
        |n: usize| json!({ "addresses": [endpoints[n]], "conditions": { "ready": ready[n] } });
    let slice = json!({
        "metadata": {
            "name": format!("svc-{index}-x"),
            "labels": { "kubernetes.io/service-name": format!("svc-{index}") },
        },
        "addressType": "IPv4",
        "ports": [{ "name": "http", "port": TARGET_PORT, "protocol": "TCP" }],
        "endpoints": [endpoint(0), endpoint(1)],
    });
    serde_json::from_value(slice).unwrap()
}

/// Scattered over the lab's range, as if the API server had chosen it. Its own choice takes longer with each Service.
fn cluster_ip(index: usize) -> Ipv4Addr {
    // A prime step visits each of these addresses of `SERVICE_CIDR` once.
    let offset = index * 7919 % 65_000;
    (Ipv4Addr::new(10, 96, 1, 0).to_bits() + offset as u32).into()
}

fn service(name: &str, cluster_ip: Ipv4Addr, is_load_balancer: bool) -> Service {
    let mut spec = json!({
        "clusterIP": cluster_ip,
        "ports": [{ "name": "http", "port": PORT, "targetPort": TARGET_PORT }],
    });
    if is_load_balancer {
        spec["type"] = json!("LoadBalancer");
        spec["allocateLoadBalancerNodePorts"] = json!(false);
    }
    serde_json::from_value(json!({ "metadata": { "name": name }, "spec": spec })).unwrap()
}

/// Creates the Services with these numbers, each with its slice and its load-balancer address, if any. Returns their ClusterIPs.
pub fn create(
    cluster: &Cluster,
    numbers: Range<usize>,
    slice: impl Fn(usize) -> EndpointSlice,
    ingress: impl Fn(usize) -> Option<Ipv4Addr>,
) -> Vec<Ipv4Addr> {
    println!(
        "{}: {} Services with 2 endpoints each",
        place(),
        numbers.end
    );
    let began = Instant::now();
    let (runtime, admin) = cluster.api().plane.administrator();
    let all: Api<Service> = Api::namespaced(admin.clone(), NAMESPACE);
    let slices: Api<EndpointSlice> = Api::namespaced(admin, NAMESPACE);
    let create = async |index| -> Ipv4Addr {
        let (name, how) = (format!("svc-{index}"), PostParams::default());
        slices.create(&how, &slice(index)).await.unwrap();
        let service = service(&name, cluster_ip(index), ingress(index).is_some());
        let created = all.create(&how, &service).await.unwrap();
        if let Some(ip) = ingress(index) {
            let status = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": ip }] } } });
            let (how, patch) = (PatchParams::default(), Patch::Merge(status));
            all.patch_status(&name, &how, &patch).await.unwrap();
        }
        created.spec.unwrap().cluster_ip.unwrap().parse().unwrap()
    };
    let created = runtime.block_on(stream::iter(numbers).map(&create).buffered(16).collect());
    println!("created in {:.0?}", began.elapsed());
    created
}
