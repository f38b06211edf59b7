//! The ports of Services at which a migration tries connections. Pure.

use std::net::{IpAddr, SocketAddr};

use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::Value;

const MAX_SERVICES: usize = 12;

/// The targets of a migration's connection tests: the first TCP port of a sample of Services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Targets {
    pub(crate) cluster_ips: Vec<SocketAddr>,
    pub(crate) load_balancers: Vec<SocketAddr>,
    pub(crate) node_ports: Vec<u16>,
}

/// Chooses the targets of a migration's connection tests: the API server's Service first, and then the Services that outside clients use.
pub(super) fn of(services: &[DynamicObject]) -> Targets {
    let number = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let mut services = Vec::from_iter(services);
    services.sort_by_key(|service| {
        (
            service.name_any() != "kubernetes",
            service.data["spec"]["type"] == "ClusterIP",
        )
    });
    let usable = services.into_iter().filter_map(|service| {
        let spec = &service.data["spec"];
        let port = spec["ports"]
            .as_array()?
            .iter()
            .find(|port| port["protocol"] == "TCP")?;
        let cluster_ip: IpAddr = spec["clusterIP"].as_str()?.parse().ok()?;
        Some((
            service,
            cluster_ip,
            number(&port["port"])?,
            number(&port["nodePort"]),
        ))
    });
    let mut targets = Targets::default();
    for (service, cluster_ip, port, node_port) in usable.take(MAX_SERVICES) {
        targets.cluster_ips.push((cluster_ip, port).into());
        targets
            .load_balancers
            .extend(addresses(service).map(|ip| SocketAddr::new(ip, port)));
        targets.node_ports.extend(node_port);
    }
    targets
}

/// The load-balancer IPs in the status of a Service.
pub(super) fn addresses(service: &DynamicObject) -> impl Iterator<Item = IpAddr> {
    let ingress = service.data["status"]["loadBalancer"]["ingress"].as_array();
    ingress
        .into_iter()
        .flatten()
        .filter_map(|entry| entry["ip"].as_str()?.parse().ok())
}
