#![allow(clippy::unwrap_used)]

use ferrolb_api::hand_back::View;
use ferrolb_api::internal::PathProbe;
use ferrolb_api::internal::PeerState::{self, Down, Suspect, Up};

use super::*;
use crate::member_report::{MemberReport, Reports};

/// A destination of pings.
#[derive(Clone, Copy, PartialEq)]
enum Target {
    Kernel,
    Pod,
    Agent,
}

/// Nodes with one pod each. The first four run peer tables and exchange reports; assertions are about the table of node 0.
struct Cluster {
    tables: Vec<PeerTable>,
    members: BTreeMap<NodeName, Member>,
    /// Whether a ping from one node to a target on another is lost.
    loses: fn(u8, u8, Target) -> bool,
    /// The nodes whose pings belong to a flow that is older than the filter, and are lost only if the link fails.
    established: Vec<u8>,
    can_send: bool,
    has_gateway: bool,
    boot: u64,
    pings: usize,
    now: Duration,
}

fn name(node: u8) -> NodeName {
    node.to_string().as_str().into()
}

fn table(node: u8, stored: Option<Verdicts>, states: Peers) -> PeerTable {
    PeerTable::new(name(node), Timers::default(), stored, states)
}

const NOTHING: fn(u8, u8, Target) -> bool = |_, _, _| false;
const NODE_1: fn(u8, u8, Target) -> bool = |from, to, _| (from == 1) != (to == 1);
const DEFAULT_DENY: fn(u8, u8, Target) -> bool =
    |from, to, target| from != to && target == Target::Pod;
const ROUTE_TO_1: fn(u8, u8, Target) -> bool =
    |from, to, target| (from, to, target) == (0, 1, Target::Pod);

impl Cluster {
    fn new(nodes: u8, loses: fn(u8, u8, Target) -> bool) -> Self {
        let member = |node| Member {
            agent: Agent::Settled,
            incarnation: 1_000_000,
            address: [192, 0, 2, node].into(),
            samples: vec![[10, 244, node, 1].into()],
        };
        let empty = |node| table(node, Some(Verdicts::default()), Peers::new());
        let mut cluster = Self {
            tables: (0..nodes.min(4)).map(empty).collect(),
            members: (0..nodes).map(|n| (name(n), member(n))).collect(),
            loses,
            established: Vec::new(),
            can_send: true,
            has_gateway: true,
            boot: 1,
            pings: 0,
            now: Duration::from_secs(1000),
        };
        cluster.set_agent(1, Agent::Settled);
        cluster.after(2000);
        cluster
    }

    fn change(&mut self, node: u8, change: impl FnOnce(&mut Member)) {
        change(self.members.get_mut(&name(node)).unwrap());
        for table in &mut self.tables {
            table.set_members(self.members.clone(), self.now);
        }
    }

    fn set_agent(&mut self, node: u8, agent: Agent) {
        self.change(node, |member| member.agent = agent);
    }

    /// Cuts node 1 off, and runs until its watchers declare its agent dead.
    fn kill(&mut self) {
        self.loses = NODE_1;
        self.after(425);
        self.set_agent(1, Agent::Dead);
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(25);
        let (now, loses) = (self.now, self.loses);
        let reports = Vec::from_iter(self.tables.iter().map(|table| MemberReport {
            pods: table.pod_report(),
            boot: Some(self.boot),
            ..MemberReport::default()
        }));
        for (me, table) in (0..).zip(&mut self.tables) {
            let others = (0..)
                .zip(&reports)
                .filter(|(n, _)| *n != me && !loses(me, *n, Target::Agent));
            let others = Reports::from_iter(others.map(|(n, report)| (name(n), report.clone())));
            table.record(Input::Reports(&others), now);
            if table.take_lan_probe(now) && self.has_gateway || !others.is_empty() {
                table.record(Input::Contact(now), now);
            }
            if table.take_new_flow() {
                self.established.retain(|node| *node != me);
            }
            let mut sent = Vec::new();
            table.step(now, |to, probe| {
                sent.extend(self.can_send.then(|| (to.as_str().parse().unwrap(), probe)));
                self.can_send
            });
            for (to, probe) in sent {
                for ip in probe.targets() {
                    self.pings += usize::from(me == 0 && to == 1);
                    let target = if ip == probe.node_ip {
                        Target::Kernel
                    } else {
                        Target::Pod
                    };
                    let passes = self.established.contains(&me) && !loses(me, to, Target::Kernel);
                    if passes || !loses(me, to, target) {
                        table.record(Input::EchoReply(ip), now);
                    }
                }
                if probe.pings_agent && !loses(me, to, Target::Agent) {
                    table.record(Input::Pong(&name(to)), now);
                }
            }
        }
    }

