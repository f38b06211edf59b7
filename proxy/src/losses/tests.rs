#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use ferrolb_api::ObjectKey;
use ferrolb_api::view::ServiceDefinition;

use super::counters::Counters;
use super::finding::{describe, findings};
use super::*;
use crate::datapath::kernel::Outcomes;
use crate::planner::Planner;
use crate::testing::{balanced, config, ip, port, served};

const MINUTE: Duration = Duration::from_secs(60);
const VIP: &str = "192.0.2.200";

/// A node with one Service.
struct Node {
    planner: Planner,
    server: FrontKey,
    losses: Losses,
    now: Instant,
    /// The time between two counter readings.
    pause: Duration,
}

impl Node {
    fn new(protocol: Protocol) -> Self {
        let mut node = Self {
            planner: Planner::new(&config("A")),
            server: (ip(VIP), 80, protocol),
            losses: Losses::new(Kind::Nftables, Instant::now()),
            pause: MINUTE,
            now: Instant::now(),
        };
        node.set_endpoints(&["a1", "b1", "b2"]);
        node
    }

    fn set_endpoints(&mut self, hosts: &[&str]) {
        let service = ServiceDefinition {
            key: ObjectKey::new("default", "web"),
            ports: vec![port(80, self.server.2)],
            ..Default::default()
        };
        self.planner
            .apply(served(&balanced(service.into(), VIP), hosts));
        self.planner.take_all();
    }

    /// The loss reported after a minute in which `dropped` first packets were dropped. `outcomes` has each endpoint's counts of unanswered,
    /// half-open and completed connections.
    fn after(&mut self, dropped: u64, outcomes: &[(&str, [u64; 3])]) -> Option<Loss> {
        let passed = outcomes.iter().flat_map(|(_, counts)| counts).sum();
        self.look(dropped, passed, outcomes)
    }

    /// Whether an alarm is raised after a reading with `begun` new connections and these outcomes at one endpoint.
    fn alarms(&mut self, begun: u64, outcomes: [u64; 3]) -> bool {
        self.look(0, begun, &[("b1", outcomes)])
            .is_some_and(|loss| loss.severity == Severity::Alarm)
    }

    fn look(&mut self, dropped: u64, passed: u64, outcomes: &[(&str, [u64; 3])]) -> Option<Loss> {
        self.now += self.pause;
        let attempts = Attempts {
            reached: passed + dropped,
            passed,
        };
        let outcomes = outcomes
            .iter()
            .map(|&(host, [unanswered, half_open, completed])| {
                (
                    (self.server, (ip(host), 8080).into()),
                    Outcomes {
                        unanswered,
                        half_open,
                        completed,
                    },
                )
            });
        self.losses.observe(
            &[(self.server, attempts)].into(),
            &outcomes.collect(),
            self.now,
        );
        let found = findings(&mut self.losses, &self.planner, self.now);
        describe(found.values().next()?, |_| "Why".to_owned())
    }

    fn severity(&mut self, dropped: u64, outcomes: &[(&str, [u64; 3])]) -> Option<Severity> {
        self.after(dropped, outcomes).map(|loss| loss.severity)
    }
}

#[test]
fn the_text_names_the_place_and_only_the_endpoints_that_fail() {
    let good = ("a1", [0, 0, 10]);
    for (dropped, outcomes, leg, begins) in [
        (
            20,
            &[good][..],
            Leg::Node,
            "20 of the last 30 new connections to 192.0.2.200:80/TCP were lost on this node, and none has left it for 10.244.1.11:8080, 10.244.1.12:8080.",
        ),
        (
            0,
            &[good, ("b1", [3, 0, 0]), ("b2", [3, 0, 1])],
            Leg::Beyond,
            "6 of the last 7 new connections to 192.0.2.200:80/TCP that this node sent to 10.244.1.11:8080, 10.244.1.12:8080 on node B were refused",
        ),
        (
            0,
            &[("a1", [0, 9, 0])],
            Leg::Back,
            "9 of the last 9 new connections to 192.0.2.200:80/TCP that 10.244.0.11:8080 on node A answered were lost on the way back",
        ),
    ] {
        let loss = Node::new(Protocol::Tcp).after(dropped, outcomes).unwrap();
        assert_eq!((loss.severity, loss.legs), (Severity::Alarm, [leg].into()));
        assert!(loss.text.starts_with(begins), "{}", loss.text);
    }
}

#[test]
fn rare_attempts_add_up_and_losses_among_many_successes_do_not() {
    let mut node = Node::new(Protocol::Tcp);
    for _ in 0..4 {
        assert_eq!(node.severity(0, &[("b1", [1, 0, 0])]), Some(Severity::Few));
    }
    assert_eq!(
        node.severity(0, &[("b1", [1, 0, 0])]),
        Some(Severity::Alarm)
    );
    assert_eq!(node.severity(0, &[("b1", [0, 0, 1])]), None);
    for _ in 0..10 {
        assert_eq!(node.severity(50, &[("b1", [50, 50, 200])]), None);
    }
}

