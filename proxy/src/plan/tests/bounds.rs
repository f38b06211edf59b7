//! Tests which external IPs a node serves: each kind of owner that takes precedence, and each `--external-ips` setting.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{
    Endpoint, EndpointSlice, IngressAddress, Pod, Protocol, Service, ServicePort, ServiceType,
    TrafficPolicy,
};

use super::{problems, refusals};
use crate::config::{ExternalIps, Nodes};
use crate::linux::ipvs::VirtualServerId;
use crate::state::State;
use crate::testing::{
    Harness, balanced, endpoint, ip, node, proxy_config, served, service, six, slice,
    upsert_service, upsert_slice,
};

const ADDR: &str = "203.0.113.5";

fn tenant() -> Service {
    let mut s = service("tenant");
    s.external_ips = vec![ip(ADDR), six(ip(ADDR))];
    s
}

/// A harness for node A, with its configuration modified by `set`.
fn harness(set: impl FnOnce(&mut crate::config::Config)) -> Harness {
    let mut harness = Harness::on("A");
    set(&mut harness.config);
    harness.state = State::new(&harness.config);
    let nodes = [node("A", 0), node("B", 1)];
    harness.change(
        nodes
            .map(|n| Change::Upsert(Object::Node(n.into())))
            .to_vec(),
    );
    harness
}

fn at(name: &str, addr: IpAddr) -> EndpointSlice {
    let owner = service(name);
    let endpoint = Endpoint {
        address: addr,
        node: Some("B".into()),
        ..endpoint("b1")
    };
    slice(&owner, vec![endpoint])
}

/// For each kind of owner: its name, the changes that give it `ADDR` in both IP families, and the expected problem text.
fn owners() -> Vec<(&'static str, Vec<Change>, &'static str)> {
    let both = [ip(ADDR), six(ip(ADDR))];
    let mut victim = service("victim");
    victim.ports[0].port = 443;
    let mut cluster_ip = victim.clone();
    cluster_ip.cluster_ips = both.to_vec();
    let mut vip = balanced(victim.clone(), ADDR);
    vip.ingress.push(ferrolb_api::view::IngressAddress {
        ip: both[1],
        vip: true,
    });
    let mut range = node("B", 1);
    range.pod_cidrs = vec![
        "203.0.113.0/24".parse().unwrap(),
        "fd00::cb:0:71:0/112".parse().unwrap(),
    ];
    let mut cluster = proxy_config();
    cluster.cluster_cidrs = range.pod_cidrs.clone();
    let pods = both.map(|a| upsert_slice(at("victim", a)));
    let alone = Pod {
        key: ObjectKey::new("default", "alone"),
        ips: both.to_vec(),
        ..Pod::default()
    };
    let api = both.map(|a| upsert_slice(at("kubernetes", a)));
    vec![
        (
            "ClusterIP",
            vec![upsert_service(&cluster_ip)],
            "Service default/victim as its ClusterIP",
        ),
        (
            "load balancer",
            vec![upsert_service(&vip)],
            "Service default/victim as its load-balancer IP",
        ),
        ("pod", pods.to_vec(), "a pod"),
        (
            "pod that no Service selects",
            vec![Change::Upsert(Object::Pod(Arc::new(alone)))],
            "Pod default/alone",
        ),
        (
            "pods of a node",
            vec![Change::Upsert(Object::Node(range.into()))],
            "the pod CIDR",
        ),
        (
            "pods of the cluster",
            vec![Change::Upsert(Object::ProxyConfig(Box::new(cluster)))],
            "the pod CIDR",
        ),
        ("API server", api.to_vec(), "the API server"),
    ]
}

