//! Who the members are, as the real control plane tells the nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need::Need;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::wait;

use crate::needs;
use crate::story::{SOON, Story, status};

#[test]
fn a_node_of_the_cluster_without_an_agent_is_not_a_member() {
    needs!("a_node_of_the_cluster_without_an_agent_is_not_a_member");
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    // No kubelet runs there, so the DaemonSet's pod never gets an address.
    let node = "apiVersion: v1\nkind: Node\nmetadata: {name: without-agent}\n\
                status: {addresses: [{type: InternalIP, address: 192.0.2.9}]}\n";
    cluster.manifests.write("node.yaml", node);
    let file = cluster.manifests.path().join("node.yaml");
    plane.kubectl(&["create", "-f", &file.display().to_string()]);
    cluster.start_controller();
    cluster.start_nodes();
    let expected: BTreeSet<&str> = cluster.nodes.iter().map(|n| n.name.as_str()).collect();
    for node in &cluster.nodes {
        wait::expect("each node counts those with an agent", SOON, || {
            let status = node.status(&cluster.setup)?;
            let members = status["members"].as_array().into_iter().flatten();
            let names: BTreeSet<&str> = members.filter_map(|m| m["name"].as_str()).collect();
            if names == expected {
                Ok(())
            } else {
                Err(format!("{names:?}"))
            }
        });
    }
}

#[test]
fn a_node_whose_port_is_blocked_is_named_in_the_status_of_the_cluster() {
    const NAME: &str = "a_node_whose_port_is_blocked_is_named_in_the_status_of_the_cluster";
    needs!(NAME);
    ferrolb_tests::need!(NAME, Need::Nft);
    let story = Story::begin();
    let node = &story.cluster.nodes[0];
    node.netns().nft(
        "table ip firewall { chain input { type filter hook input priority 0; udp dport 7947 drop; }; }",
    );
    let says = format!(
        "node {}: this node receives nothing from any other member",
        node.name
    );
    wait::expect("the status names the node and the port", SOON, || {
        let shown = status(&story, &[]);
        let mut lines = shown.lines();
        let named = lines.any(|line| line.contains(&says) && line.contains("UDP port 7947"));
        named.then_some(()).ok_or(shown)
    });
}