    fn peer(&self) -> ferrolb_api::internal::Peer {
        self.tables[0]
            .states()
            .get("1")
            .copied()
            .unwrap_or_default()
    }

    /// Runs for some milliseconds, and returns the state of node 1's endpoints.
    fn after(&mut self, millis: u64) -> PeerState {
        (0..millis / 25).for_each(|_| self.step());
        self.peer().endpoints
    }

    #[track_caller]
    fn stays(&mut self, state: PeerState, millis: u64) {
        for step in 0..millis / 25 {
            assert_eq!(self.after(25), state, "after {} ms", step * 25);
            assert!(state != Up || self.tables[0].unreached().is_empty());
        }
    }
}

#[test]
fn a_dead_node_is_suspect_after_one_more_ping_and_down_five_seconds_later() {
    for (nodes, policy) in [(2, NOTHING), (3, NOTHING), (3, DEFAULT_DENY)] {
        let mut cluster = Cluster::new(nodes, policy);
        cluster.has_gateway = nodes > 2;
        cluster.kill();
        assert_eq!(cluster.after(50), Suspect);
        cluster.stays(Suspect, 4900);
        assert_eq!(cluster.after(200), Down);
        assert_eq!(cluster.peer().node, Down);
    }
}

#[test]
fn a_suspect_node_is_up_with_its_first_reply() {
    let mut cluster = Cluster::new(3, DEFAULT_DENY);
    cluster.kill();
    assert_eq!(cluster.after(4500), Suspect);
    cluster.loses = DEFAULT_DENY;
    assert_eq!(cluster.after(100), Up);
    cluster.stays(Up, 12_000);
}

#[test]
fn a_down_node_that_may_have_rebooted_waits_for_its_pods() {
    for (agent, restart, policy, wait) in [
        (Agent::Starting, 1, DEFAULT_DENY, 0),
        (Agent::Settled, 100_000, NOTHING, 0),
        (Agent::Settled, 100_000, DEFAULT_DENY, 2900),
        (Agent::Dead, 0, NOTHING, 59_900),
    ] {
        let mut cluster = Cluster::new(3, policy);
        cluster.kill();
        assert_eq!(cluster.after(8000), Down);
        cluster.loses = policy;
        cluster.change(1, |member| member.incarnation += restart);
        cluster.set_agent(1, agent);
        cluster.stays(Down, wait);
        assert_eq!(cluster.after(700), Up, "{agent:?}");
    }
}

#[test]
fn a_quick_reboot_is_down_at_once() {
    let mut cluster = Cluster::new(2, NOTHING);
    cluster.kill();
    assert_eq!(cluster.after(1000), Suspect);
    cluster.loses = |_, to, target| (to, target) == (1, Target::Pod);
    cluster.boot += 1;
    cluster.set_agent(1, Agent::Starting);
    cluster.stays(Down, 2000);
}

#[test]
fn a_node_without_an_agent_is_up_while_its_kernel_or_a_pod_replies() {
    for loses in [DEFAULT_DENY, |_, _, target| target != Target::Pod] {
        let mut cluster = Cluster::new(3, NOTHING);
        cluster.loses = loses;
        cluster.set_agent(1, Agent::Dead);
        cluster.stays(Up, 12_000);
        cluster.loses = NODE_1;
        assert_eq!(cluster.after(650), Suspect);
    }
}