fn is_refused(harness: &Harness, case: &str, words: &str) {
    // The port of the tenant; the victim uses another one.
    let stolen = |id: &&VirtualServerId| match **id {
        VirtualServerId::Address { addr, port, .. } => {
            port == 80 && [ip(ADDR), six(ip(ADDR))].contains(&addr)
        }
        VirtualServerId::Fwmark { .. } => false,
    };
    let servers = harness.kernel.held.servers.keys();
    assert_eq!(servers.filter(stolen).count(), 0, "{case}");
    if !words.contains("victim") {
        for addr in [ip(ADDR), six(ip(ADDR))] {
            let held = &harness.kernel.held.addresses;
            assert!(!held.contains(&addr), "{case}: {addr} is local");
        }
    }
    let refused = refusals(harness, "tenant");
    assert_eq!(refused.len(), 2, "{case}");
    assert!(
        refused.iter().all(|(_, r)| *r == Reason::AddressOwned),
        "{case}: {refused:?}"
    );
    let told = problems(harness, "tenant");
    let fields: Vec<&str> = told.iter().map(|p| p.field.as_str()).collect();
    assert_eq!(
        fields,
        ["spec.externalIPs[0]", "spec.externalIPs[1]"],
        "{case}"
    );
    for problem in told {
        assert_eq!(problem.subject.to_string(), "Service default/tenant");
        assert!(problem.message().contains(words), "{case}: {problem}");
    }
}

#[test]
fn an_address_of_somebody_else_is_not_taken_whoever_comes_first() {
    for (case, owner, words) in owners() {
        let mut before = Harness::on("A");
        before.change(owner.clone());
        before.change(served(&tenant(), &["a1"]));
        is_refused(&before, case, words);

        // The owner appears later, so the address is given up.
        let mut after = Harness::on("A");
        after.change(served(&tenant(), &["a1"]));
        assert_eq!(refusals(&after, "tenant"), [], "{case}");
        assert!(after.kernel.held.addresses.contains(&ip(ADDR)), "{case}");
        after.change(owner);
        is_refused(&after, case, words);
    }
}

#[test]
fn an_address_is_taken_when_its_owner_is_gone() {
    let mut harness = Harness::on("A");
    let (_, owner, _) = owners().remove(1);
    harness.change(owner);
    harness.change(served(&tenant(), &["a1"]));
    harness.change(vec![Change::Remove(
        Kind::Service,
        ObjectKey::new("default", "victim"),
    )]);
    assert_eq!(refusals(&harness, "tenant"), []);
    assert!(problems(&harness, "tenant").is_empty());
    assert!(harness.kernel.held.addresses.contains(&ip(ADDR)));
}

#[test]
fn configured_api_servers_and_the_range_of_cluster_ips_are_never_taken() {
    let both = [ip(ADDR), six(ip(ADDR))];
    let mut protected = harness(|c| c.protected = both.map(|a| (a, 6443).into()).to_vec());
    protected.change(served(&tenant(), &["a1"]));
    is_refused(&protected, "protected", "the API server");
    let mut range = harness(|c| c.service_cidrs = both.map(Into::into).to_vec());
    range.change(served(&tenant(), &["a1"]));
    is_refused(&range, "range", "the Service CIDR");
}

#[test]
fn a_gateway_is_given_up_when_a_route_leads_through_it_and_taken_when_none_does() {
    let mut harness = Harness::on("A");
    harness.change(served(&tenant(), &["a1"]));
    assert_eq!(refusals(&harness, "tenant"), []);
    let gateways = BTreeSet::from([ip(ADDR), six(ip(ADDR))]);
    harness.kernel.around.as_mut().unwrap().gateways = gateways;
    harness.audit();
    is_refused(&harness, "gateway", "a gateway in the nodes' routes");
    harness.kernel.around.as_mut().unwrap().gateways.clear();
    harness.audit();
    assert_eq!(refusals(&harness, "tenant"), []);
}

