#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod reports;

use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::crd::l2_status::L2Status;
use ferrolb_api::reason::Reason;
use ferrolb_controller::cluster::lease;
use ferrolb_node::internal::status::{Health, ServiceState, ServiceStatus};
use ferrolb_node::publish::heartbeat::{PROXY, PROXY_REASON};
use ferrolb_node::publish::observations::OBSERVATIONS;
use ferrolb_node::publish::problems::PROBLEMS;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::super::table::render_cluster;
use super::compose::compose;
use super::events::{Warning, Warnings, last_warnings};
use super::facts::ClusterReports;
use super::heartbeat::{heartbeat_of, may_have_moved, of_one_installation};
use super::*;

const OBJECTS: &str = "
apiVersion: v1
kind: Node
metadata: {name: node-1}
---
apiVersion: v1
kind: Node
metadata: {name: node-2}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: default, namespace: metallb-system}
spec: {addresses: [172.17.255.1-172.17.255.2]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: default, namespace: metallb-system}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default, uid: u1}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.2
  ports: [{port: 80}]
status: {loadBalancer: {ingress: [{ip: 172.17.255.1}]}}
---
apiVersion: v1
kind: Service
metadata: {name: late, namespace: default, uid: u2}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.3
  ports: [{port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: inside, namespace: default, uid: u3}
spec:
  clusterIP: 10.96.0.4
  ports: [{port: 80}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{port: 8000}]
endpoints: [{addresses: [10.244.1.11], conditions: {ready: true}}, {addresses: [10.244.1.12], conditions: {ready: false}}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: inside-1, namespace: default, labels: {kubernetes.io/service-name: inside}}
addressType: IPv4
ports: [{port: 8000}]
endpoints: [{addresses: [10.244.1.11], conditions: {ready: true}}]
";

fn shown(reports: ClusterReports) -> ClusterStatus {
    let read = ferrolb_source::files::document::read("test.yaml", "default", OBJECTS);
    assert!(read.problems.is_empty(), "{:?}", read.problems);
    let first = Batch {
        changes: read
            .objects
            .into_iter()
            .map(|o| Change::Upsert(o.object))
            .collect(),
        ..Batch::default()
    };
    compose(first, reports, Settings::default())
}

fn announced(object: &str, node: &str) -> ClusterReports {
    let status = L2Status {
        node: node.into(),
        service_name: "web".into(),
        service_namespace: "default".into(),
        interfaces: vec![],
    };
    ClusterReports {
        server: "https://192.0.2.1:6443/".into(),
        announcers: [(status.service(), vec![(object.to_owned(), status)])].into(),
        ..ClusterReports::default()
    }
}

fn of<'a>(status: &'a ClusterStatus, name: &str) -> &'a ServiceStatus {
    status
        .services
        .iter()
        .find(|s| s.key.name() == name)
        .unwrap()
}

#[test]
fn the_announcer_is_the_one_that_wrote_it() {
    let status = shown(announced("l2-u1", "node-2"));
    let web = of(&status, "web");
    assert_eq!(web.addresses[0].node.as_deref(), Some("node-2"));
    assert_eq!(
        (web.state, web.reason),
        (ServiceState::Serving, Reason::Announced)
    );
    assert_eq!((web.endpoints.used, web.endpoints.total), (1, 2));
    let counts: Vec<_> = status
        .nodes
        .iter()
        .map(|n| (n.name.as_str(), n.addresses))
        .collect();
    assert_eq!(counts, [("node-1", 0), ("node-2", 1)]);
}

#[test]
fn an_address_whose_announcer_is_gone_is_not_served() {
    for (ago, serves) in [(7, true), (600, false)] {
        let (lease, now) = lease("node-2", ago);
        let status = shown(ClusterReports {
            heartbeats: Some(heartbeat_of(lease, now).into_iter().collect()),
            ..announced("l2-u1", "node-2")
        });
        let web = of(&status, "web");
        assert_eq!(web.state == ServiceState::Serving, serves, "{web:?}");
        assert_eq!(web.addresses[0].node.is_some(), serves);
        let says = "node-2 announced 172.17.255.1 last, but its agent was last seen 600 s ago";
        assert_eq!(web.message.contains(says), !serves, "{}", web.message);
        assert_eq!(status.nodes[1].addresses, usize::from(serves));
    }
}

