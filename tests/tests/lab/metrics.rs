//! MetalLB's metrics, with the names that its dashboards ask for.

use std::time::Duration;

use ferrolb_tests::client::arp;
use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::node::PodLinks;
use ferrolb_tests::rows::{ADDRESSES, WEB};
use ferrolb_tests::wait;

const WHILE: Duration = Duration::from_secs(15);

#[test]
fn each_address_has_metallbs_metrics_on_the_node_that_announces_it() {
    need!(
        "each_address_has_metallbs_metrics_on_the_node_that_announces_it",
        Need::Root,
        Need::Ferrolb,
        Need::CoreDns,
        Need::Tool("nginx"),
        Need::Tool("arping"),
        Need::Tool("curl")
    );
    let mut cluster = Cluster::new("none", PodLinks::Routed);
    let metrics = ["--metrics-bind-address", "0.0.0.0:7472"];
    cluster.setup.extra.extend(metrics.map(str::to_owned));
    cluster.start();
    cluster.settled(&ADDRESSES).unwrap();
    assert_eq!(arp(&cluster.client.netns, WEB).len(), 1);
    let owner = cluster.announcer(WEB.into()).unwrap();
    let shown = |node: &str| {
        let url = format!("http://{}:7472/metrics", cluster.node(node).host.v4);
        cluster.client.netns.sh("curl", &["-sf", &url])
    };
    let announced = format!(
        "metallb_speaker_announced{{ip=\"{WEB}\",node=\"{owner}\",protocol=\"layer2\",service=\"default/web-svc-lb\"}} 1"
    );
    wait::expect("the address is counted", WHILE, || {
        let all = shown(&owner);
        let value = |name: &str| {
            let series = format!("metallb_layer2_{name}{{ip=\"{WEB}\"}} ");
            let line = all.lines().find_map(|line| line.strip_prefix(&*series));
            line.and_then(|value| value.parse().ok()).unwrap_or(0)
        };
        let counts = ["requests_received", "responses_sent", "gratuitous_sent"].map(value);
        let right =
            all.lines().any(|line| line == announced) && counts.iter().all(|n: &u64| *n > 0);
        right.then_some(()).ok_or(all)
    });
    for node in cluster.nodes.iter().filter(|node| node.name != owner) {
        let all = shown(&node.name);
        assert!(
            !all.contains(&format!("ip=\"{WEB}\"")),
            "{}: {all}",
            node.name
        );
    }
}