#[test]
fn the_ends_of_a_subnet_of_the_node_are_never_taken() {
    let mut harness = Harness::on("A");
    let subnets = ["203.0.113.0/24".parse().unwrap()];
    harness.kernel.around.as_mut().unwrap().connected.subnets = subnets.into();
    let mut greedy = tenant();
    greedy.external_ips = ["203.0.113.0", "203.0.113.9", "203.0.113.255"]
        .map(|addr| addr.parse().unwrap())
        .to_vec();
    harness.change(served(&greedy, &["a1"]));
    let ends = ["203.0.113.0:80", "203.0.113.255:80"];
    let ends = ends.map(|at| (at.to_owned(), Reason::AddressOwned));
    assert_eq!(refusals(&harness, "tenant"), ends);
}

/// A Service on the address of node A, ports 22 and 80.
fn on_node() -> Service {
    let mut s = service("tenant");
    s.external_ips = vec![ip("A"), six(ip("A"))];
    s.ports.push(crate::testing::port(22, Protocol::Tcp));
    s
}

fn listen(harness: &mut Harness, addrs: &[&str]) {
    let around = harness.kernel.around.as_mut().unwrap();
    let mut listeners = crate::surroundings::Listeners::default();
    for addr in addrs {
        listeners.add(addr.parse().unwrap(), Protocol::Tcp, false);
    }
    around.listeners = Some(listeners);
}

fn ports_on(harness: &Harness, addr: &str) -> Vec<u16> {
    let ids = harness.kernel.held.servers.keys();
    let ports = ids.filter_map(|id| match id {
        VirtualServerId::Address { addr: a, port, .. } if *a == ip(addr) => Some(*port),
        _ => None,
    });
    ports.collect()
}

#[test]
fn on_a_nodes_own_address_only_ports_without_a_listener_are_served_and_on_that_node_alone() {
    let [mut a, mut b] = ["A", "B"].map(Harness::on);
    for harness in [&mut a, &mut b] {
        listen(harness, &["[::]:22"]);
        harness.change(served(&on_node(), &["a1"]));
        assert!(harness.kernel.held.addresses.is_empty());
    }
    assert_eq!((ports_on(&a, "A"), ports_on(&b, "A")), (vec![80], vec![]));
    let refused = refusals(&a, "tenant");
    assert_eq!(refused.len(), 2, "{refused:?}");
    assert!(
        refused
            .iter()
            .all(|(at, r)| at.ends_with(":22") && *r == Reason::HostListens)
    );
    let told = problems(&a, "tenant");
    assert_eq!(told[0].field, "spec.externalIPs[0]");
    assert!(
        told[0].message().contains("listens on port 22/TCP"),
        "{}",
        told[0]
    );
    // The IP belongs to node A, so node B reports nothing.
    assert_eq!(
        (refusals(&b, "tenant"), problems(&b, "tenant")),
        (vec![], vec![])
    );

    // Audits notice sockets that start or stop listening.
    listen(&mut a, &["192.0.2.1:80"]);
    a.audit();
    assert_eq!(ports_on(&a, "A"), [22]);
    listen(&mut a, &[]);
    a.audit();
    assert_eq!(ports_on(&a, "A"), [22, 80]);
}

#[test]
fn a_node_port_on_which_the_node_itself_listens_stays_the_nodes() {
    let mut harness = Harness::on("A");
    listen(&mut harness, &["0.0.0.0:22", "0.0.0.0:30022"]);
    let mut service = service("wide");
    service.service_type = ServiceType::NodePort;
    service.ports = [22, 2222, 30022]
        .map(|number| ServicePort {
            node_port: Some(number),
            ..crate::testing::port(number, Protocol::Tcp)
        })
        .into();
    harness.change(served(&service, &["a1"]));
    assert_eq!(ports_on(&harness, "A"), [2222, 30022]);
    let told = problems(&harness, "wide");
    assert_eq!(told[0].field, "spec.ports[0].nodePort");
    assert!(
        told[0].message().contains("listens on port 22/TCP"),
        "{}",
        told[0]
    );

    listen(&mut harness, &["0.0.0.0:2222"]);
    harness.audit();
    assert_eq!(ports_on(&harness, "A"), [22, 30022]);
}

