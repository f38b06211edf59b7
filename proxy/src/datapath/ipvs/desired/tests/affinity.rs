//! `sessionAffinity: ClientIP`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::proxy_config::{DetectLocal, InterfaceName, ProxyConfig};
use ferrolb_api::view::{Endpoint, Protocol, Service, ServiceType, TrafficPolicy};
use proptest::prelude::*;

use super::rules::addr;
use crate::datapath::ipvs::apply::holds;
use crate::datapath::ipvs::desired::Desired;
use crate::datapath::ipvs::rules::affinity::MARKS;
use crate::datapath::kernel::memory::{From, Outcome};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::Key;
use crate::testing::{
    Harness, balanced, endpoint, ip, served, service, slice, upsert_service, upsert_slice,
};

const PODS: [&str; 5] = ["a1", "a2", "b1", "b2", "A"];
const CLIENTS: [&str; 4] = ["client", "other", "A", "a1"];

/// A Service with a ClusterIP, a load-balancer address and a node port.
fn sticky(name: &str, number: u16, seconds: u32) -> (Service, [SocketAddr; 3]) {
    let (inside, outside) = (format!("10.96.0.{number}"), format!("198.51.100.{number}"));
    let mut s = balanced(service(name), &outside);
    s.cluster_ips = vec![ip(&inside)];
    s.ports[0].node_port = Some(30000 + number);
    s.affinity_seconds = Some(seconds);
    (
        s,
        [
            addr(&inside, 80),
            addr(&outside, 80),
            addr("A", 30000 + number),
        ],
    )
}

fn reached(harness: &mut Harness, client: &str, to: SocketAddr) -> IpAddr {
    match harness.send(ip(client), to, Protocol::Tcp) {
        Outcome::Delivered(endpoint, _) => endpoint.ip(),
        other => panic!("{client} to {to}: {other:?}"),
    }
}

fn affinity_servers(harness: &Harness) -> usize {
    let ids = harness.kernel.held.servers.keys();
    ids.filter(|id| matches!(id, VirtualServerId::Fwmark { mark, .. } if MARKS.contains(mark)))
        .count()
}

#[derive(Debug, Clone)]
enum Event {
    /// A new connection, given as the indexes of a client and a Service IP.
    Connect(usize, usize),
    /// Which pods are ready.
    Endpoints(u8),
    /// Whether the external and the internal policy are Local.
    Policies(bool, bool),
    Wait(u32),
    Restart,
}

fn a_step() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => (0..CLIENTS.len(), 0..3_usize).prop_map(|(client, to)| Event::Connect(client, to)),
        2 => (1..32_u8).prop_map(Event::Endpoints),
        1 => any::<(bool, bool)>().prop_map(|(etp, itp)| Event::Policies(etp, itp)),
        2 => (1..50_u32).prop_map(Event::Wait),
        1 => Just(Event::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_client_keeps_its_endpoint_at_every_address_that_allows_it(
        steps in proptest::collection::vec(a_step(), 1..80),
    ) {
        let (mut s, addresses) = sticky("web", 8, 50);
        let (mut harness, mut pods) = (Harness::on("A"), PODS.to_vec());
        harness.clock.drain = Duration::from_secs(30);
        harness.change(served(&s, &pods));
        let mut last: BTreeMap<usize, (IpAddr, u32)> = BTreeMap::new();
        for step in steps {
            match step {
                Event::Endpoints(ready) => pods = (0..5).filter(|n| ready & 1 << n != 0).map(|n| PODS[n]).collect(),
                Event::Policies(etp, itp) => {
                    let policy = |local| if local { TrafficPolicy::Local } else { TrafficPolicy::Cluster };
                    (s.external_policy, s.internal_policy) = (policy(etp), policy(itp));
                }
                Event::Wait(seconds) => harness.kernel.now += seconds,
                Event::Restart => prop_assert_eq!(harness.restart(), []),
                Event::Connect(client, to) => {
                    let is_local = match to {
                        0 => s.internal_policy == TrafficPolicy::Local,
                        _ => s.external_policy == TrafficPolicy::Local && client < 2,
                    };
                    let allowed = pods.iter().filter(|pod| !(is_local && pod.starts_with('b')));
                    let allowed: Vec<IpAddr> = allowed.map(|pod| ip(pod)).collect();
                    if allowed.is_empty() {
                        continue;
                    }
                    let (endpoint, now) = (reached(&mut harness, CLIENTS[client], addresses[to]), harness.kernel.now);
                    prop_assert!(allowed.contains(&endpoint), "{endpoint} of {allowed:?}");
                    if let Some((before, at)) = last.insert(client, (endpoint, now))
                        && now < at + 50
                        && allowed.contains(&before)
                    {
                        prop_assert_eq!(endpoint, before);
                    }
                }
            }
            harness.change(served(&s, &pods));
        }
    }
}

