//! Each check fails on a made-up run, and each allowance ends where it should.

use std::net::SocketAddrV4;

use super::*;
use crate::history::History;
use crate::problem::Problem;
use crate::seen::Kernels;
use crate::world::Event::{Begin, End, ReloadFirewall, RemovePod, TerminatePod};
use crate::world::Fault::*;
use crate::world::Pod;

const PODS: [Pod; 2] = [Pod { node: 1, host: 11 }, Pod { node: 2, host: 12 }];
const PASSES: [u8; 0] = [];

/// Three nodes, of which the third has no pod.
struct Run {
    setup: Setup,
    timeline: Timeline,
    seen: Seen,
    service: Service,
}

fn run(events: &[(Millis, Event)]) -> Run {
    let mut setup = History::new(0, None).setup;
    setup.start = World::new(3, &PODS);
    let mut timeline = Timeline::new(&setup.start);
    for (at, event) in events {
        timeline.push(*at..*at, event.clone());
    }
    Run {
        service: setup.services[0],
        setup,
        timeline,
        seen: Seen::default(),
    }
}

fn under(faults: &[Fault]) -> Run {
    run(&Vec::from_iter(
        faults.iter().map(|fault| (0, Begin(fault.clone()))),
    ))
}

fn during(fault: Fault, period: Range<Millis>) -> Run {
    run(&[
        (period.start, Begin(fault.clone())),
        (period.end, End(fault)),
    ])
}

fn failed_attempt(at: Millis, service: Service) -> Attempt {
    Attempt {
        at,
        service,
        transport: Transport::Tcp,
        client: SocketAddrV4::new(0.into(), 0),
        is_returning_client: true,
        outcome: Err(ErrorKind::TimedOut),
    }
}

impl Run {
    fn by_bgp(mut self) -> Self {
        self.setup.is_bgp = true;
        self
    }

    fn local(mut self) -> Self {
        self.service = self.setup.services[1];
        self
    }

    fn with_affinity(mut self) -> Self {
        self.service.has_affinity = true;
        self.setup.services[2] = self.service;
        self
    }

    fn announced_by(mut self, node: u8, at: Millis) -> Self {
        self.seen.questions.push(Question {
            at,
            service: self.service,
            nodes: [node].into(),
        });
        self
    }

    /// Adds a look with one problem for each named Service or node.
    fn look(mut self, at: Millis, names: &[&str]) -> Self {
        let problem = |name: &&str| {
            let node = name.strip_prefix("node-").map(|n| n.parse().unwrap());
            Problem {
                text: name.to_string(),
                service: node.is_none().then(|| name.to_string()),
                nodes: node.into_iter().collect(),
            }
        };
        let problems = names.iter().map(problem).collect();
        self.seen.looks.push(Look { at, problems });
        self
    }

    fn outage(mut self, period: Range<Millis>) -> Vec<u8> {
        for at in period.step_by(100) {
            self.seen.attempts.push(failed_attempt(at, self.service));
        }
        self.failed_checks()
    }

    /// Through node-3 to the pod of node-1.
    fn connection(mut self, last_answer: Millis, reset: Option<Millis>) -> Vec<u8> {
        self.seen.connections.push(Connection {
            opened: 0,
            service: self.service,
            path: Path {
                pod: PODS[0],
                node: 3,
            },
            last_answer,
            broken: reset.map(|at| (at, ErrorKind::ConnectionReset)),
        });
        self.failed_checks()
    }

    fn arp(mut self, period: Range<Millis>, nodes: &[u8]) -> Vec<u8> {
        self.seen
            .questions
            .extend(period.step_by(ARP_PACE as usize).map(|at| Question {
                at,
                service: self.service,
                nodes: nodes.iter().copied().collect(),
            }));
        self.failed_checks()
    }