#[test]
fn no_service_gets_the_answers_to_connections_of_the_node_itself() {
    let mut harness = Harness::on("A");
    let around = harness.kernel.around.as_mut().unwrap();
    around.listeners = Some(crate::surroundings::Listeners::new(32768..=60999));
    let mut service = on_node();
    for number in [32767, 32768, 40000, 60999, 61000] {
        let port = crate::testing::port(number, Protocol::Udp);
        service.ports.push(port);
    }
    harness.change(served(&service, &["a1"]));
    assert_eq!(ports_on(&harness, "A"), [22, 80, 32767, 61000]);
    let told = problems(&harness, "tenant");
    assert_eq!(told[0].field, "spec.externalIPs[0]");
    let message = told[0].message();
    assert!(message.contains("32768 to 60999"), "{message}");
    // Ephemeral ports cannot conflict on an IP that is not the node's own.
    let mut elsewhere = service.clone();
    elsewhere.external_ips = vec![ip("198.51.100.9")];
    harness.change(vec![upsert_service(&elsewhere)]);
    assert_eq!(ports_on(&harness, "198.51.100.9").len(), 7);
}

#[test]
fn the_address_of_a_member_without_a_node_object_is_left_to_it() {
    let mut harness = Harness::on("A");
    let mut s = tenant();
    s.external_ips = vec![ip(ADDR)];
    harness.change(served(&s, &["a1"]));
    assert!(harness.kernel.held.addresses.contains(&ip(ADDR)));
    harness.state.set_nodes(Nodes {
        members: [(ip(ADDR), "b".to_owned())].into(),
        ..Nodes::default()
    });
    harness.change(vec![]);
    assert!(!harness.kernel.held.addresses.contains(&ip(ADDR)));
    assert!(ports_on(&harness, ADDR).is_empty());
}

#[test]
fn a_load_balancer_address_is_left_to_the_node_or_host_that_has_it() {
    let mut s = service("tenant");
    s.service_type = ServiceType::LoadBalancer;
    s.ingress = vec![IngressAddress {
        ip: ip(ADDR),
        vip: true,
    }];
    let member = Nodes {
        members: [(ip(ADDR), "b".to_owned())].into(),
        ..Nodes::default()
    };
    let host = Nodes {
        hosts: [ip(ADDR)].into(),
        ..Nodes::default()
    };
    let mut harness = Harness::on("A");
    harness.change(served(&s, &["a1"]));
    let served = |harness: &Harness| harness.kernel.held.addresses.contains(&ip(ADDR));
    assert!(served(&harness));
    for owned in [member, host] {
        for (nodes, expected) in [(owned, false), (Nodes::default(), true)] {
            harness.state.set_nodes(nodes);
            harness.change(vec![]);
            assert_eq!(served(&harness), expected);
        }
    }
}

#[test]
fn a_listener_matters_to_external_addresses_alone() {
    let mut harness = Harness::on("A");
    listen(&mut harness, &["0.0.0.0:80"]);
    let mut s = balanced(tenant(), "198.51.100.8");
    s.cluster_ips = vec![ip("10.96.0.1")];
    harness.change(served(&s, &["a1"]));
    assert_eq!(refusals(&harness, "tenant"), []);
}

#[test]
fn without_knowledge_of_the_sockets_no_port_of_an_own_address_is_served() {
    let mut harness = Harness::on("A");
    harness.kernel.around.as_mut().unwrap().listeners = None;
    harness.change(served(&on_node(), &["a1"]));
    assert!(ports_on(&harness, "A").is_empty());
    let refused = refusals(&harness, "tenant");
    assert!(refused.iter().all(|(_, r)| *r == Reason::AddressUnchecked) && refused.len() == 4);
}

#[test]
fn an_api_server_on_a_nodes_own_address_keeps_its_port() {
    let mut harness = harness(|c| c.protected = vec![(ip("A"), 22).into()]);
    harness.change(served(&on_node(), &["a1"]));
    assert_eq!(ports_on(&harness, "A"), [80]);
    assert_eq!(
        refusals(&harness, "tenant"),
        [("192.0.2.1:22".to_owned(), Reason::AddressOwned)]
    );
}

