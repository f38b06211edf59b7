//! Tests of individual rules for a Service's desired kernel state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::proxy_config::{DetectLocal, InterfaceName, ProxyConfig};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Protocol, ServiceCidr, ServiceType, TrafficPolicy};

use crate::datapath::kernel::memory::{From, Outcome, Packet};
use crate::datapath::rules::set;
use crate::linux::Op;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{Family, Key};
use crate::surroundings::Link;
use crate::testing::{
    Harness, balanced, endpoint, ip, node, port, served, service, six, slice, upsert_service,
    upsert_slice,
};

pub(super) fn id(addr: &str, port: u16, protocol: Protocol) -> VirtualServerId {
    VirtualServerId::Address {
        addr: ip(addr),
        port,
        protocol,
    }
}

fn weights(harness: &Harness, id: VirtualServerId) -> Vec<(SocketAddr, u32)> {
    let (_, reals) = &harness.kernel.held.servers[&id];
    reals.values().map(|r| (r.addr, r.weight)).collect()
}

pub(super) fn addr(host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip(host), port)
}

#[test]
fn headless_aliased_and_foreign_services_ask_for_nothing() {
    let mut harness = Harness::on("A");
    let mut headless = service("headless");
    headless.headless = true;
    let mut alias = service("alias");
    alias.service_type = ServiceType::ExternalName;
    let mut foreign = service("foreign");
    foreign.foreign_proxy = true;
    for mut s in [headless, alias, foreign] {
        s.cluster_ips = vec![ip("10.96.0.1")];
        assert_eq!(harness.change(served(&s, &["a1"])), []);
    }
}

#[test]
fn node_ports_are_served_in_the_families_of_the_service_alone() {
    let mut s = service("web");
    s.service_type = ServiceType::NodePort;
    s.ports[0].node_port = Some(30080);
    let four = (ip("10.96.0.1"), vec![ip("A")]);
    let six_ = (six(ip("10.96.0.1")), vec![six(ip("A"))]);
    for (cluster_ip, nodes) in [four, six_] {
        s.cluster_ips = vec![cluster_ip];
        let mut harness = Harness::on("A");
        harness.change(served(&s, &["a1"]));
        let ids = harness.kernel.held.servers.keys();
        let on_nodes: Vec<_> = ids
            .filter_map(|id| match id {
                VirtualServerId::Address { addr, port, .. } if *port == 30080 => Some(*addr),
                _ => None,
            })
            .collect();
        assert_eq!(on_nodes, nodes);
    }
}

#[test]
fn a_tcp_endpoint_that_is_not_ready_keeps_its_connections_with_weight_0() {
    let mut harness = Harness::on("A");
    let mut s = service("web");
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.ports.push(port(53, Protocol::Udp));
    harness.change(served(&s, &["a1", "b1"]));
    let live = harness.packet(ip("client"), 4000, addr("10.96.0.1", 80), Protocol::Tcp);
    let Outcome::Delivered(to, source) = harness.kernel.send(live) else {
        panic!("not delivered");
    };
    let mut unready: Vec<_> = ["a1", "b1"].map(endpoint).to_vec();
    for e in unready.iter_mut().filter(|e| e.address == to.ip()) {
        (e.ready, e.serving) = (false, false);
    }
    harness.change(vec![upsert_slice(slice(&s, unready.clone()))]);
    assert_eq!(harness.kernel.send(live), Outcome::Delivered(to, source));
    let tcp = weights(&harness, id("10.96.0.1", 80, Protocol::Tcp));
    assert!(tcp.contains(&(to, 0)) && tcp.len() == 2, "{tcp:?}");
    assert_eq!(
        weights(&harness, id("10.96.0.1", 53, Protocol::Udp)).len(),
        1
    );

    unready.retain(|e| e.address != to.ip());
    harness.change(vec![upsert_slice(slice(&s, unready))]);
    assert_eq!(harness.kernel.send(live), Outcome::Expired);
}

