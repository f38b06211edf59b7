//! Positive evidence that a node has no other service proxy, for clusters without a recorded proxy role. A silent health port is no
//! evidence: kube-proxy may be restarting, and Cilium has no such port.

use std::net::SocketAddr;

use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::follow;
use crate::other_proxy::serves;
use crate::publish::heartbeat::PROXY;

/// Whether this node evidently has no service proxy: the API server responds directly but not at its ClusterIP, and the agents' Leases do
/// not suggest that another proxy is about to start.
pub(super) async fn has_no_proxy(client: &Client, namespace: &str) -> Result<bool, String> {
    let leases = Api::<Lease>::namespaced(client.clone(), namespace);
    let leases = match leases.list(&ListParams::default()).await {
        Ok(leases) => leases.items,
        Err(error) if follow::is_forbidden(&error) => Vec::new(),
        Err(error) => return Err(refusal(&error, "list leases").to_string()),
    };
    // Each agent's Lease records its proxy mode, even across a reboot. If all say `none`, the cluster uses another proxy, which may just
    // not have started on this node yet.
    let proxies = Vec::from_iter(leases.iter().filter_map(|l| l.annotations().get(PROXY)));
    if !proxies.is_empty() && proxies.iter().all(|proxy| *proxy == "none") {
        return Ok(false);
    }
    Ok(!serves_cluster_ips(client).await?)
}

/// Whether the API server's ClusterIP accepts connections from this node.
pub(super) async fn serves_cluster_ips(client: &Client) -> Result<bool, String> {
    let services = follow::api(client, "v1", "Service", "default");
    let named = ListParams::default().fields("metadata.name=kubernetes");
    let services = services.list(&named).await;
    let services = services.map_err(|error| refusal(&error, "list services").to_string())?;
    let ip = services
        .iter()
        .find_map(|s| s.data["spec"]["clusterIP"].as_str()?.parse().ok());
    let address = SocketAddr::new(ip.ok_or("Service default/kubernetes is missing")?, 443);
    Ok(serves(address).await)
}