    fn failed_checks(&self) -> Vec<u8> {
        let oracle = Oracle {
            setup: &self.setup,
            timeline: &self.timeline,
            seen: &self.seen,
        };
        oracle.violations().iter().map(|v| v.check).collect()
    }
}

#[test]
fn new_connections_may_fail_for_two_seconds_or_until_the_router_acts() {
    assert_eq!(under(&[PowerCut(1)]).outage(0..2000), PASSES);
    assert_eq!(under(&[PowerCut(1)]).outage(0..2200), [1]);
    assert_eq!(under(&[PowerCut(1)]).by_bgp().outage(0..10_000), PASSES);
    assert_eq!(under(&[PowerCut(1)]).by_bgp().outage(0..10_200), [1]);
    let shutdown = [AgentStopped(1), PowerCut(1)];
    assert_eq!(under(&shutdown).by_bgp().outage(0..16_000), PASSES);
    assert_eq!(under(&shutdown).by_bgp().outage(0..16_200), [1]);
    assert_eq!(under(&shutdown).outage(0..2200), [1]);
}

#[test]
fn check_1_judges_over_two_fifths_of_layer_2_and_bgp_histories() {
    for is_bgp in [false, true] {
        let (mut judged, mut total) = (0, 0);
        let histories = (1..=100).map(|seed| History::new(seed, None));
        for History { setup, steps, .. } in histories.filter(|h| h.setup.is_bgp == is_bgp) {
            let (mut timeline, mut now) = (Timeline::new(&setup.start), 0);
            for (pause, event) in steps {
                now += pause;
                timeline.push(now..now, event);
            }
            let oracle = Oracle {
                setup: &setup,
                timeline: &timeline,
                seen: &Seen::default(),
            };
            for (at, service) in (0..now).step_by(300).zip(setup.services.iter().cycle()) {
                judged += usize::from(oracle.must_succeed(&failed_attempt(at, *service)));
                total += 1;
            }
        }
        println!("BGP: {is_bgp}, judged {judged} of {total}");
        assert!(5 * judged > 2 * total);
    }
}

#[test]
fn one_lost_packet_and_a_stall_of_the_machine_are_no_outage() {
    assert_eq!(run(&[]).outage(0..100), PASSES);
    assert_eq!(run(&[]).outage(0..200), [1]);
    let mut stalled = run(&[]);
    stalled.seen.stalls.push(0..500);
    assert_eq!(stalled.outage(0..2500), PASSES);
}

#[test]
fn new_connections_must_succeed_whenever_a_node_could_serve_them() {
    assert_eq!(under(&[PowerCut(1), Mute(2)]).outage(0..5000), PASSES);
    assert_eq!(under(&[PowerCut(1), Mute(3)]).outage(0..5000), [1]);
    assert_eq!(under(&[NoPodNetwork(1)]).outage(0..5000), [1]);
    let no_agents = [AgentHangs(1), AgentKilled(2)];
    assert_eq!(under(&no_agents).outage(0..5000), [1]);
    assert_eq!(under(&no_agents).local().outage(0..5000), PASSES);
}

#[test]
fn a_split_excuses_only_a_side_that_announces_on_layer_2_without_pods() {
    assert_eq!(under(&[Split(vec![3])]).outage(0..12_000), PASSES);
    assert_eq!(under(&[Split(vec![3])]).local().outage(0..12_000), [1]);
    assert_eq!(under(&[Split(vec![3])]).by_bgp().outage(0..12_000), [1]);
    assert_eq!(under(&[Split(vec![1])]).outage(0..12_000), [1]);
    assert_eq!(under(&[Island(vec![3])]).outage(0..12_000), [1]);
}

