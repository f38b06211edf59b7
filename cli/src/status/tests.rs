#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::quote::harmless;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::ServiceType;
use ferrolb_node::internal::status::{
    AddressStatus, Agent, ClusterNode, ClusterStatus, Controller, EndpointCount, MemberStatus,
    NodeStatus, PoolUsage, ServiceState, ServiceStatus,
};
use serde::Deserialize;
use serde_json::Value;

use ferrolb_speaker::snapshot::Status;

use super::table::{render, render_cluster};
use super::{Health, Output, node, page_json, show};

fn is_healthy(status: &NodeStatus) -> bool {
    super::is_healthy(&Health::of_node(status))
}

pub(crate) fn status() -> NodeStatus {
    NodeStatus {
        node: "node-a".into(),
        version: "0.1.0".into(),
        proxy: "ipvs".into(),
        proxy_reason: None,
        settled: true,
        members: vec![MemberStatus {
            name: "node-a".into(),
            state: Status::Alive,
            draining: false,
            addresses: 1,
            elected: true,
            cause: None,
        }],
        speaker: Default::default(),
        services: vec![Arc::new(ServiceStatus {
            key: ObjectKey::new("default", "web"),
            service_type: Some(ServiceType::LoadBalancer),
            cluster_ips: Box::new(["10.96.0.2".parse().unwrap()]),
            source_ranges: Box::default(),
            direct: Box::default(),
            left_out: Default::default(),
            external_ips: Box::default(),
            addresses: Box::new([AddressStatus {
                bgp: None,
                barred: None,
                ip: "172.17.255.1".parse().unwrap(),
                node: None,
                interfaces: Arc::default(),
                reason: Reason::NoOwner,
            }]),
            ports: Box::new(["80/TCP".into()]),
            pool: Some("default".into()),
            endpoints: EndpointCount {
                used: 3,
                local: Some(1),
                total: 3,
                ready: 3,
                missing_port: None,
            },
            state: ServiceState::Pending,
            reason: Reason::NoOwner,
            message: "172.17.255.1 waits for an owner".into(),
        })],
        ..NodeStatus::default()
    }
}

#[test]
fn the_table_shows_service_address_pool_node_endpoints_state_and_reason() {
    let text = render(&status(), true);
    let line = text.lines().find(|l| l.starts_with("default")).unwrap();
    assert_eq!(
        line.split_whitespace().collect::<Vec<_>>(),
        [
            "default",
            "web",
            "LoadBalancer",
            "10.96.0.2",
            "172.17.255.1",
            "80/TCP",
            "default",
            "<none>",
            "3/3",
            "Pending",
            "NoOwner"
        ]
    );
}

#[test]
fn the_usual_table_fits_into_80_columns() {
    let mut status = status();
    let service = Arc::make_mut(&mut status.services[0]);
    service.key = ObjectKey::new("kube-system", "coredns-svc-lb-tcp");
    service.addresses[0].node = Some("node-3".into());
    let text = render(&status, false);
    let line = text.lines().find(|l| l.starts_with("kube-system")).unwrap();
    assert_eq!(
        line,
        "kube-system/coredns-svc-lb-tcp   172.17.255.1   node-3   3/3         Pending"
    );
}

#[test]
fn whatever_is_shown_as_wrong_makes_the_status_not_well() {
    let well = || {
        let mut status = status();
        Arc::make_mut(&mut status.services[0]).state = ServiceState::Serving;
        status
    };
    assert!(is_healthy(&well()) && !is_healthy(&status()));
    let mut gone = well();
    gone.members[0].state = Status::Dead;
    let mut unsettled = well();
    unsettled.settled = false;
    let mut troubled = well();
    let cause = Cause::reported("X", "x");
    troubled.problems.push(Problem::new(Subject::Input, cause));
    assert!([gone, unsettled, troubled].iter().all(|s| !is_healthy(s)));
}

#[test]
fn json_and_yaml_say_the_same_and_name_their_version() {
    let shown = |output| show(&status(), output, render).unwrap();
    let json: serde_json::Value = serde_json::from_str(&shown(Output::Json)).unwrap();
    let yaml: serde_json::Value = serde_yaml::from_str(&shown(Output::Yaml)).unwrap();
    assert_eq!(json, yaml);
    assert_eq!(json["schemaVersion"], 1);
}

