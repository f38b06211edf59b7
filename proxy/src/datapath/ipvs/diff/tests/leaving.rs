//! Connections to an endpoint that leaves its Service.

use std::time::Duration;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::{Endpoint, Node, Protocol, Service};

use crate::linux::ipvs::VirtualServerId;
use crate::testing::{
    Harness, endpoint, ip, node, port, service, slice, upsert_service, upsert_slice,
};

const DRAIN: Duration = Duration::from_secs(30);

/// A Service over TCP and UDP with a ClusterIP.
fn web() -> Service {
    let mut web = service("web");
    web.cluster_ips = vec![ip("10.96.0.1")];
    web.ports = vec![port(80, Protocol::Tcp), port(53, Protocol::Udp)];
    web
}

fn with(endpoints: Vec<Endpoint>) -> Change {
    upsert_slice(slice(&web(), endpoints))
}

/// A node on which the Service has the endpoints a1 and a2.
fn harness() -> Harness {
    let mut harness = Harness::on("A");
    harness.clock.drain = DRAIN;
    let both = with(vec![endpoint("a1"), endpoint("a2")]);
    harness.change(vec![upsert_service(&web()), both]);
    harness
}

/// The weights of a1 in the kernel, over TCP and UDP.
fn weights(harness: &Harness) -> [Option<u32>; 2] {
    let servers = harness.kernel.held.servers.values();
    let mut found = [None; 2];
    for (server, reals) in servers {
        let VirtualServerId::Address { protocol, .. } = server.id else {
            panic!("a Service without a Local policy has no mark: {server:?}");
        };
        let real = reals.values().find(|real| real.addr.ip() == ip("a1"));
        found[usize::from(protocol == Protocol::Udp)] = real.map(|real| real.weight);
    }
    found
}

#[test]
fn a_tcp_endpoint_that_leaves_keeps_its_connections_for_a_while_and_udp_moves_at_once() {
    let mut harness = harness();
    assert_eq!(weights(&harness), [Some(1), Some(1)]);
    harness.change(vec![with(vec![endpoint("a2")])]);
    assert_eq!(weights(&harness), [Some(0), None]);
    for wait in [Duration::ZERO, DRAIN / 2] {
        harness.clock.now += wait;
        harness.change(vec![with(vec![endpoint("a2"), endpoint("b1")])]);
        assert_eq!(harness.audit(), []);
        assert_eq!(harness.restart(), []);
        assert_eq!(weights(&harness), [Some(0), None]);
    }
    let due = harness.desired.lowered().next_leaver();
    assert!(due.is_some_and(|at| at <= harness.clock.now + DRAIN));
    harness.clock.now += DRAIN;
    harness.change(Vec::new());
    assert_eq!(weights(&harness), [None, None]);
    assert_eq!(harness.desired.lowered().next_leaver(), None);
}

#[test]
fn an_endpoint_that_leaves_has_the_time_of_its_pod() {
    for seconds in [5_u16, 600] {
        let mut harness = harness();
        let mut own = endpoint("a1");
        own.grace = seconds.try_into().ok();
        harness.change(vec![with(vec![own, endpoint("a2")])]);
        harness.change(vec![with(vec![endpoint("a2")])]);
        for (wait, weight) in [(seconds - 1, Some(0)), (1, None)] {
            harness.clock.now += Duration::from_secs(wait.into());
            harness.change(Vec::new());
            assert_eq!(weights(&harness), [weight, None], "{seconds}");
        }
    }
}

#[test]
fn an_endpoint_that_comes_back_gets_its_weight_back() {
    let mut harness = harness();
    harness.change(vec![with(vec![endpoint("a2")])]);
    harness.change(vec![with(vec![endpoint("a1"), endpoint("a2")])]);
    assert_eq!(weights(&harness), [Some(1), Some(1)]);
    assert_eq!(harness.desired.lowered().next_leaver(), None);
}

#[test]
fn a_terminating_endpoint_that_leaves_is_gone() {
    let mut harness = harness();
    let mut terminating = endpoint("a1");
    (terminating.ready, terminating.terminating) = (false, true);
    harness.change(vec![with(vec![terminating.clone(), endpoint("a2")])]);
    assert_eq!(weights(&harness), [Some(0), Some(0)]);
    terminating.serving = false;
    harness.change(vec![with(vec![terminating, endpoint("a2")])]);
    assert_eq!(weights(&harness), [Some(0), None]);
    harness.change(vec![with(vec![endpoint("a2")])]);
    assert_eq!(weights(&harness), [None, None]);
}

#[test]
fn an_unready_endpoint_that_leaves_keeps_its_connections_too() {
    let mut harness = harness();
    let mut ill = endpoint("a1");
    (ill.ready, ill.serving) = (false, false);
    harness.change(vec![with(vec![ill, endpoint("a2")])]);
    harness.change(vec![with(vec![endpoint("a2")])]);
    assert_eq!(weights(&harness), [Some(0), None]);
    harness.clock.now += DRAIN;
    harness.change(Vec::new());
    assert_eq!(weights(&harness), [None, None]);
}

/// The change that marks node A as not ready.
fn silent() -> Change {
    let unready = true;
    Change::Upsert(Object::Node(
        Node {
            unready,
            ..node("A", 0)
        }
        .into(),
    ))
}

/// The endpoint a1, terminating and no longer serving.
fn going() -> Endpoint {
    Endpoint {
        ready: false,
        serving: false,
        terminating: true,
        ..endpoint("a1")
    }
}

/// kubernetes#89392
#[test]
fn a_pod_that_terminates_on_a_node_that_does_not_answer_keeps_its_connections_for_a_while() {
    let ends = with(vec![going(), endpoint("b1")]);
    // The two changes may arrive in either order.
    for changes in [[ends.clone(), silent()], [silent(), ends.clone()]] {
        let mut harness = Harness::on("B");
        harness.clock.drain = DRAIN;
        let both = with(vec![endpoint("a1"), endpoint("b1")]);
        harness.change(vec![upsert_service(&web()), both]);
        let [first, second] = changes;
        harness.change(vec![first]);
        harness.clock.now += 10 * DRAIN;
        harness.change(vec![second]);
        assert_eq!(weights(&harness), [Some(0), None]);
        assert_eq!(harness.audit(), []);
        assert_eq!(harness.restart(), []);
        harness.clock.now += DRAIN;
        harness.change(Vec::new());
        assert_eq!(weights(&harness), [None, None]);
        // The API server still lists the pod.
        harness.change(vec![with(vec![going(), endpoint("b2")])]);
        assert_eq!(weights(&harness), [None, None]);
        assert_eq!(harness.audit(), []);
    }
}

#[test]
fn a_node_that_is_not_ready_lets_its_own_pods_end_their_connections() {
    let mut harness = harness();
    harness.change(vec![silent(), with(vec![going(), endpoint("a2")])]);
    harness.clock.now += 10 * DRAIN;
    harness.change(Vec::new());
    assert_eq!(weights(&harness), [Some(0), None]);
}
