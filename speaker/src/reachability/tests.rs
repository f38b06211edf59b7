#![allow(clippy::unwrap_used)]

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// This node `0` and the other members `1`, `2`, ..., each with one endpoint.
struct Site {
    machine: Reachability,
    members: BTreeMap<String, Member>,
    silent: Vec<IpAddr>,
    can_send: bool,
    drops_pings: bool,
    has_gateway: bool,
    now: Duration,
}

fn address(node: u8) -> IpAddr {
    [192, 0, 2, node].into()
}

fn pod(node: u8) -> IpAddr {
    [10, 244, node, 1].into()
}

impl Site {
    fn new(others: u8) -> Self {
        let member = |node| Member {
            agent: Agent::Settled,
            incarnation: 1_000_000,
            address: address(node),
            samples: vec![Sample {
                address: pod(node),
                port: None,
            }],
        };
        let now = 1000 * SECOND;
        let mut site = Self {
            machine: Reachability::new("0", Timers::default(), Verdicts::default()),
            members: (0..=others).map(|n| (n.to_string(), member(n))).collect(),
            silent: Vec::new(),
            can_send: true,
            drops_pings: false,
            has_gateway: false,
            now,
        };
        site.agent(1, Agent::Settled);
        site.after(5 * SECOND);
        site
    }

    fn agent(&mut self, node: u8, agent: Agent) {
        self.members.get_mut(&node.to_string()).unwrap().agent = agent;
        self.machine.set_members(&self.members, self.now);
    }

    /// The endpoints become those of a load balancer.
    fn open_ports(&mut self) {
        for sample in self.members.values_mut().flat_map(|m| &mut m.samples) {
            sample.port = Some(80);
        }
        self.machine.set_members(&self.members, self.now);
        self.after(2 * SECOND);
    }

    fn switch_off(&mut self, node: u8) {
        self.silent.extend([address(node), pod(node)]);
        self.agent(node, Agent::Dead);
    }

    /// The unreachable members after some time.
    fn after(&mut self, time: Duration) -> String {
        let end = self.now + time;
        while let Some(at) = self.machine.next_step().filter(|at| *at <= end) {
            let mut asked = Vec::new();
            self.now = self.now.max(at);
            self.machine.step(self.now, |_, to| {
                asked.extend(self.can_send.then_some(to));
                self.can_send
            });
            if self.has_gateway && self.machine.needs_answer(self.now) {
                self.machine.heard(self.now);
            }
            asked.retain(|request| !self.drops_pings || matches!(request, Request::Syn(_)));
            for to in asked
                .into_iter()
                .filter(|to| !self.silent.contains(&to.address()))
            {
                self.machine.answered(to, self.now);
            }
        }
        self.now = end;
        Vec::from_iter(self.machine.verdicts().unreachable.into_keys()).join(" ")
    }
}

#[test]
fn a_dead_node_is_unreachable_until_its_agent_is_steady_or_its_kernel_has_answered_for_a_minute() {
    for (agent, time) in [
        (Agent::Settled, 3),
        (Agent::Starting, 60),
        (Agent::Dead, 60),
    ] {
        let mut site = Site::new(2);
        site.switch_off(1);
        assert_eq!(site.after(SECOND / 5), "");
        assert_eq!(site.after(SECOND / 10), "1");
        assert_eq!(site.after(100 * SECOND), "1");
        site.silent.clear();
        site.members.get_mut("1").unwrap().incarnation += 100_000;
        site.agent(1, agent);
        assert_eq!(site.after((time - 1) * SECOND), "1", "{agent:?}");
        assert_eq!(site.after(2 * SECOND), "", "{agent:?}");
    }
}

#[test]
fn a_node_that_has_not_booted_is_reachable_as_soon_as_it_is_back() {
    for (away, agent) in [(2, Agent::Dead), (100, Agent::Starting)] {
        let mut site = Site::new(2);
        site.switch_off(1);
        assert_eq!(site.after(away * SECOND), "1");
        site.silent.clear();
        site.members.get_mut("1").unwrap().incarnation += 1;
        site.agent(1, agent);
        assert_eq!(site.after(SECOND / 10), "", "{agent:?}");
        assert_eq!(site.after(10 * SECOND), "", "{agent:?}");
    }
}

#[test]
fn a_node_without_an_agent_is_reachable_while_its_kernel_or_a_pod_answers() {
    for silent in [address(1), pod(1)] {
        let mut site = Site::new(2);
        site.silent.push(silent);
        site.agent(1, Agent::Dead);
        assert_eq!(site.after(100 * SECOND), "");
        site.switch_off(1);
        assert_eq!(site.after(SECOND * 3 / 4), "1");
    }
}

#[test]
fn silence_counts_only_with_the_members_verdict_and_from_a_kernel_that_answered_lately() {
    let mut site = Site::new(2);
    site.silent.extend([address(1), pod(1)]);
    site.agent(1, Agent::Away);
    assert_eq!(site.after(5 * SECOND), "");
    // A firewall has begun to drop the requests.
    site.agent(1, Agent::Settled);
    site.after(20 * SECOND);
    site.agent(1, Agent::Dead);
    assert_eq!(site.after(100 * SECOND), "");
    assert_eq!(
        Vec::from_iter(site.machine.verdicts().kernels.keys()),
        ["2"]
    );
}

#[test]
fn requests_that_cannot_be_sent_are_no_silence() {
    let mut site = Site::new(2);
    site.can_send = false;
    site.switch_off(1);
    assert_eq!(site.after(5 * SECOND), "");
}