#[test]
fn connections_to_endpoints_of_other_nodes_outlive_a_switch_to_policy_local() {
    let mut s = balanced(service("web"), "198.51.100.8");
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.ports.push(port(53, Protocol::Udp));
    let mut local = s.clone();
    local.external_policy = TrafficPolicy::Local;
    local.internal_policy = TrafficPolicy::Local;
    let (here, far) = (addr("a1", 8080), addr("b1", 8080));
    for (from, vip) in [("client", "198.51.100.8"), ("a2", "10.96.0.1")] {
        let mut harness = Harness::on("A");
        let key = id(vip, 80, Protocol::Tcp);
        harness.change(served(&s, &["a1", "b1"]));
        let sent = (1..=2).map(|n| {
            let live = harness.packet(ip(from), 4000 + n, addr(vip, 80), Protocol::Tcp);
            (live, harness.kernel.send(live))
        });
        let (live, before) = sent
            .collect::<Vec<_>>()
            .into_iter()
            .find(|(_, seen)| matches!(seen, Outcome::Delivered(to, _) if *to == far))
            .unwrap();

        harness.change(vec![upsert_service(&local)]);
        assert_eq!(harness.kernel.send(live), before, "{vip}");
        assert_eq!(weights(&harness, key), [(here, 1), (far, 0)]);
        assert_eq!(
            weights(&harness, id(vip, 53, Protocol::Udp)),
            [(addr("a1", 8053), 1), (addr("b1", 8053), 0)]
        );
        for _ in 0..3 {
            let new = harness.send(ip(from), addr(vip, 80), Protocol::Tcp);
            assert!(
                matches!(new, Outcome::Delivered(to, _) if to == here),
                "{new:?}"
            );
        }
        let status = harness.status(&s.key).unwrap();
        assert_eq!(status.ready_here, 1);
        assert_eq!(harness.audit(), []);
        assert_eq!(harness.restart(), []);

        harness.change(vec![upsert_service(&s)]);
        assert_eq!(weights(&harness, key), [(here, 1), (far, 1)]);
        assert_eq!(harness.kernel.send(live), before, "{vip}");
        harness.change(vec![upsert_service(&local)]);
        harness.change(served(&local, &["a1"]));
        assert_eq!(weights(&harness, key), [(here, 1)]);
        assert_eq!(harness.kernel.send(live), Outcome::Expired);
        harness.change(served(&local, &["a1", "b1"]));
        assert_eq!(weights(&harness, key), [(here, 1)], "never created");
    }
}

#[test]
fn of_two_services_of_unknown_age_on_one_key_the_lower_name_has_it_and_the_other_inherits_it() {
    let mut harness = Harness::on("A");
    let web = balanced(service("web"), "198.51.100.8");
    let app = balanced(service("app"), "198.51.100.8");
    harness.change(served(&web, &["a1"]));
    harness.change(served(&app, &["a2"]));
    let key = id("198.51.100.8", 80, Protocol::Tcp);
    assert_eq!(weights(&harness, key), [(addr("a2", 8080), 1)]);
    let status = harness.status(&web.key).unwrap();
    let server = &status.ports[0].servers[0];
    assert_eq!(server.refused, Some(Reason::PortClash));
    assert_eq!(server.holder.as_deref(), Some("default/app"));
    assert_eq!(status.problems.len(), 1);
    assert_eq!(
        status.problems[0].subject.to_string(),
        "Service default/web"
    );
    assert_eq!(status.problems[0].field, "spec.ports[0].port");

    harness.change(vec![Change::Remove(Kind::Service, app.key.clone())]);
    assert_eq!(weights(&harness, key), [(addr("a1", 8080), 1)]);
}

#[test]
fn services_that_share_an_address_keep_it_until_the_last_is_gone() {
    let mut harness = Harness::on("A");
    let tcp = balanced(service("dns-tcp"), "198.51.100.8");
    let mut udp = balanced(service("dns-udp"), "198.51.100.8");
    udp.ports = vec![port(53, Protocol::Udp)];
    harness.change([served(&tcp, &["a1"]), served(&udp, &["a1"])].concat());
    let dns = addr("198.51.100.8", 53);
    harness.change(vec![Change::Remove(Kind::Service, tcp.key.clone())]);
    assert!(harness.kernel.held.addresses.contains(&ip("198.51.100.8")));
    assert!(matches!(
        harness.send(ip("client"), dns, Protocol::Udp),
        Outcome::Delivered(..)
    ));
    assert_eq!(
        harness.kernel.held.elements[set::hairpin(Family::V4)].len(),
        1
    );
    harness.change(vec![Change::Remove(Kind::Service, udp.key.clone())]);
    assert!(harness.kernel.held.addresses.is_empty());
    assert!(harness.kernel.held.elements[set::hairpin(Family::V4)].is_empty());
}

