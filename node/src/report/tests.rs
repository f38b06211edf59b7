#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod golden;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{
    Endpoint, EndpointPort, EndpointSlice, IngressAddress, Protocol, Service, ServiceDefinition,
    ServicePort, ServiceType, TargetPort, TrafficPolicy,
};
use ferrolb_api::{Labels, ObjectKey};
use ferrolb_proxy::snapshot::ServiceStatus as Programmed;
use ferrolb_speaker::snapshot::{Conflict, Member, Status, Unusual};

use super::*;
use crate::authority::Allocation;
use crate::report::model::{AddressStatus, EndpointCount, ServiceState, ServiceStatus};

fn port() -> ServicePort {
    ServicePort {
        name: "".into(),
        protocol: Protocol::Tcp,
        port: 80,
        target_port: TargetPort::Number(8000),
        node_port: None,
    }
}

fn balanced() -> Service {
    Service {
        definition: ServiceDefinition {
            key: ObjectKey::new("default", "web"),
            service_type: ServiceType::LoadBalancer,
            ports: vec![port()],
            ..Default::default()
        }
        .into(),
        cluster_ips: vec!["10.96.0.2".parse().unwrap()],
        ingress: vec![IngressAddress {
            ip: "172.17.255.1".parse().unwrap(),
            vip: true,
        }],
        ..Default::default()
    }
}

fn slice(name: &str, addresses: &[&str]) -> EndpointSlice {
    EndpointSlice {
        key: ObjectKey::new("default", name),
        service: ObjectKey::new("default", "web"),
        ports: vec![EndpointPort {
            name: "".into(),
            protocol: Protocol::Tcp,
            port: 8000,
        }],
        endpoints: addresses
            .iter()
            .map(|a| Endpoint {
                address: a.parse().unwrap(),
                node: Some("a".into()),
                ready: true,
                serving: true,
                terminating: false,
                hints: None,
                weight: None,
                grace: None,
            })
            .collect(),
        triggered: None,
        probes: Box::default(),
    }
}

struct Fixture {
    allocation: Allocation,
    slices: Vec<EndpointSlice>,
    programmed: bool,
    address: Option<Address>,
}

fn fixture(reason: Reason) -> Fixture {
    Fixture {
        allocation: Allocation {
            service: Arc::new(balanced()),
            pool: Some("default".into()),
            reason,
            message: "its request cannot be met".into(),
        },
        slices: vec![
            slice("web-4", &["10.244.1.11", "10.244.2.11"]),
            slice("web-6", &["fd00:10:244:1::b"]),
        ],
        programmed: true,
        address: Some(Address {
            barred: None,
            address: "172.17.255.1".parse().unwrap(),
            owner: Some("b".into()),
            interfaces: Arc::default(),
            reason: Reason::Announced,
            unusual: None,
        }),
    }
}

fn cache(fixture: &Fixture) -> StatusCache {
    let key = ObjectKey::new("default", "web");
    let mut cache = StatusCache::new("a", true);
    let slices = fixture.slices.iter().cloned().map(Arc::new);
    let changes: Vec<Change> = slices
        .map(|slice| Change::Upsert(Object::EndpointSlice(slice)))
        .collect();
    cache.source(&changes);
    let addresses = fixture.address.iter().cloned();
    cache.addresses(addresses.map(|a| (a.address, Some(a.into()))).collect());
    let programmed = Programmed {
        programmed: fixture.programmed,
        ..Programmed::default()
    };
    cache.proxied([(key.clone(), Some(programmed.into()))].into());
    cache.mark_dirty([key.clone()].into());
    cache.recompute(|asked| (*asked == key).then(|| fixture.allocation.clone()));
    cache
}

fn shown(fixture: &Fixture) -> Arc<ServiceStatus> {
    let known = ReportInput {
        me: "a",
        proxy_mode: "ipvs",
        cache: &cache(fixture),
        problems: vec![],
        speaker: &SpeakerSnapshot::default(),
    };
    report(known).services.remove(0)
}

