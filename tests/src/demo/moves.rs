//! The part of the demo in which a download outlasts an update of the ingress under `Local` and a drain, with default settings.

use std::time::Duration;

use super::download::Download;
use crate::client::mac;
use crate::cluster::{Cluster, NGINX_PORTS, select};
use crate::report::Report;
use crate::rows::{self, INGRESS};
use crate::servers::Nginx;
use crate::wait;

/// The ingress before the update.
const OLD_POD: &str = "nginx-3";
/// Its node.
pub(super) const OLD_NODE: &str = "node-3";
/// The nodes of the ingress after the update. Under `Local`, a drain needs a second node with a pod.
pub(super) const NEW_NODES: [&str; 2] = ["node-1", "node-2"];

/// Returns whether all checks passed. It ends at the first that fails.
pub(super) fn show(report: &mut Report, cluster: &mut Cluster) -> bool {
    report.title("An update of the ingress and a drain, during a download");
    let begins = format!("a download from {OLD_POD} begins, with externalTrafficPolicy: Local");
    let mut download = match Download::start(&cluster.client.netns) {
        Ok(download) => download,
        Err(error) => return report.check(&begins, Err(error.to_string())),
    };
    report.check(&begins, download.read_part())
        && report.check(
            "two new pods are ready, and the old one terminates",
            update(cluster),
        )
        && report.check("the download continues", download.read_part())
        && report.check("ferrolb drain", drain(cluster))
        && report.check("the download is complete", download.finish())
        && report.check("the old pod exits, and a new one answers", tidy_up(cluster))
}

fn update(cluster: &mut Cluster) -> Result<String, String> {
    let meta = select::ingress();
    for name in NEW_NODES {
        let node = cluster.node_mut(name);
        let mut pod = node.pod(&format!("nginx-new-{}", node.number));
        let nginx = Nginx::start(&mut pod, cluster.folder(), NGINX_PORTS.0, NGINX_PORTS.1);
        cluster.manifests.pod(cluster.node(name), &pod, &meta, true);
        cluster.nginx.push(nginx);
        cluster.pods.push(pod);
    }
    let old = cluster.pods.iter().find(|pod| pod.name == OLD_POD);
    let old = old.ok_or("the old pod is missing")?;
    cluster
        .manifests
        .terminating_pod(cluster.node(OLD_NODE), old, &meta);
    moved_from(cluster, OLD_NODE)
}

fn drain(cluster: &Cluster) -> Result<String, String> {
    let owner = wait::value("one announcer", Duration::from_secs(10), || {
        cluster.announcer(INGRESS.into())
    })?;
    cluster.node(&owner).set_drained(&cluster.setup, true)?;
    moved_from(cluster, &owner)
}

/// Waits until another node has the address, and the client sends to that node.
fn moved_from(cluster: &Cluster, former: &str) -> Result<String, String> {
    wait::value("the address moves", Duration::from_secs(10), || {
        let owner = cluster.announcer(INGRESS.into())?;
        (owner != former && client_sends_to(cluster, &owner))
            .then(|| format!("{INGRESS} moves from {former} to {owner}"))
            .ok_or(owner)
    })
}

/// Whether the client has this node's MAC for the address of the ingress.
pub(super) fn client_sends_to(cluster: &Cluster, node: &str) -> bool {
    let entry = cluster
        .client
        .netns
        .sh("ip", &["neigh", "show", &INGRESS.to_string()]);
    entry.contains(&mac(cluster.node(node).netns(), "eth0"))
}

fn tidy_up(cluster: &mut Cluster) -> Result<String, String> {
    cluster.manifests.remove_pod(OLD_POD);
    cluster.pods.retain(|pod| pod.name != OLD_POD);
    set_drained(cluster, false)?;
    rows::ingress(cluster, false)
}

/// Drains or undrains the nodes of the new pods.
pub(super) fn set_drained(cluster: &Cluster, is: bool) -> Result<(), String> {
    NEW_NODES
        .iter()
        .try_for_each(|name| cluster.node(name).set_drained(&cluster.setup, is))
}