#[test]
fn a_firewall_that_drops_icmp_excludes_no_endpoint_and_path_probes_postpone_down() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.loses = |from, _, target| from == 0 && target != Target::Agent;
    cluster.stays(Up, 20_000);
    cluster.set_agent(1, Agent::Dead);
    for _ in 0..10 {
        cluster.stays(Up, 1000);
        cluster.tables[0].record(Input::Path(PathProbe::Returned("1".into())), cluster.now);
    }
    assert_eq!(cluster.peer().node, Suspect);
    cluster.stays(Up, 5100);
    assert_eq!(cluster.peer().node, Down);
}

#[test]
fn pings_that_cannot_be_sent_are_no_silence() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.can_send = false;
    cluster.kill();
    assert_eq!(cluster.after(8000), Up);
}

#[test]
fn a_node_that_is_cut_off_or_stalled_declares_nobody_down() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.has_gateway = false;
    cluster.loses = |from, to, _| from != to;
    assert_eq!(cluster.after(20_000), Suspect);
    cluster.has_gateway = true;
    cluster.stays(Suspect, 4000);
    cluster.now += Duration::from_secs(10);
    cluster.stays(Suspect, 4900);
    assert_eq!(cluster.after(200), Down);
}

#[test]
fn pings_that_are_older_than_a_network_policy_are_no_second_source() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.established = vec![1, 2];
    cluster.loses = DEFAULT_DENY;
    cluster.stays(Up, 10_000);
}

#[test]
fn old_pings_that_resume_after_a_link_flap_are_no_second_source() {
    for millis in (100..=2000).step_by(100) {
        let mut cluster = Cluster::new(3, NOTHING);
        cluster.established = vec![0, 1, 2];
        cluster.loses = |from, to, target| {
            DEFAULT_DENY(from, to, target) || matches!((from, to), (1, 2) | (2, 1))
        };
        cluster.stays(Up, millis);
        cluster.loses = DEFAULT_DENY;
        cluster.stays(Up, 10_000);
    }
}

#[test]
fn a_network_policy_that_comes_and_goes_is_no_fault_and_is_pinged_rarely() {
    for nodes in [2, 3, 70] {
        let mut cluster = Cluster::new(nodes, NOTHING);
        cluster.loses = DEFAULT_DENY;
        cluster.stays(Up, 6000);
        cluster.pings = 0;
        cluster.stays(Up, 10_000);
        assert_eq!(cluster.pings, 2);
        cluster.loses = NOTHING;
        cluster.stays(Up, 11_000);
    }
}

#[test]
fn silent_pods_are_excluded_if_a_second_source_agrees() {
    let tunnel = |from, to, target| NODE_1(from, to, target) && target == Target::Pod;
    let bridge = |_, to, target| (to, target) == (1, Target::Pod);
    for loses in [ROUTE_TO_1, tunnel, bridge] {
        let mut cluster = Cluster::new(3, NOTHING);
        cluster.loses = loses;
        cluster.stays(Up, 700);
        assert_eq!(cluster.after(600), Suspect);
        assert_eq!(cluster.after(5100), Down);
        assert_eq!(cluster.peer().node, Up);
        cluster.loses = NOTHING;
        assert_eq!(cluster.after(600), Up);
    }
}

#[test]
fn pods_that_never_replied_only_lower_the_rank_and_only_if_others_reach_them() {
    let mut cluster = Cluster::new(3, ROUTE_TO_1);
    assert_eq!(cluster.after(8000), Up);
    assert_eq!(cluster.tables[0].unreached()["1"], Reach::Silent);

    let mut cluster = Cluster::new(3, NOTHING);
    cluster.loses = |_, to, target| (to, target) == (1, Target::Pod);
    cluster.change(1, |member| member.samples = vec![[10, 244, 1, 2].into()]);
    cluster.stays(Up, 8000);
}

#[test]
fn a_restarted_agent_starts_from_its_previous_table() {
    for loses in [NODE_1, ROUTE_TO_1] {
        let mut cluster = Cluster::new(3, NOTHING);
        cluster.loses = loses;
        for state in [Suspect, Down] {
            assert_eq!(cluster.after(1500), state);
            let old = &cluster.tables[0];
            cluster.tables[0] = table(0, Some(old.verdicts()), old.states());
            cluster.set_agent(1, Agent::Settled);
            cluster.stays(state, 4500);
        }
    }
}

