#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use std::sync::Arc;

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Part, Problem, Subject};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::ServiceType;
use ferrolb_node::internal::status::{AddressStatus, EndpointCount, ServiceState, ServiceStatus};

use super::*;
use crate::steps::{CheckStep, Mark};

/// The reasons below with which no node announces an address.
const UNANNOUNCED: [Reason; 4] = [
    Reason::NoAdvertisement,
    Reason::AddressOwned,
    Reason::NotProgrammed,
    Reason::NoOwner,
];

pub(super) fn service(state: ServiceState, reason: Reason) -> ServiceStatus {
    ServiceStatus {
        key: ObjectKey::new("default", "web"),
        service_type: Some(ServiceType::LoadBalancer),
        cluster_ips: Box::default(),
        source_ranges: Box::default(),
        direct: Box::default(),
        left_out: Default::default(),
        external_ips: Box::default(),
        addresses: [AddressStatus {
            bgp: None,
            barred: None,
            ip: "192.0.2.1".parse().unwrap(),
            node: (!UNANNOUNCED.contains(&reason)).then(|| Arc::from("node-2")),
            interfaces: Arc::default(),
            reason,
        }]
        .into(),
        ports: Box::default(),
        pool: Some("lan".into()),
        endpoints: EndpointCount {
            used: 2,
            total: 3,
            ..EndpointCount::default()
        },
        state,
        reason,
        message: "why, and what to do".to_owned(),
    }
}

fn marks(service: &ServiceStatus, proxy: &str) -> String {
    let kernel = kernel::of_node(proxy, &[]);
    let steps = chain::explain(service, &[], &kernel).steps.into_iter();
    let mark = |step: CheckStep| match step.mark {
        Mark::Good => '+',
        Mark::Fault | Mark::Warning => '!',
        Mark::Unknown => '?',
    };
    steps.map(mark).collect()
}

#[test]
fn the_first_fault_is_marked_and_what_follows_from_it_is_unknown() {
    let (pending, refused) = (ServiceState::Pending, ServiceState::Refused);
    for (state, reason, expected) in [
        (ServiceState::Serving, Reason::Announced, "++++++"),
        (ServiceState::Ignored, Reason::OtherClass, "!?????"),
        (pending, Reason::NoAdvertisement, "+++!??"),
        (pending, Reason::AddressOwned, "+++!??"),
        (pending, Reason::NotProgrammed, "++!???"),
        (pending, Reason::NoEndpoints, "++++!?"),
        (refused, Reason::PortClash, "+++++!"),
    ] {
        assert_eq!(marks(&service(state, reason), "ipvs"), expected, "{reason}");
    }
    let mut dual = service(pending, Reason::NoEndpoints);
    dual.addresses = [dual.addresses, service(pending, Reason::NoOwner).addresses]
        .concat()
        .into();
    assert_eq!(marks(&dual, "ipvs"), "+++?!?", "one VIP has no announcer");
    let mut without = service(refused, Reason::PoolExhausted);
    without.addresses = Box::default();
    assert_eq!(marks(&without, "ipvs"), "+!????");
    let mut unread = service(refused, Reason::Unreadable);
    unread.service_type = None;
    assert_eq!(marks(&unread, "ipvs"), "!???");
    let mut inside = service(ServiceState::Serving, Reason::Programmed);
    inside.service_type = Some(ServiceType::ClusterIP);
    assert_eq!(marks(&inside, "ipvs"), "++++");
    let mut partly = service(ServiceState::Serving, Reason::Announced);
    assert_eq!(
        marks(&partly, "none"),
        "++?+++",
        "only the other proxy knows its rules"
    );
    partly.endpoints.missing_port = Some(0);
    assert_eq!(marks(&partly, "ipvs"), "++++!+");
    partly.endpoints = EndpointCount::default();
    assert_eq!(marks(&partly, "ipvs"), "++++?+");
}

#[test]
fn nodes_are_asked_unless_the_service_cannot_be_in_their_kernels() {
    let pending = ServiceState::Pending;
    for (reason, expected) in [
        (Reason::NoEndpoints, true),
        (Reason::NoOwner, true),
        (Reason::NotProgrammed, true),
        (Reason::InvalidRequest, true),
        (Reason::NotProxied, false),
    ] {
        let service = service(pending, reason);
        assert_eq!(chain::reaches_kernel(&service), expected, "{reason}");
    }
}