#[test]
fn an_external_address_of_a_node_is_served_by_that_node_alone_and_never_bound() {
    let mut s = service("web");
    s.external_ips = vec![ip("B"), ip("198.51.100.7")];
    let [mut a, mut b] = ["A", "B"].map(Harness::on);
    a.change(served(&s, &["a1"]));
    b.change(served(&s, &["a1"]));
    let only = BTreeSet::from([ip("198.51.100.7")]);
    assert_eq!(
        (&a.kernel.held.addresses, &b.kernel.held.addresses),
        (&only, &only)
    );
    let on_b = id("192.0.2.2", 80, Protocol::Tcp);
    assert!(!a.kernel.held.servers.contains_key(&on_b));
    assert!(b.kernel.held.servers.contains_key(&on_b));
    assert_eq!(
        b.send(ip("client"), addr("B", 22), Protocol::Tcp),
        Outcome::Host
    );

    // The node moves to another address, so the old one is now an ordinary external address.
    let mut moved = node("B", 1);
    moved.internal_ips = vec![ip("192.0.2.9")];
    a.change(vec![Change::Upsert(Object::Node(moved.into()))]);
    assert!(a.kernel.held.addresses.contains(&ip("B")));
}

#[test]
fn marks_survive_a_restart_and_are_not_reused_while_the_kernel_has_them() {
    let mut harness = Harness::on("A");
    let local = |name: &str, vip: &str| {
        let mut s = balanced(service(name), vip);
        s.external_policy = TrafficPolicy::Local;
        s
    };
    let (one, two) = (local("one", "198.51.100.1"), local("two", "198.51.100.2"));
    harness.change([served(&two, &["a1"]), served(&one, &["a1"])].concat());
    harness.change(vec![Change::Remove(Kind::Service, one.key.clone())]);
    // `one` returns. Without adoption the lower name would now take the lower mark.
    harness.change(served(&one, &["a1"]));
    assert_eq!(harness.restart(), []);

    // In one batch, a port goes and another comes. The mark of the first is still in the kernel.
    let three = local("three", "198.51.100.3");
    let before: BTreeSet<_> = harness.kernel.held.servers.keys().copied().collect();
    let ops = harness.change(
        [
            vec![Change::Remove(Kind::Service, one.key.clone())],
            served(&three, &["a1"]),
        ]
        .concat(),
    );
    let reused = |op: &Op| matches!(op, Op::SetVirtualServer(s) if matches!(s.id, VirtualServerId::Fwmark { .. }) && before.contains(&s.id));
    assert!(!ops.iter().any(reused), "{ops:?}");
}

#[test]
fn overlapping_ranges_become_one_element() {
    let mut harness = Harness::on("A");
    let mut s = balanced(service("web"), "198.51.100.8");
    let nets = ["10.0.0.0/8", "10.1.0.0/16", "192.0.2.100/32", "fd00::/8"];
    s.source_ranges = nets.iter().map(|n| n.parse().unwrap()).collect();
    harness.change(served(&s, &["a1"]));
    assert_eq!(
        harness.kernel.held.elements[set::lballow(Family::V4)].len(),
        2
    );
    assert_eq!(
        harness.kernel.held.elements[set::lballow(Family::V6)].len(),
        0
    );
    let to = addr("198.51.100.8", 80);
    assert!(matches!(
        harness.send(ip("client"), to, Protocol::Tcp),
        Outcome::Delivered(..)
    ));
    assert_eq!(
        harness.send(ip("other"), to, Protocol::Tcp),
        Outcome::Dropped
    );
    // Narrower ranges replace the ones they overlap.
    s.source_ranges = vec!["10.0.0.0/9".parse().unwrap()];
    harness.change(vec![upsert_service(&s)]);
    assert_eq!(
        harness.send(ip("client"), to, Protocol::Tcp),
        Outcome::Dropped
    );
}

