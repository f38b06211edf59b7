#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Protocol, TrafficPolicy};
use ferrolb_controller::state::Settings;
use ferrolb_proxy::snapshot::{PortStatus, ServerStatus, ServiceStatus as Proxied};
use ferrolb_speaker::snapshot::Address;

use super::{Event, FAULT_REPORT_DELAY};
use crate::authority::Authority;
use crate::observed::Observed;
use crate::publish::changes::StatusChanges;
use crate::publish::testing::{self, Seen};
use crate::report::cache::StatusCache;
use crate::report::model::{AddressStatus, NodeStatus, ServiceState};

/// A reporter, with the Services that it has seen.
struct Reporter(super::Reporter, Seen);

impl Reporter {
    fn new(now: Instant) -> Self {
        Self(super::Reporter::new(true, now), Seen::default())
    }

    fn report(&mut self, status: &NodeStatus, now: Instant) -> Vec<Event> {
        let Self(reporter, seen) = self;
        seen.look(status, |_| String::new(), |news| reporter.report(news, now))
    }

    fn due(&self) -> Option<Instant> {
        self.0.due()
    }
}

/// A status of node `a` with one Service. The address is announced by the given owner, or by nobody for this reason.
fn status(owner: Option<&str>, reason: Reason, elected: bool) -> NodeStatus {
    let address = AddressStatus {
        bgp: None,
        barred: None,
        ip: "172.17.255.1".parse().unwrap(),
        node: owner.map(Into::into),
        interfaces: Arc::default(),
        reason,
    };
    let mut status = testing::status(vec![address], elected);
    let service = Arc::make_mut(&mut status.services[0]);
    if owner.is_none() || reason != Reason::Announced {
        service.state = ServiceState::Pending;
    }
    service.reason = reason;
    service.message = format!("because of {reason}");
    status
}

fn reasons(events: &[Event]) -> Vec<&str> {
    events.iter().map(|e| e.reason.as_str()).collect()
}

#[test]
fn an_announcement_is_reported_once_by_the_node_that_makes_it() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let other = status(Some("b"), Reason::Announced, false);
    assert!(reporter.report(&other, now).is_empty());
    let own = status(Some("a"), Reason::Announced, false);
    let events = reporter.report(&own, now);
    assert_eq!(
        events[0].note,
        "announcing 172.17.255.1 from node \"a\" with protocol \"layer2\""
    );
    assert!(reporter.report(&own, now).is_empty());
    reporter.report(&other, now);
    assert_eq!(reasons(&reporter.report(&own, now)), ["nodeAssigned"]);
}

#[test]
fn the_elected_member_reports_a_lasting_problem_once() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let orphan = status(None, Reason::NoAdvertisement, true);
    assert!(reporter.report(&orphan, now).is_empty());
    assert_eq!(reporter.due(), Some(now + FAULT_REPORT_DELAY));
    let later = now + FAULT_REPORT_DELAY;
    let events = reporter.report(&orphan, later);
    assert_eq!(reasons(&events), ["NoAdvertisement"]);
    assert!(events[0].warning);
    assert_eq!(reporter.due(), None);
    assert!(
        reporter
            .report(&orphan, later + FAULT_REPORT_DELAY)
            .is_empty()
    );
    let mut other = Reporter::new(now);
    let orphan = status(None, Reason::NoAdvertisement, false);
    other.report(&orphan, now);
    assert!(other.report(&orphan, later).is_empty());
}

#[test]
fn the_end_of_a_reported_problem_is_reported_and_a_short_one_is_not() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let well = status(Some("b"), Reason::Announced, true);
    let orphan = status(None, Reason::NoOwner, true);
    reporter.report(&orphan, now);
    assert!(reporter.report(&well, now + FAULT_REPORT_DELAY).is_empty());
    reporter.report(&orphan, now);
    reporter.report(&orphan, now + FAULT_REPORT_DELAY);
    assert_eq!(
        reasons(&reporter.report(&well, now + FAULT_REPORT_DELAY)),
        ["Programmed"]
    );
}

#[test]
fn there_are_never_more_events_than_a_hundred_and_one_a_second() {
    let start = Instant::now();
    let mut reporter = Reporter::new(start);
    let own = status(Some("a"), Reason::Announced, false);
    let other = status(Some("b"), Reason::Announced, false);
    let mut count = 0;
    for step in 0..10_000 {
        let now = start + Duration::from_millis(step);
        count += reporter.report(&own, now).len() + reporter.report(&other, now).len();
    }
    assert_eq!(count, 109);
}

