//! Fields that each decide one thing about a packet, as Kubernetes' conformance tests have them.

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::{Protocol, Service};

use crate::datapath::kernel::memory::{Outcome, Source};
use crate::testing::{Harness, balanced, ip, port, proxy_config, served, service};

const CLUSTER_IP: &str = "10.96.0.1";
const VIP: &str = "198.51.100.8";

/// A load balancer without node ports, served by b1.
fn harness() -> (Harness, Service) {
    let (mut harness, mut web) = (Harness::on("A"), balanced(service("web"), VIP));
    web.cluster_ips = vec![ip(CLUSTER_IP)];
    harness.change(served(&web, &["b1"]));
    (harness, web)
}

fn from_a_pod(harness: &mut Harness, to: &str, protocol: Protocol) -> Outcome {
    harness.send(ip("a1"), (ip(to), 80).into(), protocol)
}

#[test]
fn a_load_balancer_without_node_ports_is_served_at_its_two_addresses_alone() {
    let (mut harness, _) = harness();
    assert_eq!(harness.kernel.held.servers.len(), 2);
    assert!(matches!(
        from_a_pod(&mut harness, VIP, Protocol::Tcp),
        Outcome::Delivered(..)
    ));
}

#[test]
fn an_address_with_ip_mode_proxy_is_left_to_that_proxy() {
    let (mut harness, mut web) = harness();
    web.ingress[0].vip = false;
    harness.change(served(&web, &["b1"]));
    assert_eq!(
        from_a_pod(&mut harness, VIP, Protocol::Tcp),
        Outcome::Forwarded
    );
}

#[test]
fn masquerade_all_hides_pods_too() {
    let (mut harness, _) = harness();
    for all in [true, false] {
        let mut config = proxy_config();
        config.masquerade_all = all;
        harness.change(vec![Change::Upsert(Object::ProxyConfig(config.into()))]);
        let seen = from_a_pod(&mut harness, CLUSTER_IP, Protocol::Tcp);
        assert!(
            matches!(seen, Outcome::Delivered(_, source) if (source != Source::Kept) == all),
            "{seen:?}"
        );
    }
}

#[test]
fn a_protocol_that_is_removed_from_a_port_is_refused_and_the_other_stays() {
    let (mut harness, mut web) = harness();
    let answers = |harness: &mut Harness| {
        let seen = [Protocol::Tcp, Protocol::Udp]
            .map(|protocol| from_a_pod(harness, CLUSTER_IP, protocol));
        seen.map(|seen| matches!(seen, Outcome::Delivered(..)))
    };
    web.ports.push(port(80, Protocol::Udp));
    web.ports[1].name = "udp".into();
    harness.change(served(&web, &["b1"]));
    assert_eq!(answers(&mut harness), [true, true]);
    web.ports.remove(0);
    harness.change(served(&web, &["b1"]));
    assert_eq!(answers(&mut harness), [false, true]);
    assert_eq!(
        from_a_pod(&mut harness, CLUSTER_IP, Protocol::Tcp),
        Outcome::Reset
    );
}