#[test]
fn members_are_shown_with_what_they_announce_and_strangers_with_what_they_claim() {
    let mut fixture = fixture(Reason::Allocated);
    let conflict = Conflict {
        mac: "02:00:00:00:00:09".into(),
        member: None,
        heard: false,
        port: 7947,
    };
    fixture.address.as_mut().unwrap().unusual = Some(Box::new(Unusual {
        conflict: Some(conflict),
        ..Unusual::default()
    }));
    let member = |name: &str| Member {
        name: name.into(),
        address: None,
        status: Status::Alive,
        settled: true,
        multiplier: 1,
        draining: false,
        incarnation: 1,
        eligible: 1,
    };
    let known = ReportInput {
        me: "a",
        proxy_mode: "ipvs",
        cache: &cache(&fixture),
        problems: vec![],
        speaker: &SpeakerSnapshot {
            placer: Some("a".into()),
            members: vec![member("a"), member("b")],
            ..SpeakerSnapshot::default()
        },
    };
    let status = report(known);
    let members: Vec<_> = status
        .members
        .iter()
        .map(|m| (m.name.as_str(), m.addresses, m.elected))
        .collect();
    assert_eq!(members, [("a", 0, true), ("b", 1, false)]);
    let problems: Vec<String> = status.problems.iter().map(ToString::to_string).collect();
    assert!(problems[0].contains("02:00:00:00:00:09"), "{problems:?}");
}

#[test]
fn a_station_that_claims_many_addresses_is_one_problem() {
    let claimed = |last: u8, mac: &str| {
        let mut address = fixture(Reason::Allocated).address.unwrap();
        address.address = [192, 0, 2, last].into();
        let conflict = Conflict {
            mac: mac.into(),
            member: None,
            heard: false,
            port: 7947,
        };
        address.unusual = Some(Box::new(Unusual {
            conflict: Some(conflict),
            ..Unusual::default()
        }));
        address
    };
    let all: Vec<_> = (1..=200)
        .map(|n| claimed(n, if n == 7 { "b" } else { "a" }))
        .collect();
    let problems: Vec<String> = super::conflicts(all.iter())
        .map(|p| p.to_string())
        .collect();
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(
        problems[0].contains("192.0.2.1: ")
            && problems[0].ends_with("The same is true of 198 more VIPs"),
        "{problems:?}"
    );
    assert!(problems[1].contains("192.0.2.7: "), "{problems:?}");
}

#[test]
fn a_service_serves_when_it_is_programmed_announced_and_has_endpoints() {
    let service = shown(&fixture(Reason::Allocated));
    assert_eq!(
        (service.state, service.reason),
        (ServiceState::Serving, Reason::Announced)
    );
    assert_eq!(service.addresses[0].node.as_deref(), Some("b"));
}

#[test]
fn under_policy_local_a_service_does_not_serve_where_it_has_no_endpoint() {
    let reason = |policy: TrafficPolicy, announcer: &str| {
        let mut fixture = fixture(Reason::Allocated);
        let mut service = balanced();
        service.external_policy = policy;
        fixture.allocation.service = Arc::new(service);
        fixture.address.as_mut().unwrap().owner = Some(announcer.into());
        shown(&fixture).reason
    };
    // Its endpoints are on node a.
    assert_eq!(reason(TrafficPolicy::Local, "a"), Reason::Announced);
    assert_eq!(reason(TrafficPolicy::Local, "b"), Reason::NoLocalEndpoint);
    assert_eq!(reason(TrafficPolicy::Cluster, "b"), Reason::Announced);
}

#[test]
fn under_policy_local_the_node_with_the_endpoints_is_named_if_nobody_announces() {
    let mut fixture = fixture(Reason::Allocated);
    Arc::make_mut(&mut fixture.allocation.service).external_policy = TrafficPolicy::Local;
    let address = fixture.address.as_mut().unwrap();
    (address.owner, address.reason) = (None, Reason::NoLocalEndpoint);
    for is_ready in [true, false] {
        for e in fixture.slices.iter_mut().flat_map(|s| &mut s.endpoints) {
            (e.node, e.ready, e.serving) = (Some("far".into()), is_ready, is_ready);
        }
        let message = &shown(&fixture).message;
        assert_eq!(message.contains("far"), is_ready, "{message}");
        assert_eq!(message.contains("the pods"), !is_ready, "{message}");
    }
}