/// The status of an elected node `a` with this many Services that have a problem.
fn many(count: usize, reason: Reason) -> NodeStatus {
    let mut status = status(None, reason, true);
    let service = status.services[0].clone();
    status.services = (0..count)
        .map(|i| {
            let mut service = service.clone();
            Arc::make_mut(&mut service).key = ObjectKey::new("default", format!("web-{i:03}"));
            service
        })
        .collect();
    status
}

/// All events from now on: calls the reporter each time it is due.
fn all(reporter: &mut Reporter, status: &NodeStatus, mut now: Instant) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some(due) = reporter.due() {
        now = now.max(due);
        let more = reporter.report(status, now);
        assert!(!more.is_empty(), "woken for nothing");
        events.extend(more);
    }
    events
}

#[test]
fn as_many_as_may_be_are_reported_one_by_one_in_the_order_of_the_names() {
    let start = Instant::now();
    let mut reporter = Reporter::new(start);
    let status = many(100, Reason::NoEndpoints);
    reporter.report(&status, start);
    let events = reporter.report(&status, start + FAULT_REPORT_DELAY);
    let reported = events
        .iter()
        .filter_map(|e| Some(e.service.as_ref()?.name()));
    let names = status.services.iter().map(|s| s.key.name());
    assert!(reported.eq(names), "{events:?}");
    assert_eq!(reporter.due(), None);
}

#[test]
fn the_rest_is_reported_at_once_in_one_event_for_each_cause() {
    let start = Instant::now();
    let mut reporter = Reporter::new(start);
    let mut status = many(500, Reason::NoEndpoints);
    for service in status.services[400..].iter_mut().map(Arc::make_mut) {
        service.reason = Reason::NoOwner;
        service.message = "nobody has it".to_owned();
    }
    reporter.report(&status, start);
    let events = reporter.report(&status, start + FAULT_REPORT_DELAY);
    assert_eq!(events.len(), 92);
    let (single, merged) = events.split_at(90);
    assert!(single.iter().all(|e| e.service.is_some()));
    assert!(merged.iter().all(|e| e.service.is_none() && e.warning));
    assert_eq!(reasons(merged), ["NoOwner", "NoEndpoints"]);
    assert_eq!(
        merged[0].note,
        "100 more Services have this problem, among them default/web-400, default/web-401, default/web-402. The \
         first one: nobody has it"
    );
    assert!(merged[1].note.starts_with("310 more Services "));
    assert_eq!(reporter.due(), None);
}

#[test]
fn the_log_has_one_line_for_each_cause_and_none_for_good_news() {
    let event = |service: Option<&str>, warning, reason: &str, note: &str| Event {
        service: service.map(|name| ObjectKey::new("default", name)),
        warning,
        reason: reason.to_owned(),
        note: note.to_owned(),
    };
    let events = [
        event(Some("a"), true, "NoOwner", "nobody has it"),
        event(Some("b"), true, "NoEndpoints", "no pod is ready"),
        event(
            Some("c"),
            false,
            "Programmed",
            "the Service is served again",
        ),
        event(Some("d"), true, "NoOwner", "nobody has that"),
        event(None, true, "NoOwner", "9 more Services"),
    ];
    assert_eq!(
        super::lines(&events),
        [
            "9 more Services",
            "Service default/b: no pod is ready",
            "2 Services have the same problem, among them default/a, default/d. The first one: nobody has it",
        ]
    );
}

#[test]
fn five_hundred_addresses_that_move_and_come_back_leave_nothing_to_report_after_a_second() {
    let start = Instant::now();
    let mut reporter = Reporter::new(start);
    let faulty = many(500, Reason::NoEndpoints);
    let mut own = faulty.clone();
    for service in own.services.iter_mut().map(Arc::make_mut) {
        service.state = ServiceState::Serving;
        service.addresses[0].node = Some("a".into());
    }
    let mut other = own.clone();
    for service in other.services.iter_mut().map(Arc::make_mut) {
        service.addresses[0].node = Some("b".into());
    }
    reporter.report(&faulty, start);
    let mut now = start + FAULT_REPORT_DELAY;
    reporter.report(&faulty, now);
    for _ in 0..5 {
        now += Duration::from_secs(1);
        let events = reporter.report(&own, now);
        let merged = events.iter().filter(|e| e.service.is_none());
        assert!((1..=2).contains(&merged.count()), "{events:?}");
        now += Duration::from_secs(1);
        reporter.report(&other, now);
    }
    now += Duration::from_secs(1);
    let last = reporter.report(&own, now);
    let single = last.len() - 1;
    let start = format!(
        "announcing {} more VIPs from node \"a\" with protocol \"layer2\", among them default/web-",
        500 - single
    );
    assert!(last[single].note.starts_with(&start), "{last:?}");
    assert!(all(&mut reporter, &own, now).is_empty());
}

