//! The part of the demo about what only direct forwarding gives: nginx sees the client's address under `Cluster`.

use std::time::Duration;

use super::moves::{NEW_NODES, OLD_NODE, client_sends_to, set_drained};
use crate::cluster::Cluster;
use crate::report::Report;
use crate::rows;
use crate::wait;

const FILE: &str = "nginx-lb.yaml";

pub(super) fn show(report: &mut Report, cluster: &Cluster) {
    report.title("Direct forwarding");
    let on = turn_on(cluster);
    if !report.check(
        "nginx-lb.yaml with externalTrafficPolicy: Cluster and ferrolb.io/forwarding: direct",
        on,
    ) {
        return;
    }
    report.check(
        "through a node without nginx, the access log shows the client source IP",
        through_old_node(cluster),
    );
}

fn turn_on(cluster: &Cluster) -> Result<String, String> {
    let text = std::fs::read_to_string(cluster.manifests.path().join(FILE))
        .map_err(|error| error.to_string())?;
    let annotated = "metadata:\n  annotations: {ferrolb.io/forwarding: direct}";
    cluster.manifests.write(
        FILE,
        &text
            .replace("Policy: Local", "Policy: Cluster")
            .replace("metadata:", annotated),
    );
    for node in &cluster.nodes {
        wait::value("every node steers", Duration::from_secs(10), || {
            let service = cluster.service(node, "ingress-nginx", "ingress-nginx")?;
            NEW_NODES
                .iter()
                .all(|name| service["direct"][0]["targets"][name] == 1)
                .then_some(())
                .ok_or(service.to_string())
        })?;
    }
    Ok(format!("every node steers to {}", NEW_NODES.join(" and ")))
}

fn through_old_node(cluster: &Cluster) -> Result<String, String> {
    set_drained(cluster, true)?;
    let moved = wait::value("the address moves", Duration::from_secs(10), || {
        client_sends_to(cluster, OLD_NODE)
            .then_some(())
            .ok_or("another node has it")
    });
    let seen = moved.and_then(|()| rows::ingress(cluster, false));
    set_drained(cluster, false)?;
    seen
}