#[test]
fn an_address_of_an_interface_that_no_node_object_names_is_served_and_stays_where_it_is() {
    let mut harness = Harness::on("A");
    let interfaces = &mut harness.kernel.around.as_mut().unwrap().interfaces;
    interfaces.insert(ip(ADDR));
    listen(&mut harness, &["0.0.0.0:22"]);
    let mut s = on_node();
    s.external_ips = vec![ip(ADDR)];
    harness.change(served(&s, &["a1"]));
    assert!(harness.kernel.held.addresses.is_empty());
    assert_eq!(ports_on(&harness, ADDR), [80]);
    // The IP moves to another node, so it is now an ordinary external address here.
    harness.kernel.around.as_mut().unwrap().interfaces.clear();
    harness.audit();
    assert!(harness.kernel.held.addresses.contains(&ip(ADDR)));
    assert_eq!(ports_on(&harness, ADDR), [22, 80]);
}

#[test]
fn the_setting_limits_external_addresses_to_pools_or_to_none() {
    let mut off = harness(|c| c.external_ips = ExternalIps::Off);
    let mut s = tenant();
    s.external_ips = vec![ip(ADDR), ip("A")];
    s.cluster_ips = vec![ip("10.96.0.1")];
    s.external_policy = TrafficPolicy::Local;
    off.change(served(&s, &["a1"]));
    let refused = refusals(&off, "tenant");
    assert!(refused.iter().all(|(_, r)| *r == Reason::ExternalIpsOff) && refused.len() == 2);
    assert_eq!(off.kernel.held.servers.len(), 1);
    assert!(
        problems(&off, "tenant")[0]
            .message()
            .contains("--external-ips=off")
    );

    let mut pools = harness(|c| c.external_ips = ExternalIps::Pools);
    pools.change(served(&s, &["a1"]));
    let refused = refusals(&pools, "tenant");
    assert!(refused.iter().all(|(_, r)| *r == Reason::OutsidePools) && refused.len() == 2);
    let pool = |range: &str| {
        Change::Upsert(Object::IpAddressPool(
            IpAddressPool {
                key: ObjectKey::new("metallb-system", "one"),
                ranges: vec![range.parse().unwrap()],
                ..IpAddressPool::default()
            }
            .into(),
        ))
    };
    pools.change(vec![pool("203.0.113.4-203.0.113.9")]);
    assert_eq!(
        refusals(&pools, "tenant"),
        [("192.0.2.1:80".to_owned(), Reason::OutsidePools)]
    );
    assert!(pools.kernel.held.addresses.contains(&ip(ADDR)));
    pools.change(vec![pool("203.0.113.6-203.0.113.9")]);
    assert_eq!(refusals(&pools, "tenant").len(), 2);
    pools.change(vec![pool("203.0.113.0/24")]);
    pools.change(vec![Change::Remove(
        Kind::IpAddressPool,
        ObjectKey::new("metallb-system", "one"),
    )]);
    assert_eq!(refusals(&pools, "tenant").len(), 2);
}

#[test]
fn a_pool_does_not_make_an_owned_address_free() {
    let mut harness = harness(|c| c.external_ips = ExternalIps::Pools);
    harness.change(vec![Change::Upsert(Object::IpAddressPool(
        IpAddressPool {
            key: ObjectKey::new("metallb-system", "one"),
            ranges: vec!["203.0.113.0/24".parse().unwrap()],
            ..IpAddressPool::default()
        }
        .into(),
    ))]);
    let link = LinkAddress(vec![2, 0, 0, 0, 0, 9]);
    let neighbours = &mut harness.kernel.around.as_mut().unwrap().neighbours;
    neighbours.insert(ip(ADDR), link);
    let mut s = tenant();
    s.external_ips.truncate(1);
    harness.change(served(&s, &["a1"]));
    assert_eq!(refusals(&harness, "tenant")[0].1, Reason::AddressOwned);
}