#[test]
fn what_is_over_is_not_reported_late() {
    let start = Instant::now();
    let mut reporter = Reporter::new(start);
    let faulty = many(100, Reason::NoEndpoints);
    reporter.report(&faulty, start);
    let now = start + FAULT_REPORT_DELAY;
    assert_eq!(reporter.report(&faulty, now).len(), 100);
    let more = many(101, Reason::NoEndpoints);
    reporter.report(&more, now);
    let now = now + FAULT_REPORT_DELAY;
    // Nothing may be reported at this moment.
    (reporter.0.tokens, reporter.0.refilled) = (0, now);
    assert!(reporter.report(&more, now).is_empty());
    assert!(
        reporter
            .report(&faulty, now + Duration::from_secs(1))
            .is_empty()
    );
    assert_eq!(reporter.due(), None);
}

#[test]
fn the_end_of_a_reported_problem_is_reported_even_if_another_one_came_between() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let orphan = status(None, Reason::NoAdvertisement, true);
    reporter.report(&orphan, now);
    assert_eq!(reporter.report(&orphan, now + FAULT_REPORT_DELAY).len(), 1);
    let other = status(None, Reason::NoEndpoints, true);
    assert!(reporter.report(&other, now + FAULT_REPORT_DELAY).is_empty());
    let well = status(Some("b"), Reason::Announced, true);
    let later = now + FAULT_REPORT_DELAY * 2;
    assert_eq!(reasons(&reporter.report(&well, later)), ["Programmed"]);
    assert!(reporter.report(&well, later).is_empty());
}

/// Node `a`, and a Service of type LoadBalancer that has its address, an endpoint and one externalIP.
const OBJECTS: &str = "
apiVersion: v1
kind: Node
metadata: {name: a}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.2
  externalIPs: [EXTERNAL]
  ports: [{port: 80}]