#[test]
fn slices_that_come_before_or_after_their_service_end_in_the_same_state() {
    let mut s = service("web");
    s.cluster_ips = vec![ip("10.96.0.1")];
    let [mut one, mut two] = ["A", "A"].map(Harness::on);
    for change in served(&s, &["a1", "b1"]) {
        one.change(vec![change]);
    }
    for change in served(&s, &["a1", "b1"]).into_iter().rev() {
        two.change(vec![change]);
    }
    assert_eq!(one.kernel.held, two.kernel.held);
    one.change(vec![Change::Remove(
        Kind::EndpointSlice,
        ObjectKey::new("default", "web-v4"),
    )]);
    let key = id("10.96.0.1", 80, Protocol::Tcp);
    assert!(
        one.kernel.held.servers.contains_key(&key),
        "an empty server stays"
    );
    assert_eq!(
        one.send(ip("client"), addr("10.96.0.1", 80), Protocol::Tcp),
        Outcome::Reset
    );
}

#[test]
fn the_ranges_of_the_api_server_refuse_unused_cluster_ips_and_external_addresses() {
    let mut harness = Harness::on("A");
    let range = |nets: &[&str]| {
        let cidrs = nets.iter().map(|net| net.parse().unwrap()).collect();
        let name = "kubernetes".to_owned();
        Change::Upsert(Object::ServiceCidr(ServiceCidr { name, cidrs }.into()))
    };
    let mut web = service("web");
    web.external_ips = vec![ip("10.80.0.7")];
    harness.change(served(&web, &["a1"]));
    let unused = addr("10.80.0.99", 80);
    let external = addr("10.80.0.7", 80);
    let delivered = |harness: &mut Harness| {
        let outcome = harness.send(ip("client"), external, Protocol::Tcp);
        matches!(outcome, Outcome::Delivered(..))
    };
    assert!(delivered(&mut harness));
    harness.change(vec![range(&["10.80.0.0/16"])]);
    assert_eq!(
        harness.send(ip("a1"), unused, Protocol::Tcp),
        Outcome::Reset
    );
    assert!(!delivered(&mut harness));
    harness.change(vec![range(&["10.81.0.0/16"])]);
    assert!(delivered(&mut harness));
}

#[test]
fn a_scheduler_and_weights_of_a_service_apply_to_it_alone_and_are_changed_in_place() {
    let mut harness = Harness::on("A");
    harness.change(served(&balanced(service("other"), "198.51.100.9"), &["b1"]));
    let mut web = balanced(service("web"), "198.51.100.8");
    web.external_policy = TrafficPolicy::Local;
    web.cluster_ips = vec![ip("10.96.0.1")];
    harness.change(served(&web, &["a1", "b1"]));
    let held = |harness: &Harness| -> BTreeSet<(String, u32)> {
        let other = |id: &VirtualServerId| matches!(id, VirtualServerId::Address { addr, .. } if *addr == ip("198.51.100.9"));
        let servers = harness.kernel.held.servers.iter();
        let servers = servers.filter(|(id, _)| !other(id));
        servers
            .map(|(_, (s, _))| (s.scheduler.to_string(), s.sched_flags))
            .collect()
    };
    for (text, name, flags) in [
        ("wlc", "wlc", 0),
        ("sh", "sh", 0x8),
        ("mh,mh-port", "mh", 0x18),
    ] {
        web.annotations_mut().scheduler = Some(text.parse());
        let ops = harness.change(vec![upsert_service(&web)]);
        assert!(
            !ops.is_empty() && ops.iter().all(|op| matches!(op, Op::SetVirtualServer(_))),
            "{ops:?}"
        );
        let expected = BTreeSet::from([(name.to_owned(), flags)]);
        assert_eq!(held(&harness), expected, "{text}");
    }
    let (other, _) = &harness.kernel.held.servers[&id("198.51.100.9", 80, Protocol::Tcp)];
    assert_eq!((other.scheduler.as_ref(), other.sched_flags), ("rr", 0));
    // An invalid scheduler annotation selects the default scheduler.
    web.annotations_mut().scheduler = Some("wlcc".parse());
    harness.change(vec![upsert_service(&web)]);
    assert_eq!(held(&harness), BTreeSet::from([("rr".to_owned(), 0)]));
    let mut canary = slice(&web, vec![endpoint("b2")]);
    canary.key = ObjectKey::new("default", "canary");
    canary.endpoints[0].weight = 5.try_into().ok();
    let ops = harness.change(vec![upsert_slice(canary)]);
    assert!(
        ops.iter().all(|op| matches!(op, Op::SetRealServer(..))),
        "{ops:?}"
    );
    assert_eq!(
        weights(&harness, id("10.96.0.1", 80, Protocol::Tcp)),
        [
            (addr("a1", 8080), 1),
            (addr("b1", 8080), 1),
            (addr("b2", 8080), 5)
        ]
    );
}

