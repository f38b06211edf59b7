#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use ferrolb_api::view::ServiceDefinition;

use super::*;
use crate::kernel::Outcomes;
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
}

impl Node {
    fn new(protocol: Protocol) -> Self {
        let mut node = Self {
            planner: Planner::new(&config("A")),
            server: (ip(VIP), 80, protocol),
            losses: Losses::default(),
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

    /// What is said after a minute in which so many first packets were dropped, and in which each endpoint had so many connections
    /// that were unanswered, half open and completed.
    fn after(&mut self, dropped: u64, outcomes: &[(&str, [u64; 3])]) -> Option<Loss> {
        self.now += MINUTE;
        let passed = outcomes.iter().flat_map(|(_, counts)| counts).sum();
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
        let owner = |server: &FrontKey| Some(self.planner.holder(server)?.0.clone());
        let found = findings(
            &mut self.losses,
            owner,
            |key| self.planner.plan(key),
            self.now,
        );
        describe(found.values().next()?, |_| false, |_, _| None)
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
            &[("a1", [0, 9, 1])],
            Leg::Back,
            "9 of the last 10 new connections to 192.0.2.200:80/TCP that 10.244.0.11:8080 on node A answered were lost on the way back",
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
    assert_eq!(node.severity(0, &[("a1", [0, 0, 5])]), None);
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
    assert!(node.losses.streaks.is_empty() && node.losses.since.is_empty());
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
    ] {
        let added = counters.added([(server, Attempts { reached, passed })].into());
        assert_eq!(
            added.get(&server).map(|a| [a.reached, a.passed]),
            expected,
            "{why}"
        );
    }
}