#[test]
fn a_connection_lasts_unless_its_pod_or_its_state_is_away() {
    let reset = |run: Run| run.connection(500, Some(6000));
    for node in [1, 3] {
        assert_eq!(reset(during(Pause(node), 1000..5000)), [2]);
        assert_eq!(reset(during(Pause(node), 1000..5100)), PASSES);
        assert_eq!(reset(during(Pause(node), 7000..20_000)), [2]);
        assert_eq!(reset(under(&[AgentKilled(node)])), [2]);
    }
    assert_eq!(reset(under(&[PowerCut(2)])), [2]);
    assert_eq!(reset(under(&[PowerCut(2)]).by_bgp()), PASSES);
    assert_eq!(reset(run(&[(0, TerminatePod(PODS[0]))])), [2]);
    assert_eq!(reset(run(&[(0, RemovePod(PODS[0]))])), PASSES);
    assert_eq!(reset(run(&[(5900, ReloadFirewall(2))])), [2]);
    assert_eq!(
        reset(run(&[(0, Begin(AgentHangs(2))), (5900, ReloadFirewall(2))])),
        PASSES
    );
    assert_eq!(during(Pause(3), 0..5000).connection(9000, Some(9500)), [2]);
}

#[test]
fn a_connection_that_never_answers_again_is_lost() {
    assert_eq!(during(Pause(3), 1000..2000).connection(500, None), [2]);
    assert_eq!(during(Pause(3), 1000..2000).connection(2500, None), PASSES);
}

#[test]
fn one_node_answers_arp() {
    assert_eq!(run(&[]).arp(0..5000, &[1]), PASSES);
    assert_eq!(run(&[]).arp(0..400, &[1, 2]), PASSES);
    assert_eq!(run(&[]).arp(0..800, &[1, 2]), [3]);
    assert_eq!(under(&[PowerCut(1)]).arp(0..2000, &[]), PASSES);
    assert_eq!(under(&[PowerCut(1)]).arp(0..3000, &[]), [3]);
    assert_eq!(under(&[Split(vec![1])]).arp(0..5000, &[1, 2]), PASSES);
    assert_eq!(under(&[Split(vec![1])]).arp(0..5000, &[2, 3]), [3]);
    assert_eq!(under(&[AgentStopped(1)]).arp(0..11_000, &[1, 2]), PASSES);
    assert_eq!(under(&[AgentStopped(1)]).arp(0..12_000, &[1, 2]), [3]);
}

#[test]
fn a_hung_agent_keeps_its_own_vips_for_five_seconds_without_answering_arp() {
    let owner = |faults: &[Fault]| under(faults).announced_by(1, -100);
    let hung = || owner(&[AgentHangs(1)]);
    assert_eq!(hung().arp(0..7000, &[]), PASSES);
    assert_eq!(hung().arp(0..8000, &[]), [3]);
    assert_eq!(hung().arp(0..5000, &[2, 3]), [3]);
    assert_eq!(hung().outage(3000..7000), PASSES);
    assert_eq!(hung().outage(2800..7000), [1]);
    assert_eq!(hung().outage(3000..7200), [1]);
    assert_eq!(owner(&[Pause(1)]).arp(0..3000, &[]), [3]);
    assert_eq!(owner(&[AgentKilled(1)]).arp(0..3000, &[]), [3]);
    assert_eq!(owner(&[AgentHangs(1), Mute(1)]).arp(0..3000, &[]), [3]);
    let bystander = || owner(&[AgentHangs(2)]).announced_by(1, 400);
    assert_eq!(bystander().arp(800..3000, &[]), [3]);
    assert_eq!(bystander().outage(3000..4000), [1]);
}

#[test]
fn a_hung_owner_keeps_using_a_pod_that_fails_while_it_holds_the_vip() {
    let after = |event| {
        run(&[(0, Begin(AgentHangs(1))), (100, event)])
            .local()
            .announced_by(1, -100)
    };
    assert_eq!(after(RemovePod(PODS[0])).outage(100..7000), PASSES);
    assert_eq!(after(RemovePod(PODS[0])).outage(100..7200), [1]);
    // With the Local policy, the owner does not use the remote pod.
    assert_eq!(after(Begin(NoPodRoutes(1))).outage(100..7000), [1]);
}

