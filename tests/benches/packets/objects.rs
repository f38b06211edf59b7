//! The benchmark's IPs and Kubernetes objects. The objects are JSON text, because unoptimised `serde_json` is slow under emulation.

use std::net::Ipv4Addr;

/// The index of the measured node, and of its pod.
pub(crate) const LOCAL: usize = 0;
/// The index of the other node, and of its pod.
pub(crate) const REMOTE: usize = 1;
/// The number of Services that have a VIP and receive traffic. The other Services have only a ClusterIP.
pub(crate) const LOAD_BALANCERS: usize = 20;
pub(crate) const PORT: u16 = 8000;
pub(crate) const CLIENT_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);
pub(crate) const POOL: &str = "192.0.2.96/27";
pub(crate) const POD_CIDR: &str = "10.244.0.0/16";

pub(crate) fn node_ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, 1 + node as u8)
}

pub(crate) fn pod_ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, 1 + node as u8, 1)
}

fn vip(service: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, 101 + service as u8)
}

fn endpoint_node(service: usize) -> usize {
    if service < LOAD_BALANCERS / 2 {
        LOCAL
    } else {
        REMOTE
    }
}

/// The VIPs of the Services whose endpoint is on `node`.
pub(crate) fn vips(node: usize) -> Vec<Ipv4Addr> {
    (0..LOAD_BALANCERS)
        .filter(|&service| endpoint_node(service) == node)
        .map(vip)
        .collect()
}

pub(crate) fn service(index: usize) -> String {
    let cluster_ip = Ipv4Addr::from(Ipv4Addr::new(10, 96, 0, 101).to_bits() + index as u32);
    let (kind, status) = if index < LOAD_BALANCERS {
        let vip = vip(index);
        (
            format!(r#""type": "LoadBalancer", "loadBalancerIP": "{vip}""#),
            format!(r#""loadBalancer": {{"ingress": [{{"ip": "{vip}"}}]}}"#),
        )
    } else {
        (r#""type": "ClusterIP""#.to_owned(), String::new())
    };
    format!(
        r#"{{"apiVersion": "v1", "kind": "Service", "metadata": {{"name": "s{index}", "namespace": "default"}},
        "spec": {{{kind}, "clusterIP": "{cluster_ip}", "ports": [{{"port": {PORT}, "protocol": "TCP"}}]}}, "status": {{{status}}}}}"#
    )
}

pub(crate) fn slice(index: usize) -> String {
    let (ip, node) = (pod_ip(endpoint_node(index)), endpoint_node(index) + 1);
    format!(
        r#"{{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {{"name": "s{index}", "namespace": "default", "labels": {{"kubernetes.io/service-name": "s{index}"}}}},
        "ports": [{{"name": "", "port": {PORT}, "protocol": "TCP"}}], "endpoints": [{{"addresses": ["{ip}"], "nodeName": "node-{node}"}}]}}"#
    )
}
