//! A node leaves its routes to the nodes that serve an address better, and the last one keeps them.

use std::time::Duration;

use ferrolb_tests::direct::{SOON, Site, V4, documents};
use ferrolb_tests::need::Need;
use ferrolb_tests::router::{Router, object, peer};
use ferrolb_tests::{need, wait};
use serde_json::json;

#[test]
fn a_router_gets_routes_only_from_the_nodes_that_serve_best() {
    need!(
        "a_router_gets_routes_only_from_the_nodes_that_serve_best",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Tool("bird")
    );
    let mut site = Site::new(&[1, 1, 0]);
    site.is_on_layer2 = false;
    site.forwarding = "nat";
    let router = Router::bird(&site.lan, &[]);
    let objects = [
        peer(json!({})),
        object("BGPAdvertisement", "all", json!({})),
    ];
    site.manifests.write("bgp.yaml", &documents(&objects));
    for other in &site.nodes[..2] {
        site.nodes[2].loses_routes_to(other);
    }
    site.start();
    wait::expect("the node without a pod network yields", SOON, || {
        let (Ok(said) | Err(said)) = site.nodes[2].command(&site.setup, &["explain", "tcp"]);
        said.contains("better-placed nodes announce the VIP")
            .then_some(())
            .ok_or(said)
    });
    router.routed(V4.ip(), &[1, 2]).unwrap();
    site.nodes[2].routes_to(&Vec::from_iter(&site.nodes));
    router.routed(V4.ip(), &[1, 2, 3]).unwrap();

    // A cordon changes no route under either policy.
    site.manifests.write(
        "lab-node-2.yaml",
        "{apiVersion: v1, kind: Node, metadata: {name: node-2}, spec: {unschedulable: true}}",
    );
    wait::until("it is cordoned", SOON, || {
        site.nodes[1].agent_log().contains("cordon changed")
    });
    let is_unmarked = || !router.ask("show route all").contains("(65535,0)");
    wait::holds(
        "no route is the last choice",
        Duration::from_secs(1),
        is_unmarked,
    )
    .unwrap();
    router.routed(V4.ip(), &[1, 2, 3]).unwrap();
    site.spec = json!({"externalTrafficPolicy": "Local"});
    site.write();
    router.routed(V4.ip(), &[1, 2]).unwrap();
    for (terminating, nodes) in [(0, &[2][..]), (1, &[1, 2])] {
        site.endpoints[terminating].is_ready = false;
        site.write();
        router.routed(V4.ip(), nodes).unwrap();
    }
}