status: {loadBalancer: {ingress: [{ip: 172.17.255.1}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-1, namespace: default, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{port: 8000}]
endpoints: [{addresses: [10.244.1.11], conditions: {ready: true}}]
";

/// The reasons of the warnings of node `a` after its proxy refused this externalIP for this reason.
fn warnings(external: &str, reason: Reason, elected: bool) -> Vec<String> {
    let text = OBJECTS.replace("EXTERNAL", external);
    let read = ferrolb_source::files::document::read("test.yaml", "default", &text);
    assert!(read.problems.is_empty(), "{:?}", read.problems);
    let objects = read.objects.into_iter();
    let batch = Batch {
        changes: objects.map(|o| Change::Upsert(o.object)).collect(),
        ..Batch::default()
    };
    let (now, key) = (Instant::now(), ObjectKey::new("default", "web"));
    let mut cache = StatusCache::new("a", true);
    cache.source(&batch.changes);
    let vip = "172.17.255.1".parse().unwrap();
    let announced = Address {
        barred: None,
        address: vip,
        owner: Some("b".into()),
        interfaces: Arc::default(),
        reason: Reason::Announced,
        unusual: None,
    };
    cache.addresses([(vip, Some(announced.into()))].into());
    let server = ServerStatus {
        addr: (external.parse::<std::net::IpAddr>().unwrap(), 80).into(),
        policy: TrafficPolicy::Cluster,
        refused: Some(reason),
        holder: None,
    };
    let subject = Subject::object_of(Kind::Service, key.clone());
    let text = "it is refused".to_owned();
    let proxied = Proxied {
        programmed: true,
        ports: vec![PortStatus {
            name: "".into(),
            protocol: Protocol::Tcp,
            servers: vec![server],
        }],
        problems: vec![Problem::new(subject, Cause::Request { reason, text })],
        scheduler_refused: (reason == Reason::NoScheduler)
            .then_some(ferrolb_proxy::snapshot::NoScheduler::Lacking),
        ..Proxied::default()
    };
    cache.proxied([(key, Some(proxied.into()))].into());
    let mut observed = Observed::new(Settings::default()).on("a");
    observed.source(batch, now);
    cache.mark_dirty(observed.touched());
    let changed = cache.recompute(|key| observed.allocation(key));
    let mut reporter = super::Reporter::new(true, now);
    let mut report = |changed: &Delta<_, _>, now| {
        let news = StatusChanges {
            me: "a",
            settled: true,
            elected,
            changed,
            entries: cache.entries(),
        };
        reporter.report(news, now)
    };
    assert!(report(&changed, now).is_empty());
    let events = report(&Delta::new(), now + FAULT_REPORT_DELAY);
    assert!(events.iter().all(|event| event.warning));
    events.into_iter().map(|event| event.reason).collect()
}

#[test]
fn each_cause_for_which_the_proxy_refuses_an_external_address_is_an_event() {
    for reason in [
        Reason::AddressOwned,
        Reason::AddressUnchecked,
        Reason::ExternalIpsOff,
        Reason::HostListens,
        Reason::OutsidePools,
        Reason::OverLimit,
        Reason::PortClash,
    ] {
        let elsewhere = "198.51.100.7";
        assert_eq!(warnings(elsewhere, reason, true), [reason.to_string()]);
        assert!(warnings(elsewhere, reason, false).is_empty(), "{reason}");
    }
}

#[test]
fn what_only_the_node_with_the_address_refuses_is_reported_by_that_node() {
    let own = "192.0.2.1";
    for reason in [
        Reason::AddressOwned,
        Reason::HostListens,
        Reason::OutsidePools,
        Reason::PortClash,
    ] {
        assert_eq!(warnings(own, reason, false), [reason.to_string()]);
    }
    assert!(warnings(own, Reason::ExternalIpsOff, false).is_empty());
}

#[test]
fn a_refusal_of_the_controller_is_left_to_its_own_event() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let mut refused = status(None, Reason::OutsidePools, true);
    Arc::make_mut(&mut refused.services[0]).state = ServiceState::Refused;
    reporter.report(&refused, now);
    assert!(
        reporter
            .report(&refused, now + FAULT_REPORT_DELAY)
            .is_empty()
    );
}

#[test]
fn a_member_that_no_longer_speaks_for_the_others_reports_no_end() {
    let now = Instant::now();
    let mut reporter = Reporter::new(now);
    let orphan = |elected| status(None, Reason::NoOwner, elected);
    reporter.report(&orphan(true), now);
    assert_eq!(
        reporter
            .report(&orphan(true), now + FAULT_REPORT_DELAY)
            .len(),
        1
    );
    assert!(
        reporter
            .report(&orphan(false), now + FAULT_REPORT_DELAY)
            .is_empty()
    );
    let well = status(Some("b"), Reason::Announced, false);
    assert!(reporter.report(&well, now + FAULT_REPORT_DELAY).is_empty());
    assert_eq!(reporter.due(), None);
}

#[test]
fn a_node_whose_kernel_lacks_a_scheduler_says_so_itself() {
    for elected in [true, false] {
        assert_eq!(
            warnings("198.51.100.7", Reason::NoScheduler, elected),
            ["NoScheduler"]
        );
    }
}

#[test]
fn a_kube_proxy_is_reported_once_each_time_that_it_comes_back() {
    let mut reporter = super::Reporter::new(true, Instant::now());
    let says = [None, Some("back"), Some("back"), None, Some("again")];
    let problem = |text| proxy_problem("", "KubeProxyRuns", text);
    let events = says
        .into_iter()
        .flat_map(|says| reporter.proxy_problems(says.map(problem).as_slice(), false));
    let events: Vec<_> = events.map(|e| (e.service, e.warning, e.note)).collect();
    assert_eq!(
        events,
        ["back", "again"].map(|note| (None, true, note.to_owned()))
    );
}

fn proxy_problem(of: &str, kind: &'static str, text: &str) -> ferrolb_api::problem::Problem {
    use ferrolb_api::problem::{Cause, Part, Problem, Subject};
    let (part, of) = (Part::Proxy, of.to_owned());
    Problem::new(Subject::Part { part, of }, Cause::reported(kind, text))
}

#[test]
fn only_the_elected_member_reports_an_unreachable_node_and_only_once() {
    let mut reporter = super::Reporter::new(true, Instant::now());
    let mut notes = |nodes: &[&str], text, is_elected| {
        let problems = nodes
            .iter()
            .map(|node| proxy_problem(node, "UnreachableNode", text));
        let events = reporter.proxy_problems(&Vec::from_iter(problems), is_elected);
        Vec::from_iter(events.into_iter().map(|event| event.note))
    };
    assert!(notes(&["node b"], "one", false).is_empty());
    assert_eq!(notes(&["node b"], "one", true), ["node b: one"]);
    assert_eq!(notes(&["node b", "node c"], "two", true), ["node c: two"]);
}

#[test]
fn every_node_reports_the_connections_that_it_loses_on_their_service_once() {
    use ferrolb_api::problem::{Cause, Problem, Subject};
    let mut reporter = super::Reporter::new(true, Instant::now());
    let key = ObjectKey::new("shop", "web");
    let subject = Subject::object_of(ferrolb_api::object::Kind::Service, key.clone());
    let events = ["5 of 5", "9 of 9"].map(|text| {
        let problem = Problem::new(subject.clone(), Cause::reported("LostConnections", text));
        reporter.proxy_problems(&[problem], false)
    });
    let events = events.concat().into_iter().map(|e| (e.service, e.note));
    assert_eq!(Vec::from_iter(events), [(Some(key), "5 of 5".to_owned())]);
}
