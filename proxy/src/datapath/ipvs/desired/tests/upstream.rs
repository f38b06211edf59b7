//! Regression tests for kube-proxy bugs. Each names the issues of kubernetes/kubernetes that report it.

use std::net::SocketAddr;

use ferrolb_api::view::{Protocol, Service, TrafficPolicy};

use crate::config::NODE_PORTS;
use crate::datapath::ipvs::rules::table;
use crate::datapath::kernel::memory::Outcome;
use crate::linux::nft::rule::Statement;
use crate::testing::{
    Harness, balanced, endpoint, ip, port, served, service, slice, upsert_service, upsert_slice,
};

const CLUSTER_IP: &str = "10.96.0.1";
const VIP: &str = "198.51.100.8";

/// A load balancer with a ClusterIP.
fn web() -> Service {
    let mut web = balanced(service("web"), VIP);
    web.cluster_ips = vec![ip(CLUSTER_IP)];
    web
}

/// Node A, on which the Service has these endpoints.
fn harness(service: &Service, hosts: &[&str]) -> Harness {
    let mut harness = Harness::on("A");
    harness.change(served(service, hosts));
    harness
}

/// The outcome of a new connection.
fn connect(harness: &mut Harness, from: &str, to: &str, port: u16) -> Outcome {
    harness.send(ip(from), SocketAddr::new(ip(to), port), Protocol::Tcp)
}

/// The endpoint that a new connection reaches.
fn reached(harness: &mut Harness, from: &str, to: &str) -> SocketAddr {
    match connect(harness, from, to, 80) {
        Outcome::Delivered(endpoint, _) => endpoint,
        other => panic!("{from} to {to}: {other:?}"),
    }
}

/// The weights of the real servers on an address, by protocol and endpoint.
fn weights(harness: &Harness, protocol: Protocol) -> Vec<(SocketAddr, u32)> {
    let servers = harness.kernel.held.servers.iter();
    let of = servers.filter(|(id, _)| {
        matches!(id, crate::linux::ipvs::VirtualServerId::Address { addr, protocol: p, .. }
            if *addr == ip(CLUSTER_IP) && *p == protocol)
    });
    let reals = of.flat_map(|(_, (_, reals))| reals.values());
    reals.map(|real| (real.addr, real.weight)).collect()
}

/// #72236
#[test]
fn services_of_the_host_are_not_exposed_on_service_addresses() {
    let mut harness = harness(&web(), &["a1"]);
    for from in ["client", "A", "a2", "b1"] {
        for to in [CLUSTER_IP, VIP] {
            assert_eq!(
                connect(&mut harness, from, to, 22),
                Outcome::Reset,
                "{from} to {to}"
            );
        }
    }
}

/// #71514, #76664
#[test]
fn udp_does_not_stay_with_an_endpoint_that_has_stopped_serving() {
    let mut dns = web();
    dns.ports = vec![port(53, Protocol::Udp)];
    let mut harness = harness(&dns, &["a1", "a2"]);
    let mut going = endpoint("a1");
    (going.ready, going.serving, going.terminating) = (false, false, true);
    harness.change(vec![upsert_slice(slice(&dns, vec![going, endpoint("a2")]))]);
    let left = weights(&harness, Protocol::Udp);
    assert_eq!(left.len(), 1);
    assert!(
        left.iter().all(|(addr, _)| addr.ip() == ip("a2")),
        "{left:?}"
    );
}

/// #84322
#[test]
fn a_client_with_affinity_is_not_pinned_to_a_dead_pod() {
    let mut sticky = web();
    sticky.affinity_seconds = Some(10_800);
    let mut harness = harness(&sticky, &["a1", "a2"]);
    let first = reached(&mut harness, "client", VIP);
    let rest = ["a1", "a2"].into_iter().find(|host| ip(host) != first.ip());
    let rest = endpoint(rest.unwrap());
    harness.change(vec![upsert_slice(slice(&sticky, vec![rest.clone()]))]);
    assert_eq!(reached(&mut harness, "client", VIP).ip(), rest.address);
}

/// #89358
#[test]
fn the_timeout_of_the_affinity_is_the_one_of_the_service() {
    let mut sticky = web();
    for seconds in [60, 90] {
        sticky.affinity_seconds = Some(seconds);
        let harness = harness(&sticky, &["a1"]);
        let servers = harness.kernel.held.servers.values();
        let timeouts: Vec<_> = servers
            .filter_map(|(server, _)| server.persistence)
            .collect();
        assert_eq!(timeouts, [seconds; 2]);
    }
}

/// #92019
#[test]
fn an_endpoint_that_recovers_during_a_restart_gets_its_weight_back() {
    let web = web();
    let mut harness = harness(&web, &["a1", "a2"]);
    let mut ill = endpoint("a1");
    (ill.ready, ill.serving) = (false, false);
    harness.change(vec![upsert_slice(slice(&web, vec![ill, endpoint("a2")]))]);
    assert_eq!(weights(&harness, Protocol::Tcp)[0].1, 0);
    let both = vec![endpoint("a1"), endpoint("a2")];
    harness.state.apply(upsert_slice(slice(&web, both)));
    harness.restart();
    let weights: Vec<u32> = weights(&harness, Protocol::Tcp)
        .iter()
        .map(|w| w.1)
        .collect();
    assert_eq!(weights, [1, 1]);
}

/// #71596, #75262, #93456, #115931
#[test]
fn pods_and_the_node_reach_a_local_service_whose_endpoints_are_elsewhere() {
    let mut local = web();
    local.external_policy = TrafficPolicy::Local;
    let mut harness = harness(&local, &["b1"]);
    for from in ["A", "a1", "a2"] {
        assert_eq!(reached(&mut harness, from, VIP).ip(), ip("b1"), "{from}");
    }
    assert_eq!(connect(&mut harness, "client", VIP, 80), Outcome::Dropped);
}

/// #119656
#[test]
fn source_ranges_hold_for_the_node_itself() {
    let mut limited = web();
    limited.source_ranges = vec![ip("client").into()];
    let mut harness = harness(&limited, &["a1"]);
    reached(&mut harness, "client", VIP);
    for from in ["A", "a2"] {
        assert_eq!(
            connect(&mut harness, from, VIP, 80),
            Outcome::Dropped,
            "{from}"
        );
    }
    limited.source_ranges.push(ip("A").into());
    harness.change(vec![upsert_service(&limited)]);
    reached(&mut harness, "A", VIP);
}

/// #66966, #75290, #93175, #104679, #127410
#[test]
fn an_external_address_of_another_node_does_not_cut_that_node_off() {
    let mut thief = web();
    thief.external_ips = vec![ip("B")];
    let mut harness = harness(&thief, &["a1"]);
    assert!(!harness.kernel.held.addresses.contains(&ip("B")));
    assert_eq!(connect(&mut harness, "a1", "B", 80), Outcome::Forwarded);
}

/// #139276
#[test]
fn masquerading_never_takes_a_node_port_as_its_source_port() {
    let rules = table().chains.into_iter().flat_map(|chain| chain.rules);
    let ranges = rules
        .flat_map(|rule| rule.statements)
        .filter_map(|statement| match statement {
            Statement::Masquerade(first, last) => Some(first..=last),
            _ => None,
        });
    let ports: Vec<u16> = ranges.flatten().collect();
    assert!(!ports.is_empty() && !ports.iter().any(|port| NODE_PORTS.contains(port)));
}