#[test]
fn only_returning_clients_with_affinity_wait_until_a_node_is_down() {
    let sticky = |run: Run| run.with_affinity().announced_by(2, 0);
    let dead = || under(&[PowerCut(1)]);
    assert_eq!(sticky(dead()).outage(0..7000), PASSES);
    assert_eq!(sticky(dead()).outage(0..7200), [1]);
    assert_eq!(dead().announced_by(2, 0).outage(0..2200), [1]);
    assert_eq!(sticky(dead().local()).outage(0..2200), [1]);
    assert_eq!(sticky(under(&[PowerCut(3)])).outage(0..2200), [1]);
    assert_eq!(sticky(during(Pause(1), 0..1000)).outage(0..3200), [1]);
    let mut with_new_client = sticky(dead());
    with_new_client.seen.attempts.push(Attempt {
        is_returning_client: false,
        ..failed_attempt(2200, with_new_client.service)
    });
    assert_eq!(with_new_client.outage(0..7000), [1]);
}

#[test]
fn new_udp_flows_wait_until_a_node_is_down_only_with_direct_forwarding() {
    let outage = |forwarding, transport, until| {
        let mut run = under(&[PowerCut(1)]).announced_by(2, 0);
        run.setup.forwarding = forwarding;
        for at in (0..until).step_by(100) {
            let attempt = failed_attempt(at, run.service);
            run.seen.attempts.push(Attempt {
                transport,
                ..attempt
            });
        }
        run.outage(0..0)
    };
    assert_eq!(outage("direct", Transport::Udp, 7000), PASSES);
    assert_eq!(outage("direct", Transport::Udp, 7200), [1]);
    assert_eq!(outage("direct", Transport::Tcp, 2200), [1]);
    assert_eq!(outage("nat", Transport::Udp, 2200), [1]);
}

#[test]
fn a_pod_network_fault_is_excused_only_without_a_second_source() {
    let outage = |run: Run, owner| run.announced_by(owner, 0).outage(0..12_000);
    for owner in 1..=3 {
        assert_eq!(outage(under(&[NoPodRoutes(1)]), owner), [1]);
        assert_eq!(outage(under(&[NoPodNetwork(1)]), owner), [1]);
    }
    let two_nodes = || under(&[NoPodRoutes(1), PowerCut(3)]);
    assert_eq!(outage(two_nodes(), 1), PASSES);
    assert_eq!(outage(two_nodes(), 2), [1]);
    assert_eq!(outage(two_nodes().local(), 1), [1]);
    assert_eq!(two_nodes().by_bgp().outage(0..12_000), PASSES);
    assert_eq!(outage(under(&[NoPodNetwork(1), AgentKilled(1)]), 2), PASSES);
    let only_pod = run(&[(0, RemovePod(PODS[1])), (0, Begin(NoPodNetwork(1)))]);
    assert_eq!(outage(only_pod, 2), PASSES);
    assert_eq!(outage(under(&[PowerCut(1), PowerCut(3)]), 2), [1]);
    assert_eq!(outage(under(&[Booting(1), PowerCut(3)]), 2), [1]);
}

#[test]
fn a_delayed_bgp_withdrawal_must_fit_within_the_hold_time() {
    let no_routes = || under(&[NoPodRoutes(3)]).by_bgp();
    assert_eq!(no_routes().outage(0..10_000), PASSES);
    assert_eq!(no_routes().outage(0..10_200), [1]);
}

#[test]
fn a_connection_to_an_unready_pod_may_be_reset_only_after_a_long_absence() {
    let reset_after = |absence| {
        let events = [
            (0, TerminatePod(PODS[0])),
            (0, Begin(Pause(1))),
            (absence, End(Pause(1))),
        ];
        run(&events).connection(0, Some(absence))
    };
    assert_eq!(reset_after(5500), PASSES);
    assert_eq!(reset_after(4000), [2]);
}

