//! Tests the nftables datapath on the in-memory kernel. Packet handling is tested on a real kernel.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::internal::PeerState::{self, Down, Suspect};
use ferrolb_api::object::Object as ApiObject;
use ferrolb_api::view::{Endpoint, Service, TrafficPolicy};
use proptest::prelude::*;

use super::rules::table;
use super::*;
use crate::datapath::Datapath;
use crate::datapath::kernel::memory::MemoryKernel;
use crate::linux::conntrack::Flow;
use crate::linux::nft::rule::Value;
use crate::testing::{
    balanced, config, endpoint, ip, node, peers, port, served, service, slice, upsert_service,
    upsert_slice,
};
use ferrolb_api::view::Protocol;

const CLUSTER_IP: &str = "10.96.0.1";

struct Node {
    kernel: MemoryKernel,
    planner: Planner,
    datapath: Nftables<MemoryKernel>,
}

impl Node {
    async fn new(changes: Vec<Change>) -> Self {
        let kernel = MemoryKernel::new([ip("A")]);
        kernel.lock().set_table(table());
        Self::start(kernel, changes).await
    }

    async fn start(kernel: MemoryKernel, changes: Vec<Change>) -> Self {
        let config = config("A");
        let mut planner = Planner::new(&config);
        let mut datapath = Nftables::new(kernel.clone(), &config);
        kernel.lock().log.clear();
        planner.apply(vec![Change::Upsert(ApiObject::Node(node("A", 0).into()))]);
        planner.apply(changes);
        datapath.prepare().await.unwrap();
        datapath.adopt(&planner).await.unwrap();
        planner.start();
        assert!(
            datapath
                .reconcile(planner.take_all(), &planner)
                .await
                .is_complete
        );
        Self {
            kernel,
            planner,
            datapath,
        }
    }

    async fn change(&mut self, changes: Vec<Change>) -> Vec<Op> {
        self.kernel.lock().log.clear();
        self.planner.apply(changes);
        self.datapath
            .program(self.planner.take_all(), &self.planner)
            .await;
        self.kernel.lock().log.clone()
    }

    async fn set_b(&mut self, state: PeerState) {
        self.planner.set_peers(peers("B", state));
        self.change(Vec::new()).await;
    }

    async fn audit(&mut self) {
        self.datapath.audit(&self.planner).await.unwrap();
        self.datapath
            .reconcile(Update::default(), &self.planner)
            .await;
    }

    fn is_ready(&mut self) -> bool {
        self.datapath.take_report(&self.planner).addresses[&ip(CLUSTER_IP)]
    }

    fn connect(&self, protocol: Protocol, host: &str, is_dnat: bool) {
        let (server, endpoint) = (
            SocketAddr::new(ip(CLUSTER_IP), 80),
            SocketAddr::new(ip(host), 8080),
        );
        let flow = Flow {
            client: "192.0.2.200:4000".parse().unwrap(),
            server,
            endpoint,
            is_dnat,
            is_answered: true,
            is_reset: false,
        };
        self.kernel.lock().conntrack.push((protocol, flow));
    }

    /// The endpoints that still have a connection after this many more seconds.
    async fn connected_after(&mut self, seconds: u64) -> Vec<IpAddr> {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        if self.datapath.next_deadline().is_some_and(|at| at <= now()) {
            self.change(Vec::new()).await;
        }
        self.kernel
            .lock()
            .conntrack
            .iter()
            .map(|(_, flow)| flow.endpoint.ip())
            .collect()
    }
}

fn web(protocol: Protocol) -> Service {
    let mut web = service("web");
    web.cluster_ips = [ip(CLUSTER_IP)].into_iter().collect();
    web.ports = vec![port(80, protocol)];
    web
}

fn pods(service: &Service, numbers: impl IntoIterator<Item = u8>) -> Vec<Change> {
    let pod = |n| Endpoint {
        address: [10, 244, 1, n].into(),
        ..endpoint(if n < 2 { "a1" } else { "b1" })
    };
    vec![
        upsert_service(service),
        upsert_slice(slice(service, numbers.into_iter().map(pod).collect())),
    ]
}

#[tokio::test]
async fn one_endpoint_of_many_changes_at_most_two_slots_and_no_verdict() {
    let web = web(Protocol::Tcp);
    let mut node = Node::new(pods(&web, 10..110)).await;
    for (numbers, operations) in [(11..110, 3), (10..110, 1), (11..111, 2), (11..111, 0)] {
        let ops = node.change(pods(&web, numbers)).await;
        assert_eq!(ops.len(), operations, "{ops:?}");
        let is_verdict = |op: &Op| matches!(op, Op::AddElement(_, e) if matches!(e.value, Some(Value::Verdict(_))));
        assert!(!ops.iter().any(is_verdict));
    }
}