#[test]
fn a_service_that_is_not_served_has_its_sentence() {
    let mut status = status();
    let text = render(&status, false);
    assert!(text.ends_with(
        "\nServices that are not fully served:\n  default/web: 172.17.255.1 waits for an owner\n"
    ));
    let service = status.services[0].clone();
    status.services = vec![service.clone(); 51];
    let together =
        "\n  default/web, default/web, default/web and 48 more: 172.17.255.1 waits for an owner\n";
    assert!(render(&status, false).ends_with(together));
    for (n, service) in status.services.iter_mut().enumerate() {
        Arc::make_mut(service).message = format!("cause {n}");
    }
    assert!(render(&status, false).ends_with("\n  There are more; -o json shows all.\n"));
    Arc::make_mut(&mut status.services[0]).state = ServiceState::Serving;
    status.services.truncate(1);
    assert!(!render(&status, false).contains("not fully served"));
}

#[test]
fn problems_come_last_with_file_object_and_field() {
    let mut status = status();
    let key = ObjectKey::new("metallb-system", "a");
    let cause = Cause::Invalid {
        text: "the range is backwards".into(),
    };
    let problem = Problem::new(Subject::object_of(Kind::IpAddressPool, key), cause);
    let problem = problem.at("pools.yaml:3").field("spec.addresses[0]");
    status.problems.push(problem);
    let text = render(&status, false);
    assert!(text.ends_with(
        "Problems:\n  pools.yaml:3: IPAddressPool metallb-system/a: spec.addresses[0]: the range is backwards\n"
    ));
}

#[test]
fn json_survives_the_way_through_the_socket() {
    let text = serde_json::to_string(&status()).unwrap();
    assert_eq!(serde_json::from_str::<NodeStatus>(&text).unwrap(), status());
}

#[test]
fn a_node_that_runs_and_does_not_answer_is_not_taken_for_one_that_does_not_run() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.sock");
    let absent = node(&path).unwrap_err().to_string();
    assert!(absent.contains("is `ferrolb node` running"), "{absent}");
    let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
    let closes = std::thread::spawn(move || drop(listener.accept()));
    let busy = node(&path).unwrap_err().to_string();
    assert!(busy.contains("is running, but it did not answer"), "{busy}");
    closes.join().unwrap();
}

/// Every text in a JSON value.
fn texts(value: &mut Value) -> Vec<&mut String> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(all) => all.iter_mut().flat_map(texts).collect(),
        Value::Object(all) => all.values_mut().flat_map(texts).collect(),
        _ => vec![],
    }
}

#[test]
fn no_text_in_a_status_can_change_the_terminal() {
    const EVIL: &str = "x\u{202e}\u{1b}[2J\ny";
    let mut status = status();
    let problem = Problem::new(Subject::titled("x"), Cause::reported("x", "x"));
    status.problems.push(problem);
    status.pools.push(pool("IPv4", 1));
    status.members[0].state = Status::Dead;
    Arc::make_mut(&mut status.services[0]).addresses[0].node = Some("node-a".into());
    // Every field that takes any text gets the evil one. Addresses and words of a fixed list do not take it.
    let mut json = serde_json::to_value(&status).unwrap();
    let mut evil = 0;
    for index in 0..texts(&mut json).len() {
        let before = std::mem::replace(texts(&mut json)[index], EVIL.to_owned());
        match NodeStatus::deserialize(&json) {
            Ok(_) => evil += 1,
            Err(_) => *texts(&mut json)[index] = before,
        }
    }
    assert!(evil > 10, "{json:#}");
    let node = NodeStatus::deserialize(&json).unwrap();
    let cluster = ClusterStatus {
        server: EVIL.into(),
        version: EVIL.into(),
        controller: Some(Controller {
            name: Some(EVIL.into()),
            version: Some(EVIL.into()),
            heard_seconds_ago: Some(1),
        }),
        nodes: vec![ClusterNode {
            name: EVIL.into(),
            addresses: 1,
            agent: Agent::Gone,
            proxy: Some(EVIL.into()),
            proxy_reason: Some(EVIL.into()),
            version: Some(EVIL.into()),
            cause: Some(EVIL.into()),
            ..ClusterNode::default()
        }],
        services: vec![(*node.services[0]).clone()],
        pools: node.pools.clone(),
        problems: node.problems.clone(),
        notes: vec![EVIL.into()],
    };
    for wide in [false, true] {
        for text in [render(&node, wide), render_cluster(&cluster, wide)] {
            assert!(text.contains("\\u{202e}"), "{text}");
            for line in text.lines() {
                assert_eq!(harmless(line), line);
                assert!(!line.starts_with('y'), "a text ends its line: {text}");
            }
        }
    }
}