#[test]
fn endpoints_of_a_family_without_an_address_are_not_counted() {
    let service = shown(&fixture(Reason::Allocated));
    assert_eq!(
        service.endpoints,
        EndpointCount {
            used: 2,
            local: Some(2),
            total: 2,
            ready: 2,
            missing_port: None,
        }
    );
}

#[test]
fn a_refused_request_is_shown_although_the_old_address_goes_on() {
    let service = shown(&fixture(Reason::OutsidePools));
    assert_eq!(
        (service.state, service.reason),
        (ServiceState::Refused, Reason::OutsidePools)
    );
    assert_eq!(service.addresses.len(), 1);
}

#[test]
fn what_is_not_programmed_is_pending() {
    let mut fixture = fixture(Reason::Allocated);
    fixture.programmed = false;
    assert_eq!(shown(&fixture).reason, Reason::NotProgrammed);
}

#[test]
fn an_address_without_an_owner_says_why_this_node_does_not_announce_it() {
    let mut fixture = fixture(Reason::Allocated);
    let address = fixture.address.as_mut().unwrap();
    address.owner = None;
    address.reason = Reason::NoInterface;
    let service = shown(&fixture);
    assert_eq!(
        (service.state, service.reason),
        (ServiceState::Pending, Reason::NoInterface)
    );
}

#[test]
fn without_endpoints_clients_are_refused_and_the_status_says_so() {
    let mut fixture = fixture(Reason::Allocated);
    fixture.slices.clear();
    assert_eq!(shown(&fixture).reason, Reason::NoEndpoints);
}

