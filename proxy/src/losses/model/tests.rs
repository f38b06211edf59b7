#![allow(clippy::unwrap_used)]

use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::proxy_config::InterfaceName;

use super::*;
use crate::config::Nodes;
use crate::datapath::kernel::{Observed, Outcomes};
use crate::linux::nft::rule::HookPoint;
use crate::surroundings::{Bridge, Surroundings};
use crate::testing::{balanced, config, ip, node, served, service};

const VIP: &str = "192.0.2.200";
const CLUSTER_IP: &str = "10.96.0.20";
const GENERIC: &str = "a firewall or a NetworkPolicy";

/// Node A with one Service.
struct Node {
    model: LossModel,
    planner: Planner,
    server: FrontKey,
    totals: Attempts,
    chains: Vec<StrictChain>,
    hazard: Option<Problem>,
    now: Instant,
}

impl Node {
    fn new(endpoints: &[&str]) -> Self {
        let mut planner = Planner::new(&config("A"));
        planner.apply(vec![Change::Upsert(Object::Node(node("A", 0).into()))]);
        let mut web = balanced(service("web"), VIP);
        web.cluster_ips = vec![ip(CLUSTER_IP)];
        planner.apply(served(&web, endpoints));
        planner.set_nodes(Nodes {
            own: vec![ip("192.0.2.1")],
            ..Nodes::default()
        });
        planner.take_all();
        let mut node = Self {
            model: LossModel::new(Kind::Nftables, Instant::now()),
            planner,
            server: (ip(VIP), 80, Protocol::Tcp),
            totals: Attempts::default(),
            chains: Vec::new(),
            hazard: None,
            now: Instant::now(),
        };
        node.read(0, 0, None);
        node
    }

    fn with_bridge(mut self, subnet: &str, filtered: &[Family]) -> Self {
        let bridge = Bridge {
            subnets: vec![subnet.parse().unwrap()],
            filtered: filtered.to_vec(),
            ..Bridge::default()
        };
        let around = Surroundings {
            bridges: [(InterfaceName::new("br0").unwrap(), bridge)].into(),
            ..Surroundings::default()
        };
        self.planner.set_surroundings(&around, &BTreeSet::new());
        self.planner.check_ranges();
        self
    }

    fn with_firewall(mut self) -> Self {
        self.chains.push(StrictChain {
            family: "ip",
            table: "host".to_owned(),
            chain: "forward".to_owned(),
            hook: HookPoint::Forward,
            legacy: false,
        });
        self
    }

    /// The Service's loss after this node has dropped and passed more requests. The endpoint `silent` answers none of the passed ones.
    fn read(&mut self, dropped: u64, passed: u64, silent: Option<&str>) -> String {
        self.now += Duration::from_secs(10);
        self.totals += Attempts {
            reached: dropped + passed,
            passed,
        };
        let outcome = Outcomes {
            unanswered: passed,
            ..Outcomes::default()
        };
        let outcomes = silent.map(|host| ((self.server, (ip(host), 8080).into()), outcome));
        let held = Observed {
            addresses: [ip(VIP)].into(),
            ..Observed::default()
        };
        let evidence = Evidence::new(&self.planner, &held, &self.chains, self.hazard.clone());
        let totals = [(self.server, self.totals)].into();
        self.model
            .update(totals, &outcomes.into_iter().collect(), &evidence, self.now);
        self.model.losses.values().map(|loss| &*loss.text).collect()
    }
}

#[track_caller]
fn assert_explains(text: &str, cause: &str) {
    assert!(text.contains(cause), "{text}");
    assert_eq!(text.contains(GENERIC), cause == GENERIC, "{text}");
}

#[test]
fn a_filtered_lan_bridge_explains_only_losses_to_remote_endpoints_of_its_family() {
    for (family, silent, cause) in [
        (Family::V4, "b1", "bridge br0"),
        (Family::V4, "a1", GENERIC),
        (Family::V6, "b1", GENERIC),
    ] {
        let mut node = Node::new(&["a1", "b1"]).with_bridge("192.0.2.1/24", &[family]);
        assert_explains(&node.read(0, 10, Some(silent)), cause);
    }
}

#[test]
fn a_filtered_lan_bridge_names_the_sysctl_of_each_filtered_family() {
    let mut node = Node::new(&["a1", "b1"]).with_bridge("192.0.2.1/24", &[Family::V4, Family::V6]);
    let sysctls = "bridge-nf-call-iptables=0 and net.bridge.bridge-nf-call-ip6tables=0";
    assert_explains(&node.read(0, 10, Some("b1")), sysctls);
}

#[test]
fn an_unfiltered_pod_bridge_explains_only_losses_to_local_endpoints() {
    for (silent, cause) in [("a1", "load br_netfilter"), ("b1", GENERIC)] {
        let mut node = Node::new(&["a1", "b1"]).with_bridge("10.244.0.1/24", &[]);
        node.server.0 = ip(CLUSTER_IP);
        assert_explains(&node.read(0, 10, Some(silent)), cause);
    }
}

#[test]
fn an_unreachable_node_explains_the_losses_to_its_endpoints() {
    let mut node = Node::new(&["b1"]);
    node.planner.set_nodes(Nodes {
        unreachable: ["B".to_owned()].into(),
        ..Nodes::default()
    });
    assert_explains(&node.read(0, 10, Some("b1")), "is unreachable");
}

#[test]
fn a_problem_of_the_whole_node_precedes_the_generic_advice() {
    let mut node = Node::new(&["b1"]);
    node.hazard = Some(proxy_problem(kinds::TABLE_NEARLY_FULL, "conntrack is full"));
    let text = node.read(0, 10, Some("b1"));
    assert!(text.contains("first: conntrack is full. Check"), "{text}");
}

#[test]
fn a_firewall_is_suspected_then_blamed_and_cleared_by_one_success() {
    let mut node = Node::new(&["b1"]).with_firewall();
    let verdicts = |node: &Node| (node.model.suspected.len(), node.model.blocked.len());
    assert_explains(&node.read(9, 0, None), GENERIC);
    assert_eq!(verdicts(&node), (1, 0));
    assert_explains(&node.read(1, 0, None), "Chain forward of table ip host");
    assert_eq!(verdicts(&node), (1, 1));
    assert_eq!(node.read(0, 1, None), "");
    assert_eq!(verdicts(&node), (0, 0));
    node.chains[0].table = "other".to_owned();
    node.read(0, 0, None);
    assert_eq!(verdicts(&node), (1, 0));
}

#[test]
fn a_firewall_is_not_blamed_for_a_loss_with_a_known_cause() {
    let mut node = Node::new(&["b1"])
        .with_firewall()
        .with_bridge("192.0.2.1/24", &[Family::V4]);
    assert_explains(&node.read(20, 0, None), "bridge br0");
    assert_eq!(node.model.blocked.len(), 0);
}