#[test]
fn a_status_has_a_problem_while_connections_fail_and_none_after_healing() {
    let no_pods = || under(&[PowerCut(1), PowerCut(2)]).look(4000, &[]);
    assert_eq!(no_pods().look(5000, &[]).outage(0..6000), [4]);
    assert_eq!(no_pods().look(5000, &[]).outage(0..3000), PASSES);
    assert_eq!(no_pods().look(5000, &["node-1"]).outage(0..6000), PASSES);
    let healed = || during(Pause(1), 0..1000).look(60_000, &["node-1"]);
    assert_eq!(healed().look(61_000, &[]).failed_checks(), PASSES);
    assert_eq!(healed().look(61_000, &["node-1"]).failed_checks(), [4]);
}

/// The names with which a problem satisfies check 4 during an outage that begins at `start`.
fn accepted_names(start: Millis, run: impl Fn() -> Run) -> Vec<&'static str> {
    let mut names = vec!["cluster", "local", "node-1", "node-2", "node-3"];
    names.retain(|name| {
        let run = run().look(start + 4000, &[]).look(start + 5000, &[name]);
        !run.outage(start..start + 6000).contains(&4)
    });
    names
}

#[test]
fn a_problem_must_name_the_failing_service_or_a_responsible_node() {
    let names =
        |faults: &[Fault], owner| accepted_names(0, || under(faults).announced_by(owner, 0));
    assert_eq!(names(&[PowerCut(3)], 1), ["cluster"]);
    assert_eq!(names(&[PowerCut(3)], 3), ["cluster", "node-3"]);
    assert_eq!(names(&[PowerCut(2)], 1), ["cluster", "node-2"]);
    assert_eq!(names(&[AgentKilled(2)], 1), ["cluster"]);
    assert_eq!(
        names(&[NoPodRoutes(1), PowerCut(3)], 1),
        ["cluster", "node-1"]
    );
    let local = || under(&[PowerCut(2)]).local().announced_by(1, 0);
    assert_eq!(accepted_names(0, local), ["local"]);
}

#[test]
fn a_dead_node_without_pods_is_responsible_only_while_it_has_the_bgp_route() {
    let dead = || under(&[PowerCut(3)]).by_bgp();
    assert_eq!(accepted_names(0, dead), ["cluster", "node-3"]);
    assert_eq!(accepted_names(10_000, dead), ["cluster"]);
    assert_eq!(accepted_names(0, || dead().local()), ["local"]);
}

#[test]
fn a_problem_of_one_service_does_not_cover_another_and_alternating_failures_count() {
    let with_local_outage = |period: Range<Millis>, names: &[&str]| {
        let mut run = under(&[PowerCut(1), PowerCut(2)]);
        let local = run.setup.services[1];
        run.seen
            .attempts
            .extend(period.step_by(100).map(|at| failed_attempt(at, local)));
        run.look(4000, &[]).look(5000, names)
    };
    assert_eq!(with_local_outage(0..6000, &["local"]).outage(0..6000), [4]);
    assert_eq!(with_local_outage(0..3000, &[]).outage(3000..6000), [4]);
    assert_eq!(
        with_local_outage(0..3000, &["local"]).outage(3000..6000),
        PASSES
    );
}

#[test]
fn a_kernel_has_neither_more_nor_less_than_a_fresh_one() {
    let judge = |healed: &str| {
        let [healed, fresh] =
            [healed, "a b"].map(|text| text.split(' ').map(str::to_owned).collect());
        let mut run = run(&[]);
        run.seen.kernels.push(Kernels {
            at: 0,
            node: 1,
            healed,
            fresh,
        });
        run.failed_checks()
    };
    assert_eq!(judge("b a"), PASSES);
    assert_eq!(judge("a"), [5]);
    assert_eq!(judge("a b c"), [5]);
}