#[test]
fn a_service_that_may_be_in_an_unreadable_part_is_not_called_absent() {
    let unreadable = Cause::NotYaml {
        error: "found a tab".to_owned(),
    };
    let unreadable = Problem::new(Subject::Input, unreadable).at("a.yaml:3");
    let names = ["default/web".to_owned()];
    for (problem, expected) in [
        (
            None,
            "there is no Service \"default/wep\": did you mean default/web?",
        ),
        (
            Some(unreadable.so(Consequence::Unused)),
            "no Service \"default/wep\" could be read: did you mean default/web? The Service may be in an input that cannot be read. \
             The first of 1 is a.yaml:3: this is not valid YAML: found a tab; nothing in it is used",
        ),
    ] {
        let problems: Vec<Problem> = problem.into_iter().collect();
        assert_eq!(
            not_found_message("default/wep", &names, &problems),
            expected
        );
    }
}

#[test]
fn the_text_has_the_evidence_the_fault_and_the_problems_around_it() {
    let about = |kind, name: &str| {
        let subject = Subject::object_of(kind, ObjectKey::new("default", name));
        Problem::new(subject, Cause::reported("X", format!("{name} is wrong")))
    };
    let problems = [
        about(Kind::Service, "web"),
        about(Kind::Service, "other"),
        about(Kind::IpAddressPool, "lan"),
        about(Kind::IpAddressPool, "dmz"),
        Problem::new(
            Subject::part(Part::Speaker),
            Cause::reported("Alone", "it is alone"),
        ),
    ];
    let service = service(ServiceState::Pending, Reason::NoOwner);
    let explained = chain::explain(&service, &problems, &kernel::of_node("ipvs", &[]));
    let text = text(&explained);
    let expected = "\
Service default/web

ok     ferrolb serves it: type LoadBalancer
ok     it has an external address: 192.0.2.1 from pool lan
ok     it is in the kernel of this node
FAULT  why, and what to do
  ?    it has endpoints
  ?    it gets everything that it asks for

Possibly related problems:
";
    assert!(text.starts_with(expected), "{text}");
    let found = ["web", "other", "lan", "dmz"].map(|n| text.contains(&format!("{n} is wrong")));
    assert_eq!(found, [true, false, true, false], "{text}");
    assert!(text.contains("it is alone"), "{text}");
}

#[test]
fn a_missing_controller_is_the_fault_only_of_a_service_without_an_ip() {
    let problems = [Problem::new(
        Subject::titled("controller"),
        Cause::reported(ferrolb_api::problem::kinds::NO_CONTROLLER, "start one"),
    )];
    let kernel = kernel::of_node("ipvs", &[]);
    let explained = |service: &ServiceStatus| text(&chain::explain(service, &problems, &kernel));
    let mut service = service(ServiceState::Refused, Reason::NoPool);
    let with_ip = explained(&service);
    assert!(with_ip.contains("FAULT  why, and what"), "{with_ip}");
    service.addresses = Box::default();
    let without_ip = explained(&service);
    assert!(without_ip.contains("FAULT  start one"), "{without_ip}");
}

#[test]
fn a_firewall_is_a_fault_and_other_problems_of_the_proxy_are_warnings() {
    let of_proxy =
        |kind: &str| Problem::new(Subject::part(Part::Proxy), Cause::reported(kind, kind));
    let service = service(ServiceState::Serving, Reason::Announced);
    for (kinds, line) in [
        (&["Flushed"][..], "warn   Flushed\n"),
        (&["FilteredNodePorts"], "warn   FilteredNodePorts\n"),
        (&["Flushed", "PacketFilter"], "FAULT  PacketFilter\n"),
    ] {
        let problems: Vec<Problem> = kinds.iter().copied().map(of_proxy).collect();
        let explained = chain::explain(&service, &problems, &kernel::of_node("ipvs", &problems));
        let text = text(&explained);
        assert!(text.contains(line), "{text}");
        assert!(
            kinds.iter().all(|kind| text.matches(kind).count() == 1),
            "{text}"
        );
    }
}

#[test]
fn nodes_with_the_same_part_in_the_election_are_named_together() {
    let service = service(ServiceState::Serving, Reason::Announced);
    let answer = |(node, part): (&str, &str)| answer::Answer {
        election: part.to_owned(),
        ..answer::QueryError::TimedOut.of(node)
    };
    let answers = [
        ("a", "may take over"),
        ("b", "announces it"),
        ("c", "may take over"),
        ("d", ""),
    ]
    .map(answer);
    let step = election::of_cluster(&answers, &service).unwrap();
    assert_eq!(step.says, "b announces it. a and c may take over");
    assert_eq!(election::of_cluster(&answers[3..], &service), None);
}

