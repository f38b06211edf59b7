//! Fields that each decide one thing about a packet, as Kubernetes' conformance tests have them.

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::{Protocol, Service};

use crate::kernel::memory::{Outcome, Source};
use crate::testing::{World, balanced, ip, port, proxy_config, served, service};

const CLUSTER_IP: &str = "10.96.0.1";
const VIP: &str = "198.51.100.8";

/// A load balancer without node ports, served by b1.
fn world() -> (World, Service) {
    let (mut world, mut web) = (World::on("A"), balanced(service("web"), VIP));
    web.cluster_ips = vec![ip(CLUSTER_IP)];
    world.change(served(&web, &["b1"]));
    (world, web)
}

fn from_a_pod(world: &mut World, to: &str, protocol: Protocol) -> Outcome {
    world.send(ip("a1"), (ip(to), 80).into(), protocol)
}

#[test]
fn a_load_balancer_without_node_ports_is_served_at_its_two_addresses_alone() {
    let (mut world, _) = world();
    assert_eq!(world.kernel.held.servers.len(), 2);
    assert!(matches!(
        from_a_pod(&mut world, VIP, Protocol::Tcp),
        Outcome::Delivered(..)
    ));
}

#[test]
fn an_address_with_ip_mode_proxy_is_left_to_that_proxy() {
    let (mut world, mut web) = world();
    web.ingress[0].vip = false;
    world.change(served(&web, &["b1"]));
    assert_eq!(
        from_a_pod(&mut world, VIP, Protocol::Tcp),
        Outcome::Forwarded
    );
}

#[test]
fn masquerade_all_hides_pods_too() {
    let (mut world, _) = world();
    for all in [true, false] {
        let mut config = proxy_config();
        config.masquerade_all = all;
        world.change(vec![Change::Upsert(Object::ProxyConfig(config.into()))]);
        let seen = from_a_pod(&mut world, CLUSTER_IP, Protocol::Tcp);
        assert!(
            matches!(seen, Outcome::Delivered(_, source) if (source != Source::Kept) == all),
            "{seen:?}"
        );
    }
}

#[test]
fn a_protocol_that_is_removed_from_a_port_is_refused_and_the_other_stays() {
    let (mut world, mut web) = world();
    let answers = |world: &mut World| {
        let seen =
            [Protocol::Tcp, Protocol::Udp].map(|protocol| from_a_pod(world, CLUSTER_IP, protocol));
        seen.map(|seen| matches!(seen, Outcome::Delivered(..)))
    };
    web.ports.push(port(80, Protocol::Udp));
    web.ports[1].name = "udp".into();
    world.change(served(&web, &["b1"]));
    assert_eq!(answers(&mut world), [true, true]);
    web.ports.remove(0);
    world.change(served(&web, &["b1"]));
    assert_eq!(answers(&mut world), [false, true]);
    assert_eq!(
        from_a_pod(&mut world, CLUSTER_IP, Protocol::Tcp),
        Outcome::Reset
    );
}