#[test]
fn pods_are_recognised_in_each_way_that_kube_proxy_knows() {
    use crate::datapath::kernel::memory::Source::{Kept, Masqueraded};
    let name = |n: &str| InterfaceName::new(n).unwrap();
    let wire = From::Wire;
    let by = |n: &str| From::Interface(name(n));
    let (bridge, veth) = (
        DetectLocal::BridgeInterface(name("cni0")),
        DetectLocal::InterfaceNamePrefix(name("veth")),
    );
    // Pod a1 of this node, pod b2 of the other, and a client outside, each by an interface; the cluster's range is 10.244.0.0/16.
    for (detect, src, from, masqueraded, inside) in [
        (DetectLocal::ClusterCidr, "a1", wire, false, true),
        (DetectLocal::ClusterCidr, "b2", wire, false, true),
        (DetectLocal::ClusterCidr, "client", by("cni0"), true, false),
        (DetectLocal::NodeCidr, "a1", wire, false, true),
        (DetectLocal::NodeCidr, "b2", wire, true, false),
        (DetectLocal::NodeCidr, "client", wire, true, false),
        (bridge.clone(), "a1", by("cni0"), false, true),
        (bridge.clone(), "client", by("cni0"), false, true),
        (bridge.clone(), "a1", by("cni01"), true, false),
        (bridge.clone(), "a1", wire, true, false),
        (bridge, "A", From::Node, true, true),
        (veth.clone(), "a1", by("veth"), false, true),
        (veth.clone(), "a1", by("veth1a2b"), false, true),
        (veth.clone(), "a1", by("vet"), true, false),
        (veth, "b2", by("eth0"), true, false),
    ] {
        let mut harness = Harness::on("A");
        let proxy = ProxyConfig {
            cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
            detect_local: detect.clone(),
            ..harness.state.proxy().clone()
        };
        harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
        let mut s = balanced(service("web"), "192.0.2.50");
        s.cluster_ips = vec![ip("10.96.0.1")];
        s.external_policy = TrafficPolicy::Local;
        harness.change(served(&s, &["b1"]));
        let mut ask = |to: &str, port| {
            let packet = harness.packet(ip(src), port, addr(to, 80), Protocol::Tcp);
            harness.kernel.send(Packet { from, ..packet })
        };
        let b1 = addr("b1", 8080);
        let kept = if masqueraded { Masqueraded } else { Kept };
        assert_eq!(
            ask("10.96.0.1", 2000),
            Outcome::Delivered(b1, kept),
            "{detect}: {src} from {from:?} to the ClusterIP"
        );
        let expected = match (inside, src) {
            (true, "A") => Outcome::Delivered(b1, Masqueraded),
            (true, _) => Outcome::Delivered(b1, Kept),
            (false, _) => Outcome::Dropped,
        };
        assert_eq!(
            ask("192.0.2.50", 2001),
            expected,
            "{detect}: {src} from {from:?} to the load balancer"
        );
    }
}