#[test]
fn a_client_is_forgotten_after_the_timeout_at_its_address_and_after_the_next_step_at_others() {
    for (seconds, pause, to, is_kept) in [
        (10, 9, 1, true),
        (10, 10, 1, false),
        (100, 99, 0, true),
        (100, 100, 0, false),
        (100, 99, 1, true),
        (100, 100, 1, false),
        (310, 359, 1, true),
        (310, 360, 1, false),
        (10_800, 10_799, 1, true),
        (10_800, 10_800, 1, false),
        (86_400, 86_399, 1, true),
    ] {
        let (s, addresses) = sticky("web", 8, seconds);
        let mut harness = Harness::on("A");
        harness.change(served(&s, &["a1", "a2", "b1"]));
        // Round robin has moved on at both addresses when the client is back.
        reached(&mut harness, "other", addresses[1]);
        let first = reached(&mut harness, "client", addresses[0]);
        harness.kernel.now += pause;
        let second = reached(&mut harness, "client", addresses[to]);
        assert_eq!(
            second == first,
            is_kept,
            "{seconds} s, after {pause} s at {to}"
        );
        assert_eq!(reached(&mut harness, "client", addresses[2]), second);
    }
}

#[test]
fn a_client_that_uses_one_address_needs_no_server_behind_a_mark() {
    let (s, addresses) = sticky("web", 8, 60);
    let mut harness = Harness::on("A");
    let mut open = Vec::new();
    for (port, pod) in (900..).zip(["a1", "a1", "b1", "b1"]) {
        harness.change(served(&s, &[pod]));
        let packet = harness.packet(ip("client"), port, addresses[1], Protocol::Tcp);
        open.push((packet, harness.kernel.send(packet)));
    }
    let servers = &mut harness.kernel.held.servers;
    servers.retain(|id, _| matches!(id, VirtualServerId::Address { .. }));
    for (packet, delivered) in &open[2..] {
        assert!(matches!(delivered, Outcome::Delivered(..)));
        assert_eq!(harness.kernel.send(*packet), *delivered);
    }
}

#[test]
fn the_marks_of_others_are_as_they_were() {
    let (mut s, addresses) = sticky("web", 8, 60);
    let veth = InterfaceName::new("veth").unwrap();
    let kinds = [Some(60), None].into_iter().flat_map(|affinity| {
        [TrafficPolicy::Cluster, TrafficPolicy::Local].map(|policy| (affinity, policy))
    });
    let ways = [
        ("client", "a1"),
        ("client", "A"),
        ("A", "b1"),
        ("A", "A"),
        ("a2", "b1"),
        ("a2", "A"),
    ];
    for (kind, (client, pod)) in kinds.flat_map(|kind| ways.map(|way| (kind, way))) {
        (s.affinity_seconds, s.external_policy) = kind;
        let mut harness = Harness::on("A");
        let proxy = ProxyConfig {
            detect_local: DetectLocal::InterfaceNamePrefix(veth),
            ..harness.state.proxy().clone()
        };
        harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
        harness.change(served(&s, &[pod]));
        let marks = [[0x5140_4100, 0], [0, 0], [u32::MAX, 0x80], [0, 0x80]];
        let cases = marks
            .iter()
            .flat_map(|marks| addresses.map(|to| (*marks, to)));
        for (port, ([mark, ct_mark], to)) in (20_000..).zip(cases) {
            let mut packet = harness.packet(ip(client), port, to, Protocol::Tcp);
            if client == "a2" {
                packet.from = From::Interface(veth);
            }
            for which in ["first", "later"] {
                let (outcome, left) = harness.kernel.send_marked(packet, [mark, ct_mark]);
                let case = format!("{kind:?}: {which} packet of {client} to {pod} at {to}");
                assert!(matches!(outcome, Outcome::Delivered(..)), "{case}");
                assert_eq!(left, [mark, ct_mark, 0], "{case}");
            }
        }
    }
}

