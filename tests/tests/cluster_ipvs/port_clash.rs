//! A loss that comes with IPVS, whoever programs it. IPVS finds the connection of a reply by the endpoint and the client's address and
//! port. A node that has used a port for another node's node port may later masquerade a connection to the same port and endpoint, and the
//! other node then translates replies that it should only forward.

use std::net::SocketAddr;
use std::time::Duration;

use ferrolb_tests::client::{Ask, fresh_port, http, udp};
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::documents;
use ferrolb_tests::need::Need;
use ferrolb_tests::{need, wait};
use serde_json::json;

use crate::rows::cluster;
use crate::takeover::{end, ferrolb_on, stop, synced, take_over};

const SOON: Duration = Duration::from_secs(60);
const PORT: u16 = 8000;
/// The API server does not choose such a low one by itself.
const NODE_PORT: u16 = 30_069;

/// For TCP and for UDP: whether a client of the second node is answered if it is masqueraded to a port that this node has used itself.
fn is_answered_after_a_clash(cluster: &Cluster) -> [bool; 2] {
    let [first, second] = [0, 1].map(|n| SocketAddr::from((cluster.nodes[n].host.v4, NODE_PORT)));
    let (node, client) = (cluster.nodes[1].netns(), &cluster.client.netns);
    let fresh = || Ask {
        source_port: fresh_port(),
        timeout: Duration::from_secs(1),
        ..Ask::default()
    };
    [http, udp].map(|request| {
        // This chain comes before the proxy's, which would choose the port at random.
        let masqueraded_to = |port: u16| {
            node.nft(&format!(
                "table ip clash {{ chain out {{ type nat hook postrouting priority 80; \
                 meta l4proto {{ tcp, udp }} th dport {PORT} masquerade to :{port}; }}; }}"
            ));
            let answer = client.run(move || request(second, fresh()));
            node.nft("delete table ip clash");
            answer.map(|answer| assert_eq!(answer.from, (second.ip(), port).into()))
        };
        let own = wait::expect("the node is answered", SOON, || {
            node.run(move || request(first, fresh()))
        });
        wait::expect(
            "an unused port works",
            SOON,
            || masqueraded_to(fresh_port()),
        );
        masqueraded_to(own.local.port()).is_ok()
    })
}

#[test]
fn ipvs_only_a_clash_of_ports_loses_a_connection_as_with_kube_proxy() {
    need!(
        "ipvs_only_a_clash_of_ports_loses_a_connection_as_with_kube_proxy",
        Need::Root,
        Need::Only(Datapath::Ipvs),
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Nft,
        Need::Tool("nginx"),
        Need::Tool("iptables"),
        Need::Tool("ipset")
    );
    let mut cluster = cluster();
    let mut pod = cluster.nodes[0].pod("clash");
    pod.serve(cluster.folder(), &[PORT], &[], &[PORT]);
    let mut ports = ["tcp", "udp"]
        .map(|name| json!({ "name": name, "protocol": name.to_uppercase(), "port": PORT }));
    let metadata = json!({ "name": "clash", "labels": { "kubernetes.io/service-name": "clash" } });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
        "ports": ports, "endpoints": [{ "addresses": [pod.v4], "nodeName": "node-1" }],
    });
    for port in &mut ports {
        port["nodePort"] = json!(NODE_PORT);
    }
    let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": { "type": "NodePort", "ports": ports } });
    let file = cluster.folder().join("clash.yaml");
    std::fs::write(&file, documents(&[service, slice])).unwrap();
    cluster.api().plane.apply(&file);
    let ours = is_answered_after_a_clash(&cluster);

    let node = cluster.nodes[0].netns().clone();
    let state = cluster.folder().join("node-1/state").display().to_string();
    cluster.admit_kube_proxy();
    stop(&mut cluster);
    ferrolb_on(&node, &["cleanup", "--state", &state]);
    let proxy = cluster.start_kube_proxy(0, "ipvs");
    synced(&node, &proxy);
    let theirs = is_answered_after_a_clash(&cluster);

    end(proxy);
    take_over(&mut cluster);
    ferrolb_on(&node, &["migrate", "clean", "--yes"]);
    cluster
        .api()
        .plane
        .kubectl(&["delete", "endpointslice/clash", "service/clash"]);
    ferrolb_tests::rows::serving(&cluster).unwrap();
    assert_eq!(ours, theirs, "ferrolb and kube-proxy differ");
    assert_eq!(ours, [false; 2], "docs/configure.md names this loss");
}