#[test]
fn a_node_keeps_its_state_when_its_ip_changes() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.kill();
    cluster.after(100);
    let address = [192, 0, 2, 99].into();
    cluster.change(1, |member| member.address = address);
    cluster.stays(Suspect, 1000);
    cluster.tables[0].record(Input::EchoReply(address), cluster.now);
    assert_eq!(cluster.after(25), Up);
}

#[test]
fn a_rack_of_a_large_cluster_is_suspect_within_a_second() {
    let mut cluster = Cluster::new(250, NOTHING);
    cluster.loses = |_, to, _| (1..=100).contains(&to);
    (1..=100).for_each(|node| cluster.set_agent(node, Agent::Dead));
    cluster.after(500);
    assert_eq!(cluster.tables[0].states().len(), 100);
}

#[test]
fn the_node_is_judged_even_if_its_endpoints_are_not() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.tables[0] = table(0, None, Peers::new());
    cluster.set_agent(1, Agent::Settled);
    cluster.after(100);
    cluster.kill();
    cluster.stays(Up, 6000);
    assert_eq!(cluster.peer().node, Down);
}

#[test]
fn a_policy_that_admits_pings_from_one_node_only_is_no_fault() {
    let mut cluster = Cluster::new(4, NOTHING);
    cluster.loses = |from, to, target| DEFAULT_DENY(from, to, target) && from != 3;
    cluster.stays(Up, 12_000);
}

#[test]
fn a_member_that_cannot_reach_the_pods_node_is_no_evidence_of_a_policy() {
    const RECEIVES_NOTHING: fn(u8, u8, Target) -> bool =
        |from, to, target| from != to && (from == 3 || to == 3 && target != Target::Agent);
    let deaf =
        |from, to, target| ROUTE_TO_1(from, to, target) || RECEIVES_NOTHING(from, to, target);
    let partitioned =
        |from, to, target| ROUTE_TO_1(from, to, target) || matches!((from, to), (1, 3) | (3, 1));
    for loses in [deaf, partitioned] {
        let mut cluster = Cluster::new(4, NOTHING);
        cluster.loses = loses;
        assert_eq!(cluster.after(1500), Suspect);
    }
}

#[test]
fn an_unrelated_fault_does_not_confirm_the_silence_of_an_old_policy() {
    let mut cluster = Cluster::new(3, NOTHING);
    cluster.loses = |from, to, target| DEFAULT_DENY(from, to, target) && to == 1;
    cluster.stays(Up, 62_000);
    cluster.loses =
        |from, to, target| DEFAULT_DENY(from, to, target) && (to == 1 || (from, to) == (1, 2));
    cluster.stays(Up, 8000);
}

#[test]
fn a_dead_node_is_excluded_if_only_its_pods_answered_pings() {
    let mut cluster = Cluster::new(3, |_, _, target| target == Target::Kernel);
    cluster.stays(Up, 20_000);
    cluster.kill();
    assert_eq!(cluster.after(50), Suspect);
}

#[test]
fn failed_pods_stay_excluded_while_their_agent_is_away() {
    let mut cluster = Cluster::new(2, NOTHING);
    cluster.loses = |_, to, target| (to, target) == (1, Target::Pod);
    assert_eq!(cluster.after(7000), Down);
    cluster.set_agent(1, Agent::Dead);
    cluster.loses = |_, to, target| to == 1 && target != Target::Kernel;
    cluster.stays(Down, 8000);
}

#[test]
fn a_move_is_safe_only_if_every_running_agent_hands_back() {
    let (mut cluster, mut view) = (Cluster::new(3, NOTHING), View::default());
    let neighbour = view.neighbours.entry([192, 0, 2, 1].into()).or_default();
    neighbour.member = "1".into();
    cluster.tables[0].record(Input::Path(PathProbe::Returned("1".into())), cluster.now);
    assert!(!cluster.tables[0].can_hand_back(&view));
    cluster.set_agent(2, Agent::Dead);
    assert!(cluster.tables[0].can_hand_back(&view));
    cluster.tables[0].record(Input::Path(PathProbe::Blocked("1".into())), cluster.now);
    assert!(!cluster.tables[0].can_hand_back(&view));
}