#[test]
fn a_steered_connection_drains_like_any_other() {
    let (s, addresses) = sticky("web", 8, 60);
    let mut harness = Harness::on("A");
    harness.clock.drain = Duration::from_secs(30);
    harness.change(served(&s, &["a1"]));
    reached(&mut harness, "client", addresses[0]);
    let open = harness.packet(ip("client"), 999, addresses[1], Protocol::Tcp);
    let delivered = harness.kernel.send(open);
    harness.change(served(&s, &["a2"]));
    assert_eq!(harness.restart(), []);
    assert_eq!(harness.kernel.send(open), delivered);
    assert_eq!(reached(&mut harness, "client", addresses[1]), ip("a2"));
    harness.clock.now += Duration::from_secs(30);
    harness.change(Vec::new());
    assert_eq!(harness.kernel.send(open), Outcome::Expired);
    assert_eq!(affinity_servers(&harness), 3);
}

#[test]
fn a_change_of_the_service_does_to_a_steered_connection_what_it_does_to_any_other() {
    let changes: [fn(&mut Service); 6] = [
        |s| s.external_policy = TrafficPolicy::Local,
        |s| s.internal_policy = TrafficPolicy::Local,
        |s| s.ports[0].node_port = None,
        |s| s.ingress.clear(),
        |s| s.service_type = ServiceType::ClusterIP,
        |s| s.affinity_seconds = Some(90),
    ];
    let off: fn(&mut Service) = |s| s.affinity_seconds = None;
    let tcp = changes
        .iter()
        .chain([&off])
        .map(|change| (Protocol::Tcp, change));
    // Where a change of type leaves one address, UDP is scheduled anew.
    let udp = [0, 1, 2, 3, 5].map(|n| (Protocol::Udp, &changes[n]));
    for (case, (protocol, change)) in tcp.chain(udp).enumerate() {
        let (mut s, addresses) = sticky("web", 8, 60);
        s.ports[0].protocol = protocol;
        for (at, to) in addresses.into_iter().enumerate() {
            let (mut s, mut harness) = (s.clone(), Harness::on("A"));
            harness.change(served(&s, &["b1"]));
            harness.send(ip("client"), addresses[(at + 1) % 3], protocol);
            let open =
                ["client", "other"].map(|client| harness.packet(ip(client), 999, to, protocol));
            let before = open.map(|packet| harness.kernel.send(packet));
            assert!(matches!(
                before,
                [Outcome::Delivered(..), Outcome::Delivered(..)]
            ));
            change(&mut s);
            harness.change(served(&s, &["a1", "b1"]));
            assert_eq!(harness.restart(), []);
            let [steered, other] = open.map(|packet| harness.kernel.send(packet));
            assert_eq!(steered, other, "case {case} at {to}");
        }
    }
}

#[test]
fn one_address_may_be_external_and_have_the_node_port_too() {
    let (mut s, [.., node_port]) = sticky("web", 8, 60);
    s.external_ips = vec![ip("A")];
    let mut harness = Harness::on("A");
    harness.change(served(&s, &["a1", "a2", "b1"]));
    assert!(holds(
        &harness.held,
        harness.desired.lowered().service(&s.key).unwrap()
    ));
    reached(&mut harness, "other", node_port);
    let seen =
        [addr("A", 80), node_port, addr("A", 80)].map(|to| reached(&mut harness, "client", to));
    assert_eq!(seen, [seen[0]; 3]);
}

#[test]
fn a_client_does_not_follow_a_mark_that_has_gone_to_another_service() {
    let ((web, addresses), (theirs, _)) = (sticky("web", 8, 60), sticky("theirs", 9, 60));
    let mut harness = Harness::on("A");
    harness.change(served(&web, &["a1"]));
    reached(&mut harness, "client", addresses[0]);
    let values = |harness: &Harness, pods: &[&str]| -> BTreeSet<_> {
        let all = harness.kernel.held.elements.values().flatten();
        let of_pods = all.filter(|e| {
            pods.iter()
                .any(|pod| e.key.parts().any(|part| part == Key::Addr(ip(pod))))
        });
        of_pods.filter_map(|element| element.value).collect()
    };
    let before = values(&harness, &["a1"]);
    harness.change(served(&theirs, &[]));
    harness.change(served(&web, &["a2"]));
    harness.change(served(&theirs, &["b1", "b2"]));
    assert!(
        !before.is_disjoint(&values(&harness, &["b1", "b2"])),
        "a mark is reused"
    );
    assert_eq!(reached(&mut harness, "client", addresses[1]), ip("a2"));
}

