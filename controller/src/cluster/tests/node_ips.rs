//! Node IPs as load-balancer IPs.

use ferrolb_api::Family;
use ferrolb_api::change::Change;
use ferrolb_api::internal::{NODE_IPS_CLASS, STATUS_MANAGER};
use ferrolb_api::object::Object;
use ferrolb_api::view::{Node, Protocol};

use super::harness::Harness;
use super::pools;
use crate::testing::*;

const BOTH: &str = "192.0.2.1,192.0.2.2";
const K3S: &str = "svccontroller.k3s.cattle.io";

fn node(number: u8, edit: impl FnOnce(&mut Node)) -> Change {
    let mut node = Node {
        name: format!("n{number}"),
        internal_ips: ips(&format!("192.0.2.{number},2001:db8::{number}")),
        ..Node::default()
    };
    edit(&mut node);
    Change::Upsert(Object::Node(node.into()))
}

fn web(name: &str, port: u16) -> Builder {
    let cluster_ip = format!("10.96.0.{}", name.bytes().last().unwrap());
    service(name)
        .cluster_ip(&cluster_ip)
        .port(Protocol::Tcp, port)
}

fn cluster(services: Vec<Builder>) -> Harness {
    let nodes = vec![node(1, |_| ()), node(2, |_| ())];
    let mut harness = Harness::new([nodes, pools()].concat(), services);
    harness.node_ips = true;
    harness
}

fn shown<const N: usize>(harness: &Harness, names: [&str; N]) -> [String; N] {
    names.map(|name| harness.server().shows(name))
}

#[tokio::test(start_paused = true)]
async fn the_option_applies_to_services_that_neither_have_nor_request_a_pool_ip() {
    let mut harness = cluster(vec![web("a/1", 1), web("a/2", 2).class(NODE_IPS_CLASS)]);
    harness.node_ips = false;
    harness.restart(vec![]).await;
    harness.node_ips = true;
    harness.restart(vec![]).await;
    harness.apply(web("a/3", 3)).await;
    harness.apply(web("a/4", 4).pool("default")).await;
    harness.apply(web("a/5", 5).class("other")).await;
    assert_eq!(
        shown(&harness, ["a/1", "a/2", "a/3", "a/4", "a/5"]),
        ["172.17.255.1", BOTH, BOTH, "172.17.255.2", ""]
    );
    harness.node_ips = false;
    harness.restart(vec![]).await;
    assert_eq!(shown(&harness, ["a/2", "a/3"]), [BOTH, "172.17.255.3"]);
    harness.apply(web("a/2", 2).cluster_only()).await;
    assert_eq!(harness.server().noted("a/2"), None);
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_families_external_ips_readiness_and_endpoints() {
    let dual = web("a/1", 1)
        .cluster_ip("fd96::1,10.96.0.1")
        .family(Family::V6);
    let harness = cluster(vec![dual, web("a/2", 2).local("app=web")])
        .start()
        .await;
    let both = || shown(&harness, ["a/1", "a/2"]);
    assert_eq!(both(), ["2001:db8::1,2001:db8::2,192.0.2.1,192.0.2.2", ""]);
    harness.other(put_endpoint("a/2", "10.244.1.1")).await;
    assert_eq!(both()[1], "192.0.2.1");
    harness
        .other(node(2, |n| n.external_ips = ips("203.0.113.2")))
        .await;
    assert_eq!(both(), ["203.0.113.2", "192.0.2.1"]);
    harness.other(node(2, |n| n.unready = true)).await;
    assert_eq!(both()[0], "2001:db8::1,192.0.2.1");
    harness.other(drop_node("n1")).await;
    assert_eq!(both(), ["", ""]);
    assert!(harness.reported().concat().contains("no ready node"));
}

#[tokio::test(start_paused = true)]
async fn node_pools_apply_only_with_enablelb_and_let_services_use_the_same_port() {
    let in_pool = |name, pool| web(name, 80).labelled(&format!("{K3S}/lbpool={pool}"));
    let labelled = |number, is_enabled, pool| {
        let text = format!("{K3S}/enablelb={is_enabled},{K3S}/lbpool={pool}");
        node(number, |node| node.labels = labels(&text))
    };
    let services = vec![in_pool("a/1", "x"), in_pool("a/2", "y"), web("a/3", 81)];
    let harness = cluster(services).start().await;
    let all = || shown(&harness, ["a/1", "a/2", "a/3"]);
    assert_eq!(all(), [BOTH, "", BOTH]);
    harness.other(labelled(1, true, "x")).await;
    assert_eq!(all(), ["192.0.2.1", "", "192.0.2.1"]);
    harness.other(labelled(2, true, "y")).await;
    assert_eq!(all(), ["192.0.2.1", "192.0.2.2", BOTH]);
    harness.other(labelled(1, false, "x")).await;
    assert_eq!(all(), ["", "192.0.2.2", "192.0.2.2"]);
}

#[tokio::test(start_paused = true)]
async fn a_mistyped_node_label_is_reported_with_the_expected_value() {
    let pooled = web("a/2", 81).labelled(&format!("{K3S}/lbpool=x"));
    let harness = cluster(vec![web("a/1", 80), pooled]).start().await;
    let mistyped = labels(&format!("{K3S}/enablelb=True"));
    harness.other(node(1, |node| node.labels = mistyped)).await;
    let reported = harness.reported().concat();
    for expected in ["none has the value `true`", "/lbpool=x: label a Node"] {
        assert!(reported.contains(expected), "{reported}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_without_pods_keeps_its_port_through_an_edit_of_a_rival_and_a_restart() {
    let services = vec![web("a/1", 81), web("a/2", 80).local("app=web")];
    let mut harness = cluster(services).start().await;
    harness.apply(web("a/1", 80)).await;
    let message = "port 80/TCP of the node IPs belongs to Service a/2";
    assert!(harness.reported().concat().contains(message));
    assert_eq!(harness.writes().len(), 3);
    harness.restart(vec![]).await;
    assert_eq!(harness.writes(), []);
    assert_eq!(harness.server().shows("a/1"), "");
    harness.delete("a/2").await;
    assert_eq!(harness.server().shows("a/1"), BOTH);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_from_service_lb_changes_no_ip() {
    let label = format!("{STATUS_MANAGER}=k3s");
    let of_k3s = |name, port| web(name, port).shown(BOTH).labelled(&label);
    let leftover = of_k3s("a/3", 443).asks("192.0.2.1");
    let mut harness = cluster(vec![web("a/1", 80), of_k3s("a/2", 80), leftover]);
    for (keeps_foreign, writes) in [(true, 1), (false, 2)] {
        harness.keeps_foreign = keeps_foreign;
        harness.restart(vec![]).await;
        assert_eq!(harness.writes().len(), writes);
        assert_eq!(shown(&harness, ["a/1", "a/2", "a/3"]), ["", BOTH, BOTH]);
    }
    for event in harness.reported() {
        assert!(
            event.starts_with("a/1 AllocationFailed: PortClash"),
            "{event}"
        );
    }
}