#[test]
fn a_lucky_connection_does_not_end_the_alarm_about_a_partial_loss() {
    let mut node = Node::new(Protocol::Tcp);
    assert_eq!(
        node.severity(10, &[("a1", [0, 0, 10])]),
        Some(Severity::Alarm)
    );
    assert_eq!(
        node.severity(0, &[("a1", [0, 0, 1])]),
        Some(Severity::Alarm)
    );
    assert_eq!(node.severity(0, &[("a1", [0, 0, 9])]), None);
}

#[test]
fn an_alarm_lasts_an_hour_and_comes_again_only_after_a_success() {
    let mut node = Node::new(Protocol::Tcp);
    let alarms = (0..200).filter(|_| node.severity(10, &[]) == Some(Severity::Alarm));
    assert_eq!(alarms.count(), 60);
    // A job that is denied once a day.
    let shown = (0..24 * 60).filter_map(|_| node.severity(0, &[]));
    assert_eq!(Vec::from_iter(shown), [Severity::Note; 4]);
    assert_eq!(node.severity(10, &[]), Some(Severity::Note));
    assert_eq!(node.severity(0, &[("a1", [0, 0, 1])]), None);
    assert_eq!(node.severity(10, &[]), Some(Severity::Alarm));
}

#[test]
fn unanswered_datagrams_raise_an_alarm_only_if_the_service_has_answered_before() {
    let mut node = Node::new(Protocol::Udp);
    assert_eq!(
        node.severity(0, &[("b1", [10, 0, 0])]),
        Some(Severity::Note)
    );
    for _ in 0..10 {
        assert!(!node.alarms(10, [10, 0, 0]));
    }
    assert_eq!(
        node.severity(0, &[("a1", [0, 0, 1])]),
        Some(Severity::Alarm)
    );
    assert_eq!(
        Node::new(Protocol::Udp).severity(10, &[]),
        Some(Severity::Alarm)
    );
}

#[test]
fn an_endpoint_that_is_no_longer_used_is_forgotten() {
    let mut node = Node::new(Protocol::Tcp);
    assert_eq!(
        node.severity(0, &[("b1", [10, 0, 0])]),
        Some(Severity::Alarm)
    );
    node.set_endpoints(&["a1"]);
    assert_eq!(node.severity(0, &[("b1", [10, 0, 0])]), None);
    assert!(node.losses.streaks.is_empty());
}

#[test]
fn counters_that_are_read_at_different_moments_or_expire_show_no_loss() {
    let (mut counters, server) = (Counters::default(), (ip(VIP), 80, Protocol::Tcp));
    for ([reached, passed], expected, why) in [
        ([100, 40], None, "that was before the start"),
        ([100, 90], None, "a burst began between the two dumps"),
        ([150, 90], Some([50, 50]), "the rest of that burst"),
        ([170, 95], Some([20, 5]), "a real loss"),
        ([120, 120], Some([120, 120]), "both have expired"),
        ([130, 0], None, "the dump may have missed one"),
        (
            [140, 0],
            Some([10, 0]),
            "it has expired, because nothing passes",
        ),
    ] {
        let added = counters.added([(server, Attempts { reached, passed })].into());
        assert_eq!(
            added.get(&server).map(|a| [a.reached, a.passed]),
            expected,
            "{why}"
        );
    }
}

#[test]
fn resets_of_another_nodes_connections_are_no_loss() {
    for again in [0, 30, 60, 100] {
        let mut node = Node::new(Protocol::Tcp);
        assert!(!node.alarms(again, [60, 0, again]), "{again}");
        assert!(node.alarms(20, [20, 0, 0]), "real refusals follow");
    }
    for again in [30, 200] {
        let mut node = Node::new(Protocol::Tcp);
        assert!(!node.alarms(again, [60, 0, 0]), "before the listing");
        assert!(!node.alarms(0, [0, 0, again]));
    }
}

#[test]
fn a_few_such_resets_do_not_hide_an_outage() {
    let mut node = Node::new(Protocol::Tcp);
    node.alarms(100, [102, 0, 0]);
    assert!((0..40).all(|_| node.alarms(100, [102, 0, 0])));
}

#[test]
fn rare_listings_neither_raise_nor_end_an_alarm() {
    for hanging in [0, 330] {
        let mut node = Node::new(Protocol::Tcp);
        node.pause = Duration::from_secs(25);
        for look in 1..100 {
            let outcomes = match look % 10 {
                0 => [10 + 10 * hanging, 0, 10 * (990 - hanging)],
                _ => [10, 0, 0],
            };
            assert_eq!(
                node.alarms(1000, outcomes),
                hanging > 0 && look >= 10,
                "{hanging} at {look}"
            );
        }
    }
}