#[test]
fn a_pod_of_another_node_is_an_outsider_by_the_interface_at_which_it_comes_in() {
    let name = |n: &str| InterfaceName::new(n).unwrap();
    let link = |tunnel, addresses: &[&str]| Link {
        tunnel,
        addresses: addresses.iter().map(|a| ip(a)).collect(),
    };
    let mut harness = Harness::on("A");
    let proxy = ProxyConfig {
        cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
        ..harness.state.proxy().clone()
    };
    harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
    let around = harness.kernel.around.as_mut().unwrap();
    around.links = [
        (name("eth0"), link(false, &["A"])),
        (name("flannel.1"), link(true, &["10.244.0.0"])),
        (name("cni0"), link(false, &["10.244.0.1"])),
        // A network that pods and the node share does not identify the source.
        (name("br0"), link(false, &["A", "10.244.0.2"])),
    ]
    .into();
    let mut s = service("web");
    s.service_type = ServiceType::NodePort;
    s.ports[0].node_port = Some(30080);
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.external_policy = TrafficPolicy::Local;
    harness.change(served(&s, &["b2"]));
    let mut port = 2000;
    let mut ask = |harness: &mut Harness, src: &str, at: &str| {
        port += 1;
        let packet = harness.packet(ip(src), port, addr("A", 30080), Protocol::Tcp);
        let from = From::Interface(name(at));
        matches!(
            harness.kernel.send(Packet { from, ..packet }),
            Outcome::Delivered(..)
        )
    };
    for (src, at, served) in [
        ("a1", "cni0", true),
        ("a1", "br0", true),
        ("b1", "eth0", false),
        ("b1", "flannel.1", false),
        ("client", "eth0", false),
    ] {
        assert_eq!(ask(&mut harness, src, at), served, "{src} at {at}");
    }
    // The address moves to another interface.
    let around = harness.kernel.around.as_mut().unwrap();
    around.links.insert(name("eth0"), Link::default());
    around.links.insert(name("eth1"), link(false, &["A"]));
    harness.audit();
    assert!(ask(&mut harness, "b1", "eth0"));
    assert!(!ask(&mut harness, "b1", "eth1"));
    assert_eq!(harness.audit(), []);
}

#[test]
fn a_pod_outside_of_the_ranges_of_its_node_keeps_its_address() {
    use crate::datapath::kernel::memory::Source::Kept;
    let mut s = balanced(service("web"), "192.0.2.50");
    s.ports[0].node_port = Some(30080);
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.external_policy = TrafficPolicy::Local;
    let all = [
        addr("10.96.0.1", 80),
        addr("192.0.2.50", 80),
        addr("A", 30080),
    ];
    for (cluster_cidr, addresses) in [(None, &all[..1]), (Some("10.244.0.0/16"), &all)] {
        let mut harness = Harness::on("A");
        let proxy = ProxyConfig {
            cluster_cidrs: Vec::from_iter(cluster_cidr.map(|cidr| cidr.parse().unwrap())),
            ..harness.state.proxy().clone()
        };
        harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
        harness.change(served(&s, &["b1"]));
        for to in addresses {
            assert_eq!(
                harness.send(ip("10.244.77.1"), *to, Protocol::Tcp),
                Outcome::Delivered(addr("b1", 8080), Kept),
                "to {to} with {cluster_cidr:?}"
            );
        }
    }
}

#[test]
fn a_change_of_the_way_to_recognise_pods_replaces_the_interfaces() {
    let mut harness = Harness::on("A");
    let name = |n: &str| InterfaceName::new(n).unwrap();
    for (detect_local, expected) in [
        (
            DetectLocal::BridgeInterface(name("cni0")),
            Some(Key::Interface(name("cni0"))),
        ),
        (
            DetectLocal::InterfaceNamePrefix(name("cni")),
            Some(Key::Interfaces(name("cni"))),
        ),
        (
            DetectLocal::InterfaceNamePrefix(name("c")),
            Some(Key::Interfaces(name("c"))),
        ),
        (DetectLocal::ClusterCidr, None),
    ] {
        let proxy = ProxyConfig {
            detect_local,
            ..harness.state.proxy().clone()
        };
        harness.change(vec![Change::Upsert(Object::ProxyConfig(Box::new(proxy)))]);
        let held = harness.held.elements[set::PODIF].iter();
        let held: Vec<Key> = held.flat_map(|e| e.key.parts()).collect();
        assert_eq!(held, Vec::from_iter(expected));
    }
}
