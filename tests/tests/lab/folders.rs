//! Members whose folders of manifests differ.

use std::time::Duration;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::manifests::Manifests;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::{AgentSource, PodLinks, problems};
use ferrolb_tests::rows::{DNS, WEB};
use ferrolb_tests::{client, need, wait};

const WHILE: Duration = Duration::from_secs(40);

#[test]
fn a_leader_with_an_empty_folder_frees_no_address_and_is_named_by_the_others() {
    need!(
        "a_leader_with_an_empty_folder_frees_no_address_and_is_named_by_the_others",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    let setup = cluster.setup.clone();
    for node in &mut cluster.nodes[1..] {
        node.start_agent(&setup);
    }
    cluster.settled(&[WEB, DNS]).unwrap();

    let own = Manifests::empty(&cluster.folder().join("own"));
    let mut first = setup.clone();
    first.source = AgentSource::Manifests(own.path().to_owned());
    cluster.nodes[0].start_agent(&first);
    let said = |cluster: &Cluster| {
        let all = problems(&cluster.nodes[1].status(&setup).unwrap());
        serde_json::to_string(&all).unwrap()
    };
    wait::expect("the first node is named", WHILE, || {
        let said = said(&cluster);
        let is_named =
            said.contains("node-1") && said.contains("is missing Service default/web-svc, ");
        is_named.then_some(()).ok_or(said)
    });
    assert!(
        cluster.nodes[0]
            .agent_log()
            .contains("this node allocates addresses")
    );
    let has_address = |cluster: &Cluster| {
        let has = cluster.external_ips(&cluster.nodes[1], "default", "web-svc-lb");
        has.unwrap() == [WEB]
    };
    wait::holds("the address stays", Duration::from_secs(3), || {
        has_address(&cluster)
    })
    .unwrap();

    // The leader also chooses the next owner of an address that it does not know.
    let owner = cluster
        .announcer_as_seen_by(&cluster.nodes[1], WEB.into())
        .unwrap();
    let other = if owner == "node-2" {
        "node-3"
    } else {
        "node-2"
    };
    cluster.lan.unplug(&cluster.node(&owner).host);
    let mac = client::mac(cluster.node(other).netns(), "eth0");
    wait::expect("the other node takes over", WHILE, || {
        let macs = client::arp(&cluster.client.netns, WEB);
        (macs == [mac.clone()]).then_some(()).ok_or(macs)
    });
    cluster.lan.replug(&cluster.node(&owner).host);

    let all = format!("{}/.", cluster.manifests.path().display());
    cluster
        .client
        .netns
        .sh("cp", &["-r", &all, own.path().to_str().unwrap()]);
    wait::expect("no problem is left", WHILE, || {
        let said = said(&cluster);
        (said == "[]").then_some(()).ok_or(said)
    });
    assert!(has_address(&cluster));

    for folder in [&own, &cluster.manifests] {
        folder.remove("web-svc-lb.yaml");
    }
    let next = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: next}}, spec: {{type: LoadBalancer, loadBalancerIP: {WEB}, ports: [{{port: 80}}]}}}}"
    );
    for folder in [&own, &cluster.manifests] {
        folder.write("next.yaml", &next);
    }
    wait::expect(
        "a Service that all have deleted frees its address",
        WHILE,
        || {
            let has = cluster.external_ips(&cluster.nodes[1], "default", "next")?;
            (has == [WEB]).then_some(()).ok_or(format!("{has:?}"))
        },
    );
}