#[test]
fn a_service_that_another_load_balancer_should_serve_has_its_sentence_until_it_has_an_address() {
    let mut status = status();
    let service = Arc::make_mut(&mut status.services[0]);
    service.state = ServiceState::Ignored;
    service.reason = Reason::OtherClass;
    service.message = "no load balancer of that class".into();
    assert!(!render(&status, true).contains("no load balancer of that class"));
    Arc::make_mut(&mut status.services[0]).addresses = [].into();
    assert!(render(&status, true).ends_with("\n  default/web: no load balancer of that class\n"));
    assert!(is_healthy(&status), "it is not this load balancer's fault");
}

#[test]
fn a_datapath_that_the_node_chose_is_shown_with_the_reason() {
    let chosen = NodeStatus {
        proxy: "nftables".into(),
        proxy_reason: Some("for this reason".into()),
        ..status()
    };
    let text = render(&chosen, false);
    assert!(
        text.contains("proxy nftables, settled)\nfor this reason\n\n"),
        "{text}"
    );
    let json = serde_json::to_value(chosen).unwrap();
    assert_eq!(json["proxyReason"], "for this reason");
}

fn pool(family: &str, available: u64) -> PoolUsage {
    PoolUsage {
        name: "lan".into(),
        family: family.into(),
        assigned: 1,
        available,
    }
}

#[test]
fn the_pools_are_shown_unless_the_agent_is_too_old_to_name_them() {
    let mut status = status();
    status.pools = vec![pool("IPv4", 9), pool("IPv6", u64::MAX)];
    let table = "
POOL   FAMILY   ASSIGNED   AVAILABLE
lan    IPv4     1          9
lan    IPv6     1          billions
";
    assert!(render(&status, false).contains(table));
    let mut json = serde_json::to_value(&status).unwrap();
    json.as_object_mut().unwrap().remove("pools").unwrap();
    let old = NodeStatus::deserialize(&json).unwrap();
    assert!(!render(&old, false).contains("POOL"));
}

#[test]
fn a_member_that_is_not_heard_stands_under_problems() {
    for state in [Status::Alive, Status::Held, Status::Dead, Status::Unknown] {
        let mut status = status();
        status.members[0].state = state;
        let is_named = render(&status, false).contains("\nProblems:\n  member node-a ");
        assert_eq!(is_named, state != Status::Alive, "{state:?}");
    }
}

pub(crate) const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden");

/// Compares JSON output with a recorded file. `FERROLB_WRITE=1` records the file again.
pub(crate) fn assert_golden(name: &str, value: &impl serde::Serialize) {
    let json = crate::output::encode(value, Output::Json).unwrap().unwrap();
    let path = format!("{GOLDEN}/{name}.json");
    if std::env::var_os("FERROLB_WRITE").is_some() {
        std::fs::write(&path, &json).unwrap();
    }
    assert_eq!(json, std::fs::read_to_string(path).unwrap());
}

#[test]
fn a_repeated_error_is_printed_once() {
    let mut status = status();
    let web = Arc::clone(&status.services[0]);
    let subjects = [
        Subject::object_of(Kind::Service, web.key.clone()),
        Subject::Kind { kind: Kind::Node },
    ];
    status.problems = subjects
        .map(|subject| Problem::new(subject, Cause::reported("X", &web.message)))
        .into();
    let text = render(&status, false);
    assert_eq!(text.matches(&web.message).count(), 1, "{text}");
    assert!(text.contains("Service default/web and Node: "), "{text}");
}

#[test]
fn the_web_ui_gets_the_assessment_with_the_status() {
    let json: Value =
        serde_json::from_str(&page_json(&status(), Health::of_node).unwrap()).unwrap();
    assert_eq!(json["services"][0]["name"], "web");
    assert_eq!(json["health"]["services"][0]["needsAttention"], true);
    assert_eq!(
        json["health"]["degraded"][0],
        "default/web: 172.17.255.1 waits for an owner"
    );
}