#[test]
fn each_cause_of_no_endpoint_has_its_own_sentence() {
    let with = |selector: Labels, endpoints: &[&str]| {
        let mut fixture = fixture(Reason::Allocated);
        let mut service = balanced();
        service.selector = selector;
        fixture.allocation.service = Arc::new(service);
        let mut slice = slice("web-4", endpoints);
        slice.endpoints.iter_mut().for_each(|e| {
            (e.ready, e.serving) = (false, false);
        });
        fixture.slices = vec![slice];
        shown(&fixture).message.clone()
    };
    let app = || Labels::from([("app", "web")]);
    for (said, expected) in [
        (
            with(Labels::default(), &[]),
            "has no endpoint and no spec.selector",
        ),
        (
            with(app(), &[]),
            "Check that spec.selector matches the labels of pods in namespace default",
        ),
        (
            with(app(), &["10.244.1.11"]),
            "has one endpoint, which is not ready",
        ),
        (
            with(app(), &["10.244.1.11", "10.244.1.12"]),
            "has 2 endpoints, and none is ready",
        ),
    ] {
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_slice_that_does_not_count_is_named_with_what_to_do() {
    use ferrolb_api::object::Kind;
    use ferrolb_api::problem::Consequence;
    let problem = |slice: &str, field: &str, text: &str| {
        let subject = Subject::object_of(Kind::EndpointSlice, ObjectKey::new("default", slice));
        let cause = Cause::Invalid { text: text.into() };
        let problem = Problem::new(subject, cause).field(field);
        vec![problem.so(Consequence::Unused)]
    };
    let of = |namespace: &str, name: &str, service: &str, address: &str| EndpointSlice {
        key: ObjectKey::new(namespace, name),
        service: ObjectKey::new(namespace, service),
        ..slice(name, &[address])
    };
    let four = "10.244.1.11";
    for (slices, problems, expected) in [
        (
            vec![of("default", "web-6", "web", "fd00::b")],
            vec![],
            "The endpoints are IPv6 (EndpointSlice default/web-6), but the Service's IPs are IPv4. Add IPv6 to spec.ipFamilies, or add IPv4 endpoints",
        ),
        (
            vec![],
            problem("web-1", "ports[0].port", "0 is not a port"),
            "EndpointSlice default/web-1 may be meant for this Service, but is invalid. ports[0].port: 0 is not a port",
        ),
        (
            vec![],
            problem("x", "metadata.labels", "the label is missing: add it"),
            "EndpointSlice default/x may be meant for this Service, but is invalid. metadata.labels: the label is missing: add it",
        ),
        (
            vec![of("default", "web-1", "wbe", four)],
            vec![],
            "EndpointSlice default/web-1 belongs to a Service wbe, which does not exist. If it is meant for this one, set its label \
             kubernetes.io/service-name to web",
        ),
        (
            vec![of("other", "a", "aaa", four), of("shop", "s", "web", four)],
            vec![],
            "EndpointSlice shop/s names a Service web, but only applies to its own namespace. Create the EndpointSlice in namespace default",
        ),
        (
            vec![of("default", "webber-1", "webber", four)],
            problem("api-1", "ports[0].port", "0 is not a port"),
            "Set the selector",
        ),
    ] {
        let mut fixture = fixture(Reason::Allocated);
        fixture.slices.clear();
        let mut cache = cache(&fixture);
        // The Service was there first.
        let slices = slices.into_iter().map(Arc::new);
        let changes = slices.map(|slice| Change::Upsert(Object::EndpointSlice(slice)));
        cache.source(&changes.collect::<Vec<_>>());
        cache.problems(&problems);
        let key = ObjectKey::new("default", "web");
        cache.recompute(|asked| (*asked == key).then(|| fixture.allocation.clone()));
        let said = &cache.entries()[&key].status.message;
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_pod_that_the_selector_matches_is_named_if_it_can_be_no_endpoint() {
    use ferrolb_api::object::Kind;
    use ferrolb_api::view::Pod;
    let app = |name: &str| [("app".to_owned(), name.to_owned())].into_iter().collect();
    let pod = |labels: &str, namespace: &str, ips: &[&str], finished| Pod {
        key: ObjectKey::new(namespace, "web-1"),
        labels: app(labels),
        ips: ips.iter().map(|ip| ip.parse().unwrap()).collect(),
        finished,
        ..Pod::default()
    };
    let mut fixture = fixture(Reason::Allocated);
    fixture.slices.clear();
    let mut service = balanced();
    service.selector = app("web");
    fixture.allocation.service = Arc::new(service);
    let mut cache = cache(&fixture);
    let key = ObjectKey::new("default", "web");
    let mut says = |change: Change, expected: &str| {
        cache.source(&[change]);
        cache.recompute(|asked| (*asked == key).then(|| fixture.allocation.clone()));
        let said = &cache.entries()[&key].status.message;
        assert!(said.contains(expected), "{said}");
    };
    let other = "Check that spec.selector matches";
    let put = |pod: Pod| Change::Upsert(Object::Pod(Arc::new(pod)));
    let nowhere = "Pod default/web-1 matches its spec.selector, but has no status.podIP";
    says(put(pod("web", "default", &[], false)), nowhere);
    says(put(pod("api", "default", &[], false)), other);
    let ended = "Pod default/web-1 matches its spec.selector, but has finished";
    says(put(pod("web", "default", &["10.0.0.1"], true)), ended);
    says(
        Change::Remove(Kind::Pod, ObjectKey::new("default", "web-1")),
        other,
    );
    says(put(pod("web", "shop", &[], false)), other);
}

#[test]
fn beside_another_proxy_a_service_without_external_address_is_no_fault() {
    for (reason, state) in [
        (Reason::NotLoadBalancer, ServiceState::Serving),
        (Reason::OtherClass, ServiceState::Ignored),
    ] {
        let allocation = fixture(reason).allocation;
        let facts = decide::ServiceFacts {
            allocation: &allocation,
            vips: vec![],
            programmed: decide::Programmed::Elsewhere,
            endpoints: EndpointCount::default(),
            slices: None,
            refusal: None,
        };
        let status = decide::decide(
            facts,
            |_: &AddressStatus| panic!("no address is missed"),
            || None,
        );
        assert_eq!((status.state, status.reason), (state, reason));
    }
}

#[test]
fn a_service_of_another_class_without_address_names_the_field() {
    let mut fixture = fixture(Reason::OtherClass);
    let mut service = balanced();
    service.ingress.clear();
    service.load_balancer_class = Some("metallb".into());
    fixture.allocation.service = Arc::new(service);
    let status = shown(&fixture);
    assert_eq!(
        (status.state, status.reason),
        (ServiceState::Pending, Reason::OtherClass)
    );
    let said = &status.message;
    assert!(
        said.starts_with("spec.loadBalancerClass is \"metallb\""),
        "{said}"
    );
}

#[test]
fn a_port_that_no_ready_endpoint_has_is_named_with_the_field_that_asks_for_it() {
    let with = |ports: Vec<ServicePort>| {
        let mut fixture = fixture(Reason::Allocated);
        let mut service = (*fixture.allocation.service).clone();
        service.ports = ports;
        fixture.allocation.service = Arc::new(service);
        shown(&fixture)
    };
    let good = fixture(Reason::Allocated).allocation.service.ports[0].clone();
    let number = ServicePort {
        name: "pg".into(),
        port: 5432,
        ..good.clone()
    };
    let name = ServicePort {
        target_port: TargetPort::Name("web".into()),
        ..number.clone()
    };
    let status = with(vec![number]);
    assert_eq!(
        (status.state, status.reason),
        (ServiceState::Pending, Reason::PortNotFound)
    );
    assert!(
        status.message.starts_with(
            "clients of port 5432/TCP are refused: the Service has 2 ready endpoints, but none has a TCP port with the name \"pg\" of spec.ports[0]"
        ),
        "{}",
        status.message
    );
    let unnamed = ServicePort {
        protocol: Protocol::Udp,
        ..good.clone()
    };
    let status = with(vec![unnamed]);
    assert!(
        status.message.contains(
            "none has an unnamed UDP port to match spec.ports[0]. Use the same port name"
        ),
        "{}",
        status.message
    );
    let status = with(vec![name.clone()]);
    assert!(
        status
            .message
            .contains("none has a TCP port that matches spec.ports[0].targetPort \"web\""),
        "{}",
        status.message
    );
    let status = with(vec![good, name]);
    assert_eq!(status.reason, Reason::Announced);
    assert!(
        status
            .message
            .contains("172.17.255.1 is announced by b; clients of port 5432/TCP are refused"),
        "{}",
        status.message
    );
}

#[test]
fn an_address_of_another_class_is_not_missed() {
    let mut fixture = fixture(Reason::OtherClass);
    fixture.address = None;
    let service = shown(&fixture);
    assert_eq!(
        (service.state, service.reason),
        (ServiceState::Serving, Reason::Programmed)
    );
}

/// The speaker of node `a`, which receives nothing from node `b`.
fn alone() -> SpeakerSnapshot {
    let member = |name: &str, status| Member {
        name: name.into(),
        address: None,
        status,
        settled: true,
        multiplier: 1,
        draining: false,
        incarnation: 1,
        eligible: 1,
    };
    SpeakerSnapshot {
        settled: true,
        placer: Some("a".into()),
        members: vec![member("a", Status::Alive), member("b", Status::Unknown)],
        problems: vec![ferrolb_speaker::problem::Problem::Alone {
            node: "a".into(),
            members: vec!["b".into()],
            port: 7947,
        }],
        ..SpeakerSnapshot::default()
    }
}

#[test]
fn a_known_cause_of_silence_replaces_the_advice_to_open_the_port() {
    let agents = ObjectKey::new("default", "web");
    let mut cache = StatusCache::new("a", true).with_agents(Some(agents));
    for (unready, pods, expected) in [
        (true, &[("a", true), ("b", true)][..], "NotReady"),
        (false, &[("a", true)], "no agent pod"),
        (false, &[("a", true), ("b", false)], "pod is not ready"),
        (false, &[("a", true), ("b", true)], "UDP port"),
        (false, &[("a", false), ("b", false)], "UDP port"),
        (false, &[], "UDP port"),
    ] {
        let node = ferrolb_api::view::Node {
            name: "b".into(),
            unready,
            ..Default::default()
        };
        let mut slice = slice("agents", &["192.0.2.1", "192.0.2.2"][..pods.len()]);
        for (endpoint, (node, serving)) in slice.endpoints.iter_mut().zip(pods) {
            (endpoint.node, endpoint.serving) = (Some((*node).into()), *serving);
        }
        cache.source(
            &[
                Object::Node(node.into()),
                Object::EndpointSlice(slice.into()),
            ]
            .map(Change::Upsert),
        );
        let status = report(ReportInput {
            me: "a",
            proxy_mode: "ipvs",
            cache: &cache,
            problems: vec![],
            speaker: &alone(),
        });
        let text = format!("{:?}", health::Health::of_node(&status).problems);
        assert!(text.contains(expected), "{text}");
        assert_eq!(text.contains("UDP"), expected == "UDP port", "{text}");
    }
}
