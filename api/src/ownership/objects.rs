//! Extracts the IPs of Services, Nodes and EndpointSlices.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::view::{EndpointSlice, Node, Service};

/// The Service whose endpoints are the API servers.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");

/// The role that an IP has in a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    ClusterIp,
    LoadBalancer,
    External,
}

pub(super) fn uses(service: Option<&Service>) -> BTreeSet<(IpAddr, Use)> {
    let Some(service) = service else {
        return BTreeSet::new();
    };
    let vips = service.vips().filter(|_| service.is_load_balancer());
    let of = |addresses: &[IpAddr], what| {
        let all: Vec<_> = addresses.iter().map(|a| (*a, what)).collect();
        all
    };
    of(&service.cluster_ips, Use::ClusterIp)
        .into_iter()
        .chain(vips.map(|a| (a, Use::LoadBalancer)))
        .chain(of(&service.external_ips, Use::External))
        .collect()
}

pub(super) fn node_addresses(node: Option<&Node>) -> BTreeSet<IpAddr> {
    let both = node
        .into_iter()
        .flat_map(|n| n.internal_ips.iter().chain(&n.external_ips));
    both.copied().collect()
}

/// Whether the endpoints of an EndpointSlice are the API servers.
pub fn is_api(slice: &EndpointSlice) -> bool {
    (slice.service.namespace(), slice.service.name()) == API_SERVICE
}

pub(super) fn pod_endpoints(slice: Option<&EndpointSlice>) -> BTreeSet<IpAddr> {
    let endpoints = slice.into_iter().filter(|s| !is_api(s));
    let endpoints = endpoints.flat_map(|s| &s.endpoints);
    let pods = endpoints.filter(|e| e.node.is_some());
    pods.map(|e| e.address).collect()
}

pub(super) fn api_servers(slice: Option<&EndpointSlice>) -> BTreeSet<(IpAddr, u16)> {
    let slices = slice.into_iter().filter(|s| is_api(s));
    slices
        .flat_map(|s| {
            let all = s.endpoints.iter();
            all.flat_map(|e| s.ports.iter().map(|p| (e.address, p.port)))
        })
        .collect()
}