#[test]
fn sharers_are_named_and_a_client_of_another_family_is_not_passed_over() {
    let web = service(ServiceState::Serving, Reason::Announced);
    let mut dns = web.clone();
    dns.key = ObjectKey::new("default", "dns");
    let kernel = kernel::of_node("ipvs", &[]);
    let mut explained = chain::explain(&web, &[], &kernel);
    chain::add_sharers(&mut explained, &web, [&web, &dns].into_iter());
    assert_eq!(
        explained.steps[1].says,
        "192.0.2.1 from pool lan, shared with default/dns"
    );
    let steps = client::steps(&web, "2001:db8::1".parse().ok(), vec![kernel]);
    assert_eq!(
        lines(&steps),
        "  ?    it admits the client: not checked, because the Service has no external IPv6 address\n"
    );
}

#[test]
fn a_second_machine_on_the_address_is_a_fault_and_members_that_are_not_heard_a_warning() {
    let web = service(ServiceState::Serving, Reason::Announced);
    let at = |address: &str| Subject::Address {
        part: Part::Speaker,
        address: address.parse().unwrap(),
    };
    for (subject, kind, mark) in [
        (at("192.0.2.1"), "Conflict", Mark::Fault),
        (at("192.0.2.2"), "Conflict", Mark::Good),
        (Subject::part(Part::Speaker), "Alone", Mark::Warning),
    ] {
        let problems = [Problem::new(subject, Cause::reported(kind, "so"))];
        let explained = chain::explain(&web, &problems, &kernel::of_node("ipvs", &[]));
        assert_eq!(explained.steps[3].mark, mark, "{problems:?}");
    }
    let said = not_found_message("shop/web", &["default/web".to_owned()], &[]);
    assert!(said.ends_with("did you mean default/web?"), "{said}");
}

#[test]
fn an_address_finds_its_service_and_of_sharers_the_one_with_a_fault() {
    let mut web = service(ServiceState::Serving, Reason::Announced);
    web.cluster_ips = ["10.96.0.7".parse().unwrap()].into();
    let mut dns = service(ServiceState::Pending, Reason::NoEndpoints);
    dns.key = ObjectKey::new("shop", "dns");
    let found = |ip: &str| {
        let found = find([&web, &dns].into_iter(), ip, &[]);
        found.map(|s| s.key.name()).map_err(|error| error.code())
    };
    assert_eq!(found("default/web"), Ok("web"));
    assert_eq!(found("10.96.0.7"), Ok("web"));
    assert_eq!(found("192.0.2.1"), Ok("dns"));
    assert_eq!(found("192.0.2.2"), Err(4));
}

#[test]
fn the_losses_of_every_node_are_shown_even_if_it_cannot_be_asked() {
    let service = service(ServiceState::Serving, Reason::Announced);
    let late = |node| answer::QueryError::TimedOut.of(node);
    let asked = |node, title, mark| answer::Answer {
        mark: Mark::Good,
        quoted: vec![CheckStep {
            title,
            mark,
            says: "now".to_owned(),
        }],
        ..late(node)
    };
    let answers = [
        asked("a", titles::FORWARDS, Mark::Warning),
        asked("b", titles::SUCCEED, Mark::Warning),
        asked("c", titles::SUCCEED, Mark::Fault),
        late("d"),
    ];
    let lease =
        serde_json::json!([("Service", &service.key, LOST_CONNECTIONS, "before")]).to_string();
    let problems =
        ["a", "c", "d"].map(|node| ferrolb_node::publish::observations::parse(node, &lease));
    let steps = losses::of_cluster(&answers, &problems.concat(), &service);
    assert_eq!(
        Vec::from_iter(steps.iter().map(|step| step.says.as_str())),
        ["c: now", "node d reports: before", "b: now", "a: now"]
    );
}

#[test]
fn the_explanations_match_their_golden_file() {
    use crate::status::tests::{GOLDEN, assert_golden};
    let json = std::fs::read_to_string(format!("{GOLDEN}/node-status.json")).unwrap();
    let node: ferrolb_node::internal::status::NodeStatus = serde_json::from_str(&json).unwrap();
    let kernel = kernel::of_node(&node.proxy, &node.problems);
    let all = node
        .services
        .iter()
        .map(|service| chain::explain(service, &node.problems[..1], &kernel));
    assert_golden("explain", &Vec::from_iter(all));
}
