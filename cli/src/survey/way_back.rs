//! Finds Service features that only ferrolb provides, which `migrate undo` would lose. Pure.

use kube::ResourceExt;
use kube::core::DynamicObject;

use super::facts::Node;
use super::targets::addresses;

/// Prefixes of the Service annotations that MetalLB and kube-proxy ignore.
const IGNORED: [&str; 4] = [
    "kube-vip.io/loadbalancerIPs",
    "ferrolb.io/",
    "lbipam.cilium.io/",
    "io.cilium/lb-ipam-",
];
const MAX_WARNINGS: usize = 10;

pub(super) fn warnings(services: &[DynamicObject], nodes: &[Node]) -> Vec<String> {
    let is_ignored = |name: &&String| IGNORED.iter().any(|prefix| name.starts_with(prefix));
    let warning = |service: &DynamicObject| {
        let name = format!("Service {}/{}", service.namespace()?, service.name_any());
        if let Some(ip) =
            addresses(service).find(|ip| nodes.iter().any(|node| node.address == Some(*ip)))
        {
            return Some(format!(
                "{name} has the address {ip} of a node. kube-proxy does not protect that node's ports, and in ipvs mode cuts it off"
            ));
        }
        let annotation = service.annotations().keys().find(is_ignored)?;
        Some(format!(
            "{name} has the annotation {annotation}, which MetalLB and kube-proxy ignore. If the Service shares a VIP through this \
             annotation, it may get a different VIP"
        ))
    };
    services
        .iter()
        .filter_map(warning)
        .take(MAX_WARNINGS)
        .collect()
}