#[test]
fn an_object_of_metallb_is_one_too_and_one_of_the_other_family_is_not() {
    let metallbs = shown(announced("l2-x7k2p", "node-1"));
    assert_eq!(of(&metallbs, "web").reason, Reason::Announced);
    let other_family = shown(announced("l2-u1-v6", "node-1"));
    assert_eq!(of(&other_family, "web").reason, Reason::NoOwner);
}

#[test]
fn without_an_announcer_the_reason_is_what_a_node_told_and_else_where_to_ask() {
    let nobody = shown(ClusterReports::default());
    let web = of(&nobody, "web");
    assert_eq!(
        (web.state, web.reason),
        (ServiceState::Pending, Reason::NoOwner)
    );
    assert!(web.message.contains("172.17.255.1"), "{}", web.message);
    let told = shown(ClusterReports {
        warnings: last_warnings(vec![event("u1", "NoAdvertisement", 0, None)]),
        ..ClusterReports::default()
    });
    let web = of(&told, "web");
    assert_eq!(
        (web.reason, web.message.as_str()),
        (Reason::NoAdvertisement, "so")
    );
}

#[test]
fn a_service_without_an_address_and_one_that_wants_none_say_so() {
    let status = shown(ClusterReports::default());
    assert_eq!(of(&status, "late").reason, Reason::NotSettled);
    assert!(of(&status, "late").message.contains("ferrolb controller"));
    let inside = of(&status, "inside");
    assert_eq!(
        (inside.state, inside.reason),
        (ServiceState::Serving, Reason::NotLoadBalancer)
    );
}

#[test]
fn the_first_fault_names_a_service_if_nothing_else_is_wrong() {
    let mut status = shown(announced("l2-u1", "node-2"));
    status.problems.clear();
    status.services.retain(|s| s.key.name() == "late");
    let fault = Health::of_cluster(&status).findings().next().unwrap();
    assert!(
        fault
            .text
            .starts_with("Service default/late: the controller")
    );
    status.services.clear();
    assert_eq!(Health::of_cluster(&status).findings().next(), None);
}

#[test]
fn the_table_begins_with_the_cluster_and_its_nodes() {
    let text = render_cluster(&shown(announced("l2-u1", "node-2")), true);
    assert!(
        text.starts_with("Cluster https://192.0.2.1:6443/ (ferrolb "),
        "{text}"
    );
    let rows: Vec<Vec<&str>> = text
        .lines()
        .map(|l| l.split_whitespace().collect())
        .collect();
    let node = vec!["node-2", "Unknown", "<none>", "<none>", "1", "<none>"];
    assert!(rows.contains(&node), "{text}");
    let web = rows.iter().find(|r| r.get(1) == Some(&"web")).unwrap();
    assert_eq!(
        web[4..9],
        ["172.17.255.1", "80/TCP", "default", "node-2", "1/2"]
    );
}

/// A node's event about the Service `web` with this uid, repeated at `again` (seconds).
fn event(uid: &str, reason: &str, at: i64, again: Option<i64>) -> Event {
    let time = |s: i64| format!("2026-01-01T00:00:{s:02}.000000Z");
    let kind = match reason {
        "Programmed" | "nodeAssigned" => "Normal",
        _ => "Warning",
    };
    let series = again.map(|s| serde_json::json!({"count": 2, "lastObservedTime": time(s)}));
    serde_json::from_value(serde_json::json!({
        "metadata": {"name": format!("web.{at}"), "namespace": "default"},
        "involvedObject": {"kind": "Service", "namespace": "default", "name": "web", "uid": uid},
        "type": kind,
        "reason": reason,
        "message": "so",
        "reportingInstance": "node-1",
        "eventTime": time(at),
        "series": series,
    }))
    .unwrap()
}

#[test]
fn the_last_event_about_a_service_decides() {
    let amiss = || event("u1", "NoEndpoints", 10, None);
    let expected_warnings = [(
        "u1".to_owned(),
        Warning {
            node: "node-1".into(),
            reason: Reason::NoEndpoints,
            message: "so".into(),
        },
    )]
    .into();
    for well in ["Programmed", "nodeAssigned"] {
        let before = event("u1", well, 5, None);
        assert_eq!(last_warnings(vec![amiss(), before]), expected_warnings);
        let after = event("u1", well, 15, None);
        assert_eq!(last_warnings(vec![after, amiss()]), Warnings::new());
        let again = event("u1", well, 5, Some(15));
        assert_eq!(last_warnings(vec![again, amiss()]), Warnings::new());
    }
}