#[test]
fn a_service_with_one_address_needs_only_its_persistent_server() {
    let mut s = service("web");
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.affinity_seconds = Some(60);
    let mut harness = Harness::on("A");
    harness.change(served(&s, &["a1", "a2"]));
    let servers = harness.kernel.held.servers.values();
    let servers: Vec<_> = servers
        .map(|(s, _)| (&*s.scheduler, s.persistence))
        .collect();
    assert_eq!(servers, [("rr", Some(60))]);
}

#[test]
fn port_21_keeps_its_clients_and_no_other_port_leads_to_its_pods() {
    let (mut both, _) = sticky("ftp", 8, 60);
    both.ports[0].port = 21;
    let mut inside = both.clone();
    inside.service_type = ServiceType::ClusterIP;
    both.external_ips = vec![ip("A")];
    for (s, hosts) in [
        (both, &["10.96.0.8", "198.51.100.8", "A"][..]),
        (inside, &["10.96.0.8"]),
    ] {
        let mut harness = Harness::on("A");
        harness.change(served(&s, &["b1"]));
        reached(&mut harness, "client", addr(hosts[0], 21));
        harness.change(served(&s, &["a1", "a2", "b1"]));
        for host in hosts {
            for _ in 0..3 {
                assert_eq!(reached(&mut harness, "client", addr(host, 21)), ip("b1"));
            }
            for port in [20, 10_250] {
                let outcome = harness.send(ip("client"), addr(host, port), Protocol::Tcp);
                let expected = match *host {
                    "A" => Outcome::Host,
                    _ => Outcome::Reset,
                };
                assert_eq!(outcome, expected, "{host}:{port}");
            }
        }
    }
}

fn problems(harness: &Harness, service: &Service) -> Vec<String> {
    let status = harness.status(&service.key).unwrap();
    assert!(status.refusal().is_none());
    status.problems.iter().map(ToString::to_string).collect()
}

#[test]
fn a_service_that_is_too_large_is_told_so_and_keeps_clients_at_each_address() {
    let (s, addresses) = sticky("web", 8, 60);
    let mut harness = Harness::on("A");
    let endpoints = (0..1366).map(|n| Endpoint {
        address: Ipv4Addr::from_bits(0x0af5_0000 + n).into(),
        ..endpoint("b1")
    });
    harness.change(vec![
        upsert_service(&s),
        upsert_slice(slice(&s, endpoints.collect())),
    ]);
    assert!(
        problems(&harness, &s)
            .concat()
            .contains("more than 4096 real servers")
    );
    assert_eq!(affinity_servers(&harness), 0);
    let seen: BTreeSet<_> = (0..3)
        .map(|_| reached(&mut harness, "client", addresses[1]))
        .collect();
    assert_eq!(seen.len(), 1);
}

#[test]
fn a_service_without_marks_is_told_so_and_gets_the_next_free_ones() {
    let mut harness = Harness::on("A");
    harness.config.marks.end = MARKS.start + 10;
    harness.desired = Desired::new(harness.config.marks.clone());
    harness.restart();
    let ((one, _), (two, addresses)) = (sticky("one", 8, 60), sticky("two", 9, 60));
    harness.change(served(&one, &["a1", "a2"]));
    harness.change(served(&two, &["b1", "b2"]));
    assert!(problems(&harness, &one).is_empty());
    assert!(
        problems(&harness, &two)
            .concat()
            .contains("All firewall marks for affinity are in use")
    );
    let first = reached(&mut harness, "client", addresses[0]);
    harness.change(vec![Change::Remove(Kind::Service, one.key.clone())]);
    harness.audit();
    assert!(problems(&harness, &two).is_empty());
    reached(&mut harness, "other", addresses[1]);
    assert_eq!(
        addresses.map(|to| reached(&mut harness, "client", to)),
        [first; 3]
    );
}
