//! Whose reports count, and how a missing agent is explained.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Part, Problem, Subject};
use ferrolb_api::view::Node;
use ferrolb_controller::internal::{REPORT, encode_report};
use ferrolb_node::internal::status::Agent;
use serde_json::{Value, json};

use super::*;

fn reporting(holder: &str, ago: i64, problem: &Problem) -> (Lease, Timestamp) {
    let (mut lease, now) = lease(holder, ago);
    let report = encode_report(std::slice::from_ref(problem)).unwrap();
    *lease.annotations_mut() = [(REPORT.to_owned(), report)].into();
    (lease, now)
}

fn with_agents(leases: impl IntoIterator<Item = (Lease, Timestamp)>) -> ClusterReports {
    let all = leases
        .into_iter()
        .filter_map(|(lease, now)| heartbeat_of(lease, now));
    ClusterReports {
        heartbeats: Some(all.collect()),
        ..ClusterReports::default()
    }
}

fn problems(reports: ClusterReports) -> Vec<String> {
    Vec::from_iter(shown(reports).problems.iter().map(ToString::to_string))
}

fn of_proxy() -> Problem {
    Problem::new(Subject::part(Part::Proxy), Cause::reported("AnyKind", "so"))
}

/// A DaemonSet's pod for node-1.
fn pod(status: &Value) -> Option<pods::AgentPods> {
    pod_of_age(status, 600)
}