#[test]
fn a_node_that_misses_most_others_changes_nothing_even_while_it_finds_them_again() {
    let mut site = Site::new(4);
    site.switch_off(1);
    assert_eq!(site.after(SECOND), "1");
    (2..=4).for_each(|node| site.switch_off(node));
    assert_eq!(site.after(30 * SECOND), "1");
    for node in 2..=4 {
        site.silent.retain(|silent| *silent != address(node));
        assert_eq!(site.after(SECOND), "1");
    }
    assert_eq!(site.after(30 * SECOND), "1");
}

#[test]
fn a_rack_of_a_large_cluster_is_unreachable_within_a_second() {
    let mut site = Site::new(250);
    (1..=100).for_each(|node| site.switch_off(node));
    assert_eq!(site.after(SECOND).split(' ').count(), 100);
}

#[test]
fn an_agent_that_starts_remembers_which_kernels_answered() {
    let mut site = Site::new(2);
    site.switch_off(1);
    for (remembered, expected) in [(site.machine.verdicts(), "1"), (Verdicts::default(), "")] {
        site.machine = Reachability::new("0", Timers::default(), remembered);
        site.agent(1, Agent::Dead);
        assert_eq!(site.after(SECOND), expected);
    }
}

#[test]
fn one_of_two_nodes_leaves_out_the_other() {
    let mut site = Site::new(1);
    site.switch_off(1);
    assert_eq!(site.after(SECOND), "1");
}

#[test]
fn a_node_that_reaches_its_gateway_leaves_out_all_others() {
    let mut site = Site::new(2);
    site.has_gateway = true;
    site.switch_off(1);
    assert_eq!(site.after(5 * SECOND), "1");
    site.switch_off(2);
    assert_eq!(site.after(SECOND / 3), "1 2");
}

#[test]
fn silent_pods_are_left_out_beside_a_running_agent_and_a_restart_does_not_forget_that() {
    let mut site = Site::new(2);
    site.open_ports();
    site.silent.push(pod(1));
    assert_eq!(site.after(SECOND * 7 / 10), "");
    assert_eq!(site.after(SECOND / 2), "1");
    site.machine = Reachability::new("0", Timers::default(), site.machine.verdicts());
    site.agent(1, Agent::Settled);
    for _ in 0..100 {
        assert_eq!(site.after(SECOND / 10), "1");
    }
    site.silent.clear();
    assert_eq!(site.after(SECOND / 2), "");
}

#[test]
fn a_network_policy_is_no_fault() {
    let mut site = Site::new(2);
    site.has_gateway = true;
    site.silent.push(pod(1));
    assert_eq!(site.after(30 * SECOND), "", "no client goes there");
    site.silent.clear();
    site.open_ports();
    site.drops_pings = true;
    for _ in 0..300 {
        site.after(SECOND / 10);
        assert_eq!(site.machine.unreached(), [].into(), "a SYN is answered");
    }
}

#[test]
fn pods_that_answer_only_a_syn_are_asked_rarely_however_many_answer() {
    let samples = [pod(1), pod(2)].map(|address| Sample {
        address,
        port: Some(80),
    });
    let mut pods = pods::Pods::new(true, false, samples.into());
    pods.ask(&Timers::default(), Duration::ZERO);
    for sample in samples {
        pods.answered(Request::Syn((sample.address, 80).into()), SECOND);
    }
    assert_eq!(pods.next_request(), Some(11 * SECOND));
}

#[test]
fn pods_that_have_never_answered_are_left_out_only_if_their_own_node_misses_them_too() {
    let mut site = Site::new(2);
    site.silent.push(pod(1));
    site.open_ports();
    assert_eq!(
        site.machine.unreached(),
        [("1".to_owned(), Reach::Silent)].into()
    );
    site.machine.set_reports(|_| true, |node| node == "1");
    assert_eq!(site.after(SECOND), "1");
}

#[test]
fn a_node_that_hears_nobody_leaves_out_no_pods() {
    let mut site = Site::new(2);
    site.open_ports();
    site.silent.extend([address(1), pod(1), address(2), pod(2)]);
    assert_eq!(site.after(5 * SECOND), "");
    site.silent.truncate(2);
    assert_eq!(site.after(2 * SECOND), "");
}

#[test]
fn a_new_pod_that_a_policy_shuts_off_does_not_take_its_node_out() {
    let mut site = Site::new(2);
    site.open_ports();
    site.silent.push(pod(9));
    site.members.get_mut("1").unwrap().samples = vec![Sample {
        address: pod(9),
        port: None,
    }];
    site.open_ports();
    assert_eq!(site.after(5 * SECOND), "");
}

#[test]
fn new_pods_are_left_out_if_their_node_has_ceased_to_answer_beside_a_running_agent() {
    let mut site = Site::new(2);
    site.silent.extend([address(1), pod(1)]);
    site.open_ports();
    assert_eq!(site.after(Duration::ZERO), "1");
    site.silent.clear();
    assert_eq!(site.after(SECOND / 2), "");
}

#[test]
fn a_node_that_has_booted_is_reachable_as_soon_as_its_agent_has_settled_and_a_pod_answers() {
    let mut site = Site::new(2);
    site.open_ports();
    site.switch_off(1);
    site.after(100 * SECOND);
    site.silent.clear();
    site.members.get_mut("1").unwrap().incarnation += 100_000;
    site.agent(1, Agent::Starting);
    assert_eq!(site.after(SECOND), "1");
    site.agent(1, Agent::Settled);
    assert_eq!(site.after(SECOND / 10), "");
}