#[test]
fn what_was_told_about_a_service_of_the_same_name_before_is_not_told_about_this_one() {
    let told = last_warnings(vec![event("u0", "NoEndpoints", 10, None)]);
    let status = shown(ClusterReports {
        warnings: told,
        ..ClusterReports::default()
    });
    assert_eq!(of(&status, "web").reason, Reason::NoOwner);
}

/// The Lease of a node whose agent was heard this many seconds ago.
fn lease(node: &str, ago: i64) -> (Lease, Timestamp) {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let at = Timestamp::from_second(now.as_second() - ago).unwrap();
    let lease = serde_json::json!({
        "metadata": {"name": node, "annotations": {"ferrolb.io/version": "0.1.0"}},
        "spec": {"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": format!("{at}")},
    });
    (serde_json::from_value(lease).unwrap(), now)
}

#[test]
fn a_lease_in_another_namespace_does_not_speak_for_a_node() {
    let leases = |namespaces: &[&str]| -> Vec<Lease> {
        let mut leases = Vec::new();
        for namespace in namespaces {
            let (mut lease, _) = lease("a", 0);
            lease.metadata.namespace = Some((*namespace).to_owned());
            leases.push(lease);
        }
        leases
    };
    let all = leases(&["ferrolb-system", "tenant"]);
    let (_, now) = lease("a", 0);
    assert!(!may_have_moved(&all, now));
    assert!(may_have_moved(&all, now + Duration::from_secs(41)));
    assert_eq!(of_one_installation(all, false), leases(&["ferrolb-system"]));
    // The agents are installed elsewhere, and an earlier installation has left its Lease.
    let moved = leases(&["ferrolb-system", "load-balancer"]);
    assert_eq!(of_one_installation(moved, true), leases(&["load-balancer"]));
}