fn pod_of_age(status: &Value, seconds: i64) -> Option<pods::AgentPods> {
    let field = json!({"key": "metadata.name", "operator": "In", "values": ["node-1"]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchFields": [field]}]}});
    let pod = json!({"metadata": {"namespace": "lb", "creationTimestamp": "1970-01-01T00:00:00Z"}, "spec": {"affinity": {"nodeAffinity": affinity}}, "status": status});
    Some(pods::by_node(
        vec![serde_json::from_value(pod).unwrap()],
        Timestamp::from_second(seconds).unwrap(),
    ))
}

fn waiting(reason: &str) -> Option<pods::AgentPods> {
    pod(&json!({"containerStatuses": [{"state": {"waiting": {"reason": reason}}}]}))
}

#[test]
fn any_problem_of_live_agents_is_shown_once() {
    for (ago, pods, expected) in [
        (7, None, "proxy: nodes node-1 and node-2: so"),
        (
            7,
            waiting("ImagePullBackOff"),
            "proxy: nodes node-1 and node-2: so",
        ),
        (600, None, "proxy: node node-2: so"),
        (7, waiting("CrashLoopBackOff"), "proxy: node node-2: so"),
    ] {
        let reports = with_agents([
            reporting("node-1", ago, &of_proxy()),
            reporting("node-2", 7, &of_proxy()),
        ]);
        assert_eq!(problems(ClusterReports { pods, ..reports }), [expected]);
    }
}

#[test]
fn a_problem_that_the_objects_show_is_not_repeated_for_each_agent() {
    let mut reports = with_agents([reporting("node-1", 7, &of_proxy())]);
    reports.problems.push(of_proxy());
    assert_eq!(problems(reports), ["proxy: so"]);
}

#[test]
fn a_report_from_before_a_rollback_is_ignored() {
    let (mut stale, now) = reporting("node-1", 7, &of_proxy());
    stale
        .annotations_mut()
        .insert(lease::VERSION.into(), "0.2.0".into());
    assert_eq!(problems(with_agents([(stale, now)])), [""; 0]);
}

#[test]
fn only_a_live_controller_can_refuse_a_service() {
    let subject = Subject::object_of(Kind::Service, ObjectKey::new("default", "web"));
    let problem = Problem::new(
        subject,
        Cause::Request {
            reason: Reason::NoPool,
            text: "so".into(),
        },
    );
    for (ago, reason, expected) in [
        (1, Reason::NoPool, "the controller reports: so"),
        (600, Reason::Announced, "c last renewed its Lease"),
    ] {
        let (lease, now) = reporting("c", ago, &problem);
        let status = shown(ClusterReports {
            controller: Some(controller::read(lease, now)),
            ..announced("l2-u1", "node-2")
        });
        assert_eq!(of(&status, "web").reason, reason);
        assert_eq!(status.problems.len(), 1);
        assert_eq!(render_cluster(&status, false).matches(expected).count(), 1);
    }
}

#[test]
fn the_event_of_a_dead_agent_is_ignored() {
    for (ago, reason) in [(7, Reason::NoInterface), (600, Reason::NoOwner)] {
        let mut reports = with_agents([lease("node-1", ago)]);
        reports.warnings = last_warnings(vec![event("u1", "NoInterface", 0, None)]);
        assert_eq!(of(&shown(reports), "web").reason, reason);
    }
}

#[test]
fn the_port_is_blamed_only_while_another_agent_renews_its_lease() {
    let alone = Problem::new(
        Subject::part(Part::Speaker),
        Cause::reported("Alone", "open UDP port 7947"),
    );
    for (peer, is_blamed) in [
        (Some(9), true),
        (Some(25), false),
        (Some(600), false),
        (None, false),
    ] {
        let peer = peer.map(|ago| lease("node-2", ago));
        let reports = with_agents(peer.into_iter().chain([reporting("node-1", 1, &alone)]));
        assert_eq!(problems(reports)[0].contains("UDP"), is_blamed);
    }
}

#[test]
fn a_missing_agent_is_explained_by_its_node_or_its_pod() {
    let running = || pod(&json!({"phase": "Running"}));
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    let pending = json!({"phase": "Pending"});
    let killed = json!({"containerStatuses": [{"state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}]});
    for (ago, unready, pods, expected) in [
        (None, true, pod_of_age(&pending, 5), "no cause"),
        (None, false, pod(&pending), "Pending"),
        (None, true, pod_of_age(&killed, 5), "OOMKilled"),
        (None, true, waiting("ImagePullBackOff"), "ImagePullBackOff"),
        (None, false, pod(&unschedulable), "Unschedulable"),
        (Some(600), false, waiting("CrashLoopBackOff"), "-n lb logs"),
        (Some(600), false, running(), "does not renew its Lease"),
        (Some(600), true, running(), "NotReady"),
        (Some(600), true, None, "NotReady"),
        (Some(600), false, Some([].into()), "no agent pod"),
        (Some(600), false, None, "no cause"),
        (None, true, Some([].into()), "no cause"),
        (Some(7), false, running(), "no cause"),
    ] {
        let reports = ClusterReports {
            pods,
            ..with_agents(ago.map(|ago| lease("node-1", ago)))
        };
        let node = Node {
            name: "node-1".into(),
            unready,
            ..Node::default()
        };
        let cause = nodes::node(&node, &reports)
            .cause
            .unwrap_or("no cause".into());
        assert!(cause.contains(expected), "{expected}: {cause}");
    }
}

#[test]
fn a_missing_permission_for_pods_is_a_note_and_only_while_an_agent_is_silent() {
    for (ago, agent, notes) in [(7, Agent::Alive, 0), (600, Agent::Gone, 1)] {
        let mut reports = with_agents([lease("node-1", ago), lease("node-2", 7)]);
        reports.pods_error = Some("forbidden".into());
        let status = shown(reports);
        assert_eq!((status.nodes[0].agent, status.notes.len()), (agent, notes));
        assert_eq!(status.problems, []);
    }
}

#[test]
fn a_lan_host_in_a_pool_and_an_idle_setting_are_notes() {
    let pool = Subject::object_of(Kind::IpAddressPool, ObjectKey::new("metallb-system", "lan"));
    let owned = Cause::Owned {
        owned: Vec::new(),
        number: 1,
    };
    let idle = Problem::new(Subject::Input, Cause::reported("NoEffect", "so"));
    for problem in [Problem::new(pool, owned), idle] {
        let (mut of_node, now) = reporting("node-1", 7, &problem);
        let found = "172.17.255.2=host 02:00:00:00:00:01".to_owned();
        of_node.annotations_mut().insert(lease::FOUND.into(), found);
        let status = shown(with_agents([(of_node, now)]));
        assert_eq!(status.problems, []);
        assert!(render_cluster(&status, false).contains("node node-1 reports"));
    }
}

#[test]
fn lost_connections_stay_attributed_to_single_nodes() {
    let loss = Problem::new(Subject::Input, Cause::reported("LostConnections", "so"));
    let reports = with_agents(["node-1", "node-2"].map(|node| reporting(node, 7, &loss)));
    assert_eq!(problems(reports).len(), 2);
}