#[tokio::test]
async fn an_address_is_neither_local_nor_ready_while_the_kernel_refuses_its_elements() {
    let (web, mut node) = (web(Protocol::Tcp), Node::new(Vec::new()).await);
    node.kernel.lock().refuse = Some(|op| matches!(op, Op::AddElement(..)));
    node.change(served(&web, &["a1"])).await;
    assert!(!node.is_ready() && !node.datapath.service(&web.key).is_programmed);
    assert!(node.kernel.lock().held.addresses.is_empty());
    assert_eq!(node.datapath.take_report(&node.planner).problems.len(), 1);
    node.kernel.lock().refuse = None;
    node.audit().await;
    assert!(node.is_ready() && node.datapath.service(&web.key).is_programmed);
    assert_eq!(node.datapath.take_report(&node.planner).problems, []);
}

#[tokio::test]
async fn a_flush_of_the_table_a_map_or_the_routes_is_seen_and_repaired() {
    let mut node = Node::new(served(&web(Protocol::Tcp), &["a1", "b1"])).await;
    let whole = node.kernel.lock().held.clone();
    for flushed in ["table", "routes", "svc4", "slots4"] {
        assert!(!node.datapath.check().await);
        match flushed {
            "table" => node.kernel.lock().flush_table(),
            "routes" => node.kernel.lock().held.addresses.clear(),
            set => node
                .kernel
                .lock()
                .held
                .elements
                .get_mut(set)
                .unwrap()
                .clear(),
        }
        assert!(node.datapath.check().await, "{flushed}");
        node.audit().await;
        assert!(node.is_ready());
        assert_eq!(node.kernel.lock().held, whole);
    }
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_that_only_ipvs_has_is_counted_while_a_service_names_it() {
    let (mut web, mut node) = (web(Protocol::Tcp), Node::new(Vec::new()).await);
    let mut registry = prometheus_client::registry::Registry::default();
    node.datapath.meter.register(&mut registry);
    for (scheduler, missing) in [("lc", 1), ("sed", 1), ("wrr", 0)] {
        web.annotations_mut().scheduler = Some(scheduler.parse());
        node.change(served(&web, &["a1"])).await;
        node.datapath.take_report(&node.planner);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let line = format!("missing_schedulers {missing}\n");
        assert!(text.contains(&line), "{scheduler}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn udp_leaves_an_endpoint_at_once_and_so_does_what_ipvs_translated() {
    let web = web(Protocol::Udp);
    let mut node = Node::new(served(&web, &["a1", "a2", "b1"])).await;
    for (host, is_dnat) in [("a1", true), ("a2", false), ("b1", true)] {
        node.connect(Protocol::Udp, host, is_dnat);
    }
    node.change(served(&web, &["a1", "a2"])).await;
    assert_eq!(node.connected_after(0).await, [ip("a1")]);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_of_flows_that_failed_is_repeated() {
    for (protocol, grace) in [(Protocol::Udp, 0), (Protocol::Tcp, 30)] {
        let web = web(protocol);
        let mut node = Node::new(served(&web, &["a1", "b1"])).await;
        node.connect(protocol, "b1", true);
        node.kernel.lock().keeps_conntrack = true;
        node.change(served(&web, &["a1"])).await;
        assert_eq!(node.connected_after(grace).await, [ip("b1")]);
        node.kernel.lock().keeps_conntrack = false;
        assert!(node.connected_after(1).await.is_empty(), "{protocol}");
        assert_eq!(node.datapath.next_deadline(), None);
    }
}

#[tokio::test]
async fn whatever_the_kernel_refuses_source_ranges_let_nobody_else_in() {
    let open = balanced(web(Protocol::Tcp), "198.51.100.1");
    let limited = |range: &str| {
        let mut web = open.clone();
        web.source_ranges = [range.parse().unwrap()].into_iter().collect();
        served(&web, &["a1"])
    };
    let refusals: [fn(&Op) -> bool; 4] = [
        |op| matches!(op, Op::AddElement("lbsrc4", _)),
        |op| matches!(op, Op::AddElement("special4", _)),
        |op| matches!(op, Op::AddElement("lballow4", _)),
        |op| matches!(op, Op::DelElement("lballow4", _)),
    ];
    let right = Node::new(limited("192.0.2.0/25"))
        .await
        .kernel
        .lock()
        .held
        .clone();
    for before in [Vec::new(), served(&open, &["a1"]), limited("192.0.2.0/24")] {
        for (number, refuse) in refusals.into_iter().enumerate() {
            let mut node = Node::new(before.clone()).await;
            node.kernel.lock().refuse = Some(refuse);
            node.change(limited("192.0.2.0/25")).await;
            let held = node.kernel.lock().held.elements.clone();
            let is_served = held["slots4"]
                .iter()
                .any(|e| format!("{e:?}").contains("198.51.100.1"));
            let is_limited = !held["lbsrc4"].is_empty() && !held["special4"].is_empty();
            let is_narrow = held["lballow4"].is_subset(&right.elements["lballow4"]);
            assert!(!is_served || is_limited && is_narrow, "{number}: {held:?}");
            node.kernel.lock().refuse = None;
            node.audit().await;
            assert_eq!(node.kernel.lock().held, right);
        }
    }
    // A deleted Service's source ranges stay until its endpoints are removed.
    let mut node = Node::new(limited("192.0.2.0/25")).await;
    node.kernel.lock().refuse = Some(|op| matches!(op, Op::DelElement("slots4", _)));
    node.change(vec![Change::Remove(
        ferrolb_api::object::Kind::Service,
        open.key.clone(),
    )])
    .await;
    assert!(!node.kernel.lock().held.elements["lbsrc4"].is_empty());
}

#[tokio::test(start_paused = true)]
async fn tcp_stays_while_its_pod_terminates_or_for_the_grace_period() {
    let (web, hosts) = (web(Protocol::Tcp), ["a1", "a2", "b1", "b2"]);
    let mut node = Node::new(served(&web, &hosts)).await;
    for host in hosts {
        node.connect(Protocol::Tcp, host, true);
    }
    let terminating = Endpoint {
        ready: false,
        terminating: true,
        ..endpoint("b2")
    };
    node.change(vec![upsert_slice(slice(
        &web,
        vec![endpoint("a1"), terminating],
    ))])
    .await;
    assert_eq!(node.connected_after(29).await, hosts.map(ip));
    node.change(served(&web, &["a1", "a2"])).await;
    assert_eq!(node.connected_after(0).await, ["a1", "a2", "b1"].map(ip));
    assert_eq!(node.connected_after(1).await, ["a1", "a2"].map(ip));

    let mut node = Node::start(node.kernel, served(&web, &["a1"])).await;
    assert_eq!(node.connected_after(29).await, ["a1", "a2"].map(ip));
    assert_eq!(node.connected_after(1).await, [ip("a1")]);
}

/// One of three Services, which compete for two load-balancer addresses and share their pods.
fn any_service() -> impl Strategy<Value = Vec<Change>> {
    let numbers = prop::collection::btree_set(0..12_u8, 0..10);
    (0..3_u8, 0..3_u8, any::<[bool; 4]>(), numbers).prop_map(
        |(n, vip, [local, sticky, ranges, udp], numbers)| {
            let mut one = service(&format!("s{n}"));
            one.cluster_ips = [IpAddr::from([10, 96, 0, n + 1])].into_iter().collect();
            one.ports = vec![port(80, if udp { Protocol::Udp } else { Protocol::Tcp })];
            if vip > 0 {
                one = balanced(one, &format!("198.51.100.{vip}"));
            }
            if local {
                one.external_policy = TrafficPolicy::Local;
            }
            one.affinity_seconds = sticky.then_some(60);
            one.source_ranges = ranges
                .then(|| "192.0.2.0/25".parse().unwrap())
                .into_iter()
                .collect();
            pods(&one, numbers)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn after_any_changes_a_restart_writes_nothing_and_one_without_services_leaves_nothing(steps in prop::collection::vec(any_service(), 1..8)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut node = Node::new(Vec::new()).await;
            let empty = node.kernel.lock().held.clone();
            for step in &steps {
                node.change(step.clone()).await;
            }
            let node = Node::start(node.kernel, steps.concat()).await;
            assert_eq!(node.kernel.lock().log, []);
            let node = Node::start(node.kernel, Vec::new()).await;
            assert_eq!(node.kernel.lock().held, empty);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_open_connection_stays_with_an_endpoint_that_left_or_whose_node_is_unreachable() {
    for is_unreachable in [false, true] {
        let web = web(Protocol::Tcp);
        let mut node = Node::new(served(&web, &["a1", "b1"])).await;
        for (is_answered, is_reset) in [(false, false), (true, true), (true, false)] {
            for host in ["a1", "b1"] {
                node.connect(Protocol::Tcp, host, true);
                let mut kernel = node.kernel.lock();
                let (_, flow) = kernel.conntrack.last_mut().unwrap();
                (flow.is_answered, flow.is_reset) = (is_answered, is_reset);
            }
        }
        if is_unreachable {
            node.planner.set_nodes(crate::config::Nodes {
                own: node.planner.state().sources().to_vec(),
                unreachable: ["B".to_owned()].into(),
                ..Default::default()
            });
            node.change(Vec::new()).await;
        } else {
            node.change(served(&web, &["a1"])).await;
        }
        assert_eq!(
            node.connected_after(0).await,
            ["a1", "a1", "a1", "b1"].map(ip)
        );
        let is_kept = node.connected_after(3600).await.contains(&ip("b1"));
        assert_eq!(is_kept, is_unreachable);
    }
}

#[tokio::test]
async fn hints_widen_without_an_unreachable_node_and_its_endpoints_stay_if_they_are_the_last() {
    let web = web(Protocol::Tcp);
    let hinted = |host, node: &str| Endpoint {
        hints: Some(
            ferrolb_api::view::Hints {
                nodes: vec![node.into()],
                zones: Vec::new(),
            }
            .into(),
        ),
        ..endpoint(host)
    };
    for (endpoints, used) in [
        (vec![hinted("a1", "B"), hinted("b1", "A")], "a1"),
        (vec![endpoint("b1")], "b1"),
    ] {
        let mut node = Node::new(vec![
            upsert_service(&web),
            upsert_slice(slice(&web, endpoints)),
        ])
        .await;
        node.planner.set_nodes(crate::config::Nodes {
            unreachable: ["B".to_owned()].into(),
            ..Default::default()
        });
        let plan = node.planner.plan(&web.key).unwrap();
        let chosen = plan
            .backends
            .iter()
            .flatten()
            .filter(|b| b.cluster.weight > Some(0));
        assert_eq!(Vec::from_iter(chosen.map(|b| b.addr.ip())), [ip(used)]);
    }
}

#[tokio::test]
async fn an_endpoint_without_a_node_is_left_out_with_the_member_that_has_its_address() {
    let web = web(Protocol::Tcp);
    let endpoints = ["a1", "b1"].map(|host| Endpoint {
        node: None,
        ..endpoint(host)
    });
    let mut node = Node::new(vec![
        upsert_service(&web),
        upsert_slice(slice(&web, endpoints.to_vec())),
    ])
    .await;
    node.planner.set_nodes(crate::config::Nodes {
        members: [(ip("b1"), "B".to_owned())].into(),
        unreachable: ["B".to_owned()].into(),
        ..Default::default()
    });
    let plan = node.planner.plan(&web.key).unwrap();
    let left_out = plan.backends.iter().flatten().filter(|b| b.left_out);
    assert_eq!(Vec::from_iter(left_out.map(|b| b.addr.ip())), [ip("b1")]);
}

#[tokio::test]
async fn an_outdated_copy_of_the_table_is_repaired_while_running_and_at_a_start() {
    let web = web(Protocol::Tcp);
    let mut node = Node::new(served(&web, &["a1"])).await;
    let mut saved = node.kernel.lock().held.clone();
    saved.rules_loaded = false;
    node.change(served(&web, &["b1"])).await;
    let right = std::mem::replace(&mut node.kernel.lock().held, saved.clone());
    assert!(node.datapath.check().await);
    node.audit().await;
    assert!(node.is_ready());
    assert_eq!(
        std::mem::replace(&mut node.kernel.lock().held, saved),
        right
    );
    let node = Node::start(node.kernel, served(&web, &["b1"])).await;
    assert_eq!(node.kernel.lock().held, right);
}

#[tokio::test(start_paused = true)]
async fn a_suspect_endpoint_keeps_its_udp_flows_except_dns_until_it_is_down() {
    for (number, is_answered, kept) in [(80, true, 1), (80, false, 1), (53, true, 0)] {
        let mut web = web(Protocol::Udp);
        web.ports = vec![port(number, Protocol::Udp)];
        let mut node = Node::new(served(&web, &["a1", "b1"])).await;
        node.connect(Protocol::Udp, "b1", true);
        for (_, flow) in &mut node.kernel.lock().conntrack {
            flow.server.set_port(number);
            flow.endpoint.set_port(8000 + number);
            flow.is_answered = is_answered;
        }
        node.set_b(Suspect).await;
        assert_eq!(node.connected_after(0).await.len(), kept, "port {number}");
        node.set_b(Down).await;
        assert!(node.connected_after(0).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn tcp_ends_when_the_node_is_down_and_the_endpoint_is_not_ready_in_either_order() {
    let web = web(Protocol::Tcp);
    let unready = Endpoint {
        ready: false,
        ..endpoint("b1")
    };
    for rest in [
        vec![endpoint("a1"), unready.clone()],
        vec![endpoint("a1")],
        vec![unready],
    ] {
        for (first, kept) in [(Suspect, 1), (Down, 0)] {
            let mut node = Node::new(served(&web, &["a1", "b1"])).await;
            node.connect(Protocol::Tcp, "b1", true);
            node.set_b(first).await;
            assert_eq!(node.connected_after(60).await, [ip("b1")]);
            node.change(vec![upsert_slice(slice(&web, rest.clone()))])
                .await;
            assert_eq!(
                node.connected_after(0).await.len(),
                kept,
                "{first:?} {rest:?}"
            );
            node.set_b(Down).await;
            assert!(node.connected_after(0).await.is_empty(), "{rest:?}");
        }
    }
}