#[test]
fn a_node_whose_agent_is_not_heard_is_gone_and_one_that_never_had_one_has_none() {
    let rows = |leases: Option<&[(Lease, Timestamp)]>| {
        let heartbeats = leases.map(|all| {
            let all = all.iter().cloned();
            all.filter_map(|(lease, now)| heartbeat_of(lease, now))
                .collect()
        });
        let text = render_cluster(
            &shown(ClusterReports {
                heartbeats,
                ..ClusterReports::default()
            }),
            true,
        );
        let lines = text.lines().filter(|l| l.starts_with("node-"));
        lines
            .map(|l| l.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        rows(Some(&[lease("node-1", 7)])),
        [
            "node-1 Alive 7s ago 0.1.0 0 <none>",
            "node-2 None <none> <none> 0 <none>"
        ]
    );
    assert_eq!(
        rows(Some(&[lease("node-1", -3), lease("node-2", 600)])),
        [
            "node-1 Alive 0s ago 0.1.0 0 <none>",
            "node-2 Gone 10m ago 0.1.0 0 <none>"
        ]
    );
    assert_eq!(
        rows(None),
        [
            "node-1 Unknown <none> <none> 0 <none>",
            "node-2 Unknown <none> <none> 0 <none>"
        ]
    );
}

#[test]
fn a_node_that_hears_nobody_is_named_with_the_port_to_open_while_its_agent_runs() {
    let problems = |node: &str, ago: i64, says: &str| {
        let peer = lease("node-1", 3).0;
        let (mut lease, now) = lease(node, ago);
        let annotations = lease.metadata.annotations.as_mut().unwrap();
        annotations.insert(PROBLEMS.to_owned(), says.to_owned());
        let status = shown(ClusterReports {
            heartbeats: Some(
                [peer, lease]
                    .map(|lease| heartbeat_of(lease, now).unwrap())
                    .into(),
            ),
            ..ClusterReports::default()
        });
        let text = render_cluster(&status, false);
        let problems = text.split_once("\nProblems:\n");
        problems.map_or_else(String::new, |(_, problems)| problems.to_owned())
    };
    let alone = r#"[{"Alone": {"node": "node-2", "members": ["node-1"], "port": 7947}}]"#;
    let text = problems("node-2", 7, alone);
    assert!(
        text.starts_with(
            "  speaker: node node-2: this node receives nothing from any other member (node-1)"
        ) && text.contains("open UDP port 7947"),
        "{text}"
    );
    assert_eq!(
        problems("node-2", 600, alone),
        "  the agent on node node-2 is not responding: check the node and its agent pod\n"
    );
    assert_eq!(problems("stranger", 7, alone), "", "there is no such node");
    assert_eq!(problems("node-2", 7, "[{\"Alone\": "), "");
}

#[test]
fn nodes_show_their_datapaths_and_different_ones_are_no_problem() {
    let heartbeat = |(node, annotations)| {
        let lease = serde_json::json!({"metadata": {"annotations": annotations}, "spec": {"holderIdentity": node}});
        heartbeat_of(serde_json::from_value(lease).unwrap(), Timestamp::now()).unwrap()
    };
    let leases = [
        ("node-1", serde_json::json!({PROXY: "ipvs"})),
        (
            "node-2",
            serde_json::json!({PROXY: "nftables", PROXY_REASON: "so"}),
        ),
    ];
    let status = shown(ClusterReports {
        heartbeats: Some(leases.map(heartbeat).into()),
        ..ClusterReports::default()
    });
    assert_eq!(status.problems, []);
    let text = render_cluster(&status, false);
    for part in [" ipvs\nnode-2", " nftables\n\nOn 1 of 2 nodes, so\n"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_pool_counts_the_addresses_that_services_have_or_are_about_to_get() {
    let pools = serde_json::to_value(shown(ClusterReports::default()).pools).unwrap();
    let full =
        serde_json::json!({"name": "default", "family": "IPv4", "assigned": 2, "available": 0});
    assert_eq!(pools, serde_json::json!([full]));
}

#[test]
fn what_a_node_observes_shows_in_the_row_of_its_service() {
    for (word, state) in [("LostConnections", "Losing"), ("HostListens", "Refused")] {
        let (mut lease, now) = lease("node-2", 0);
        let said = serde_json::json!([("Service", ObjectKey::new("default", "web"), word, "so")]);
        lease
            .annotations_mut()
            .insert(OBSERVATIONS.into(), said.to_string());
        let status = shown(ClusterReports {
            heartbeats: Some(heartbeat_of(lease, now).into_iter().collect()),
            ..announced("l2-u1", "node-2")
        });
        let text = render_cluster(&status, true);
        let row = |name| text.lines().find(|line| line.contains(name)).unwrap();
        assert!(
            row(" web ").contains(state) && row(" web ").ends_with(word),
            "{text}"
        );
        assert!(row(" inside ").contains("Serving"), "{text}");
        assert!(text.contains("node node-2 reports: so"), "{text}");
    }
}

#[test]
fn an_address_that_a_node_found_in_use_is_not_blamed_on_the_controller() {
    let (mut of_node, now) = lease("node-2", 7);
    let found = "172.17.255.2=host 02:00:00:00:00:01".to_owned();
    of_node.annotations_mut().insert(lease::FOUND.into(), found);
    let status = shown(ClusterReports {
        heartbeats: Some(heartbeat_of(of_node, now).into_iter().collect()),
        ..announced("l2-u1", "node-2")
    });
    let late = of(&status, "late");
    assert_eq!(late.reason, Reason::PoolExhausted, "{}", late.message);
    assert_eq!(of(&status, "web").state, ServiceState::Serving);
}

#[test]
fn the_cluster_status_matches_its_golden_file() {
    let observed = |kind| {
        serde_json::json!([("Service", ObjectKey::new("default", "web"), kind, "so")]).to_string()
    };
    let alone = r#"[{"Alone": {"node": "node-2", "members": ["node-1"], "port": 7947}}]"#;
    let cases = [
        (7, PROBLEMS, alone.to_owned()),
        (600, PROBLEMS, alone.to_owned()),
        (7, OBSERVATIONS, observed("HostListens")),
        (7, OBSERVATIONS, observed("LostConnections")),
    ];
    let all = cases.map(|(ago, annotation, value)| {
        let mut leases = [lease("node-1", 3), lease("node-2", ago)];
        leases[1]
            .0
            .annotations_mut()
            .insert(annotation.into(), value);
        let mut status = shown(ClusterReports {
            heartbeats: Some(
                leases
                    .map(|(lease, now)| heartbeat_of(lease, now).unwrap())
                    .into(),
            ),
            ..announced("l2-u1", "node-2")
        });
        status.version = "VERSION".into();
        status
    });
    crate::status::tests::assert_golden("cluster-status", &all);
}