#[test]
fn outcomes_that_never_arrive_do_not_hide_a_later_loss() {
    let mut node = Node::new(Protocol::Tcp);
    assert!(!node.alarms(100_000, [0; 3]));
    assert!(node.alarms(30, [10, 0, 20]));
}

#[test]
fn without_accounting_only_losses_on_this_node_show_and_no_endpoint_is_blamed() {
    let mut node = Node::new(Protocol::Tcp);
    assert!((0..30).all(|_| node.look(0, 100, &[]).is_none()));
    let text = node.look(50, 50, &[]).unwrap().text;
    assert!(text.contains("were lost on this node. Why"), "{text}");
    assert_eq!(node.look(0, 100, &[]), None);
}

#[test]
fn stray_datagrams_raise_no_alarm_until_the_endpoint_stops_answering() {
    for (strays, seconds, looks_per_answer) in
        [(5, 15, 1), (1000, 15, 1), (1000, 1, 5), (1000, 25, 10)]
    {
        let mut node = Node::new(Protocol::Udp);
        node.pause = Duration::from_secs(seconds);
        for look in 1..=300 {
            let answers = if look % looks_per_answer == 0 { 20 } else { 0 };
            assert!(
                !node.alarms(strays, [strays, 0, answers]),
                "{strays}, {seconds} s, {look}"
            );
        }
        assert!((0..40).any(|_| node.alarms(strays, [strays, 0, 0])));
        assert!(!node.alarms(strays, [strays, 0, 20]));
    }
}

#[test]
fn a_scan_raises_no_alarm_but_handshakes_that_keep_getting_stuck_do() {
    let mut node = Node::new(Protocol::Tcp);
    assert!((0..10).all(|_| !node.alarms(1020, [0, 1000, 20])));
    assert!(!node.alarms(20, [0, 0, 20]));
    assert!(!node.alarms(1000, [0, 1000, 0]));
    assert!(node.alarms(10, [0, 10, 0]));
}

#[test]
fn the_loss_of_a_third_is_an_alarm_until_it_ends_however_often_the_node_looks() {
    assert!(Node::new(Protocol::Tcp).alarms(30, [10, 0, 20]));
    let mut node = Node::new(Protocol::Tcp);
    node.pause = Duration::from_secs(1);
    for look in 0..300 {
        let lost = u64::from(look % 3 == 0);
        assert_eq!(node.alarms(1, [lost, 0, 1 - lost]), look >= 12, "{look}");
    }
    assert!((0..15).any(|_| !node.alarms(1, [0, 0, 1])));
}

#[test]
fn an_old_loss_does_not_hide_a_new_one() {
    for (host, old, looks) in [
        ("b1", [30, 0, 0], 1),
        ("b2", [30, 0, 0], 120),
        ("b1", [10, 0, 20], 120),
    ] {
        let mut node = Node::new(Protocol::Tcp);
        for _ in 0..looks {
            node.after(0, &[(host, old)]);
        }
        node.now += MINUTE * (120 - looks);
        assert!(node.alarms(200, [200, 0, 0]), "{host} {old:?}");
    }
}

#[test]
fn a_problem_becomes_a_note_when_its_clients_stay_away_for_longer_than_usual() {
    for (pause, expected) in [(5, Severity::Note), (120, Severity::Alarm)] {
        let mut node = Node::new(Protocol::Tcp);
        node.pause = Duration::from_secs(pause);
        for _ in 0..3 {
            assert!(node.alarms(20, [20, 0, 0]));
        }
        node.pause = MINUTE;
        assert_eq!(node.severity(0, &[]), Some(expected));
    }
}

#[test]
fn connections_that_hung_before_a_cure_do_not_bring_the_problem_back() {
    let mut node = Node::new(Protocol::Tcp);
    node.pause = Duration::from_secs(1);
    assert!(node.alarms(30, [20, 0, 0]));
    assert!(!node.alarms(10, [0, 0, 10]));
    assert!(!node.alarms(0, [10, 0, 0]));
    assert!(node.alarms(10, [10, 0, 0]));
}

#[test]
fn an_alarm_ends_sooner_if_many_clients_succeed_and_none_is_sent_to_its_endpoint() {
    for (successes, severity) in [(1, Severity::Alarm), (4, Severity::Note)] {
        let mut node = Node::new(Protocol::Tcp);
        for _ in 0..2 {
            assert!(node.alarms(9, [9, 0, 0]));
        }
        node.pause = MINUTE / 6;
        for _ in 0..5 {
            node.after(0, &[("a1", [0, 0, successes])]);
        }
        let loss = node.look(0, 1, &[]);
        assert_eq!(loss.unwrap().severity, severity);
    }
}
