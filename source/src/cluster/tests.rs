#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::list::MAX_PROBLEMS;
use ferrolb_api::refusal::Refusal;
use kube::core::ApiResource;
use serde_json::{Value, json};

use super::merge::{Merge, WatchEvent};
use super::object::JsonObject;
use super::testing::Server;
use super::{ClusterSource, Settings};
use crate::{Source, decode};

fn failed(said: &str) -> WatchEvent {
    WatchEvent::Failed(Refusal::Rejected { said: said.into() })
}

fn away(why: &str) -> WatchEvent {
    WatchEvent::Failed(Refusal::Unanswered { why: why.into() })
}

fn forbidden() -> WatchEvent {
    WatchEvent::Failed(Refusal::Forbidden {
        right: "list services".into(),
        said: String::new(),
    })
}

const SERVICES: usize = 0;
const NODES: usize = 1;

fn merge() -> Merge {
    Merge::new([Kind::Service, Kind::Node])
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

fn service(name: &str, port: i64) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
        "spec": {"clusterIP": "10.96.0.9", "ports": [{"port": port}]},
    })
}

fn listed(name: &str, port: i64) -> WatchEvent {
    WatchEvent::Listed(
        key(name),
        Box::new(decode::object(&service(name, port), "default")),
    )
}

fn applied(name: &str, port: i64) -> WatchEvent {
    WatchEvent::Applied(
        key(name),
        Box::new(decode::object(&service(name, port), "default")),
    )
}

/// A list of Services, all with port 80.
fn list(merge: &mut Merge, names: &[&str]) {
    merge.apply_event(SERVICES, WatchEvent::ListBegins);
    for name in names {
        merge.apply_event(SERVICES, listed(name, 80));
    }
    merge.apply_event(SERVICES, WatchEvent::ListEnds);
}

fn names(batch: &Batch) -> Vec<String> {
    let name = |change: &Change| match change {
        Change::Upsert(object) => format!("+{}", object.key().name()),
        Change::Remove(_, key) => format!("-{}", key.name()),
    };
    batch.changes.iter().map(name).collect()
}

/// Both watches have delivered their lists; Services `a` and `b` exist.
fn begun() -> Merge {
    let mut merge = merge();
    list(&mut merge, &["a", "b"]);
    merge.apply_event(NODES, WatchEvent::ListEnds);
    assert_eq!(names(&merge.take().unwrap()), ["+a", "+b"]);
    merge
}

#[test]
fn nothing_is_delivered_before_every_watch_has_its_first_list() {
    let mut merge = merge();
    list(&mut merge, &["a"]);
    merge.apply_event(SERVICES, applied("b", 80));
    assert_eq!(merge.take(), None);
    assert_eq!(
        merge.waits_for(),
        ["Node: the API server has not sent the complete list yet"]
    );
    merge.apply_event(NODES, failed("refused"));
    assert_eq!(merge.take(), None);
    assert_eq!(merge.waits_for(), ["Node: refused"]);
    merge.apply_event(NODES, WatchEvent::ListBegins);
    merge.apply_event(NODES, WatchEvent::ListEnds);
    assert_eq!(names(&merge.take().unwrap()), ["+a", "+b"]);
    assert_eq!(merge.take(), None);
}

#[test]
fn a_missing_right_is_reported_from_what_passes_by_itself_until_it_is_given() {
    let mut merge = merge();
    merge.apply_event(SERVICES, forbidden());
    merge.apply_event(NODES, failed("overloaded"));
    assert_eq!(
        merge.refusals(),
        [
            "Service: not allowed to list services: grant this user that permission (see deploy/kustomize/base/rbac.yaml)"
        ]
    );
    assert!(!merge.is_refused());
    merge.apply_event(NODES, forbidden());
    assert!(merge.is_refused());
    merge.apply_event(NODES, failed("overloaded"));
    list(&mut merge, &[]);
    assert_eq!(merge.refusals(), Vec::<String>::new());
}

#[test]
fn the_first_batch_is_given_even_if_there_is_nothing() {
    let mut merge = merge();
    list(&mut merge, &[]);
    list(&mut merge, &[]);
    merge.apply_event(NODES, WatchEvent::ListEnds);
    assert_eq!(merge.take(), Some(Batch::default()));
    assert_eq!(merge.take(), None);
}

#[test]
fn a_new_list_counts_when_it_is_complete_and_only_its_difference() {
    let mut merge = begun();
    merge.apply_event(SERVICES, WatchEvent::ListBegins);
    merge.apply_event(SERVICES, listed("b", 80));
    merge.apply_event(SERVICES, listed("c", 80));
    assert_eq!(merge.take(), None);
    merge.apply_event(SERVICES, WatchEvent::ListEnds);
    assert_eq!(names(&merge.take().unwrap()), ["+c", "-a"]);
}

#[test]
fn a_list_that_breaks_off_removes_nothing() {
    let mut merge = begun();
    merge.apply_event(SERVICES, WatchEvent::ListBegins);
    merge.apply_event(SERVICES, failed("refused"));
    let batch = merge.take().unwrap();
    assert!(batch.changes.is_empty());
    assert_eq!(
        batch.problems.unwrap()[0].to_string(),
        "Service: refused; the current state is kept until this is resolved"
    );
    list(&mut merge, &["a", "b"]);
    let batch = merge.take().unwrap();
    assert_eq!((batch.changes, batch.problems), (vec![], Some(vec![])));
}

#[test]
fn a_kind_that_vanishes_from_the_server_removes_nothing() {
    let mut merge = begun();
    merge.apply_event(SERVICES, WatchEvent::ListBegins);
    merge.apply_event(SERVICES, WatchEvent::Unknown(Refusal::NotKubernetes));
    assert!(merge.take().unwrap().changes.is_empty());
}

#[test]
fn a_plain_not_found_means_missing_definitions_for_metallbs_kinds_and_a_wrong_server_for_others() {
    use super::watch::{refusal, resources};
    let page = kube::core::Status::failure("404 page not found", "Failed to parse error data");
    let error = kube::Error::Api(page.with_code(404).into());
    let error = kube::runtime::watcher::Error::InitialListFailed(error);
    for resource in resources(&Settings::default()) {
        let expected = match resource.kind() {
            Kind::IpAddressPool | Kind::L2Advertisement => "apply the CRDs",
            kind if kind.is_bgp() => "apply the CRDs",
            _ => "not a Kubernetes API server",
        };
        let said = refusal(&error, &resource).to_string();
        assert!(said.contains(expected), "{}: {said}", resource.kind());
    }
}

#[test]
fn a_kind_that_the_server_does_not_know_is_no_barrier() {
    let mut merge = merge();
    list(&mut merge, &["a"]);
    merge.apply_event(NODES, WatchEvent::Unknown(Refusal::NotKubernetes));
    let batch = merge.take().unwrap();
    assert_eq!(names(&batch), ["+a"]);
    assert_eq!(batch.problems.unwrap().len(), 1);
}

#[test]
fn a_fault_ends_when_the_watch_works_again() {
    let mut merge = begun();
    merge.apply_event(SERVICES, failed("refused"));
    merge.apply_event(SERVICES, failed("refused"));
    assert_eq!(merge.take().unwrap().problems.unwrap().len(), 1);
    assert_eq!(merge.take(), None);
    merge.apply_event(SERVICES, WatchEvent::Recovered);
    assert_eq!(merge.take().unwrap().problems, Some(vec![]));
}

#[test]
fn a_server_that_is_away_is_reported_once_whatever_the_attempts_end_with() {
    let told = |merge: &mut Merge| {
        let problems = merge.take()?.problems?;
        Some(problems.iter().map(ToString::to_string).collect::<Vec<_>>())
    };
    let mut merge = begun();
    merge.apply_event(SERVICES, away("reset by peer"));
    assert_eq!(
        told(&mut merge).unwrap(),
        [
            "Service: the API server does not answer (reset by peer); the current state is kept until this is resolved"
        ]
    );
    for attempt in ["refused", "reset by peer", "timed out"] {
        merge.apply_event(SERVICES, away(attempt));
        assert_eq!(told(&mut merge), None, "{attempt}");
    }
    merge.apply_event(SERVICES, failed("not allowed"));
    assert_eq!(
        told(&mut merge).unwrap(),
        ["Service: not allowed; the current state is kept until this is resolved"]
    );
}

#[test]
fn an_unchanged_object_is_not_delivered_and_of_several_changes_the_last_one_counts() {
    let mut merge = begun();
    merge.apply_event(SERVICES, applied("a", 80));
    assert_eq!(merge.take(), None);
    merge.apply_event(SERVICES, applied("a", 81));
    merge.apply_event(SERVICES, WatchEvent::Deleted(key("a")));
    merge.apply_event(SERVICES, applied("a", 82));
    merge.apply_event(SERVICES, WatchEvent::Deleted(key("b")));
    let batch = merge.take().unwrap();
    assert_eq!(names(&batch), ["+a", "-b"]);
    let Change::Upsert(Object::Service(a)) = &batch.changes[0] else {
        panic!("{batch:?}");
    };
    assert_eq!(a.ports[0].port, 82);
}

#[test]
fn a_broken_object_keeps_its_last_good_state_and_leaves_a_problem() {
    let mut merge = begun();
    merge.apply_event(SERVICES, applied("a", 99_999));
    let batch = merge.take().unwrap();
    assert!(batch.changes.is_empty());
    let problem = &batch.problems.unwrap()[0];
    assert!(problem.is_about(Kind::Service, &key("a")));
    assert_eq!(problem.field, "spec.ports[0].port");
    merge.apply_event(SERVICES, applied("a", 99_998));
    assert!(
        merge.take().unwrap().problems.unwrap()[0]
            .message()
            .contains("99998")
    );
    merge.apply_event(SERVICES, applied("a", 80));
    assert_eq!(merge.take().unwrap().problems, Some(vec![]));
}

#[test]
fn a_misspelt_annotation_in_a_cluster_is_reported_with_the_name_that_is_meant() {
    let mut merge = begun();
    let mut value = service("a", 80);
    value["spec"]["type"] = json!("LoadBalancer");
    value["metadata"]["annotations"] = json!({"metallb.io/adress-pool": "lan"});
    let decoded = Box::new(decode::object(&value, "default"));
    merge.apply_event(SERVICES, WatchEvent::Applied(key("a"), decoded));
    let problems = merge.take().unwrap().problems.unwrap();
    assert_eq!(problems.len(), 1, "{problems:?}");
    let said = problems[0].to_string();
    assert!(
        said.contains("metallb.io/adress-pool") && said.contains("metallb.io/address-pool"),
        "{said}"
    );
}

#[test]
fn any_number_of_broken_services_makes_a_short_list_that_hides_no_other_kind() {
    let mut merge = begun();
    for n in 0..2 * MAX_PROBLEMS {
        merge.apply_event(SERVICES, applied(&format!("web-{n}"), 99_999));
    }
    merge.apply_event(NODES, failed("refused"));
    let problems = merge.take().unwrap().problems.unwrap();
    assert_eq!(problems.len(), MAX_PROBLEMS + 1);
    assert!(
        problems
            .iter()
            .any(|p| p.subject.kind() == Some(Kind::Node))
    );
}

#[test]
fn what_the_api_server_sends_is_read_without_its_bookkeeping() {
    let object: JsonObject = serde_json::from_value(json!({
        "metadata": {
            "name": "a", "namespace": "default", "resourceVersion": "7", "uid": "u",
            "labels": {"l": "1"}, "annotations": {"n": "2"}, "creationTimestamp": "2026-11-26T01:02:03Z",
            "managedFields": [{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}],
        },
        "spec": {"ports": [{"port": 80}]},
    }))
    .unwrap();
    let resource = ApiResource {
        group: String::new(),
        version: "v1".into(),
        api_version: "v1".into(),
        kind: "Service".into(),
        plural: "services".into(),
    };
    let tree = object.tree(&resource);
    assert_eq!(tree.pointer("/metadata/managedFields"), None);
    assert_eq!(tree.pointer("/metadata/labels/l"), Some(&json!("1")));
    assert_eq!(tree.pointer("/kind"), Some(&json!("Service")));
    let decode::Decoded::Good(object, _) = decode::object(&tree, "x") else {
        panic!("{tree}");
    };
    let Object::Service(service) = *object else {
        panic!("{tree}");
    };
    assert_eq!(service.created, Some(1_795_654_923));
}

#[test]
fn pods_that_the_server_refuses_are_reported_and_keep_no_service_waiting() {
    for refusal in [forbidden(), failed("wrong selector")] {
        let mut merge = Merge::new([Kind::Service, Kind::Pod]);
        list(&mut merge, &["a"]);
        assert_eq!(merge.take(), None);
        merge.apply_event(1, refusal);
        let batch = merge.take().unwrap();
        assert_eq!(names(&batch), ["+a"]);
        assert_eq!(batch.problems.unwrap().len(), 1);
    }
}

/// How long the first batch takes, if it comes within ten minutes.
async fn start(source: &mut ClusterSource) -> Option<Duration> {
    let began = tokio::time::Instant::now();
    let first = tokio::time::timeout(Duration::from_secs(600), source.next()).await;
    first.ok().map(|_| began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn not_found_for_a_kind_that_every_cluster_has_is_no_empty_list() {
    for resource in [
        "services",
        "endpointslices",
        "nodes",
        "namespaces",
        "configmaps",
    ] {
        let server = Server::default();
        server.refuse(resource, Some(404));
        let mut source = ClusterSource::new(&server.client(), &Settings::default());
        assert_eq!(start(&mut source).await, None, "{resource}");
        let said = source.waits_for().concat();
        assert!(said.contains(&format!("not know {resource}")), "{said}");
        assert!(said.contains("check the API server address"), "{said}");
        server.refuse(resource, None);
        assert!(start(&mut source).await.is_some(), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_missing_definitions_delay_a_start_and_a_cluster_before_1_33_does_not() {
    for (resource, seconds) in [("servicecidrs", 0..1), ("ipaddresspools", 5..20)] {
        let server = Server::default();
        server.refuse(resource, Some(404));
        let mut source = ClusterSource::new(&server.client(), &Settings::default());
        let took = start(&mut source).await.unwrap();
        assert!(seconds.contains(&took.as_secs()), "{resource}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_before_1_33_is_asked_for_service_ranges_once_a_minute_until_it_has_them() {
    let server = Server::default();
    server.refuse("servicecidrs", Some(404));
    let mut source = ClusterSource::new(&server.client(), &Settings::default());
    start(&mut source).await.unwrap();
    tokio::time::sleep(Duration::from_secs(590)).await;
    assert!(server.requests("servicecidrs") <= 10);
    server.refuse("servicecidrs", None);
    let range = json!({"metadata": {"name": "a"}, "spec": {"cidrs": ["10.96.0.0/12"]}});
    server.put("servicecidrs", range);
    let arrives = async { while names(&source.next().await.unwrap()) != ["+a"] {} };
    let within = Duration::from_secs(80);
    tokio::time::timeout(within, arrives).await.unwrap();
}

#[test]
fn requests_use_the_plural_names_of_the_crds() {
    use ferrolb_api::crd::definition;
    for crd in definition::all().into_iter().chain(definition::bgp::all()) {
        let names = &crd["spec"]["names"];
        let resource =
            super::watch::api_resource(super::watch::METALLB, names["kind"].as_str().unwrap());
        assert_eq!(names["plural"], resource.plural);
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_starts_without_a_refused_kind_of_metallb_and_a_controller_waits() {
    for (resource, code, seconds) in [
        ("ipaddresspools", 403, 0..3),
        ("l2advertisements", 403, 0..3),
        ("configmaps", 403, 0..3),
        ("bgppeers", 500, 3..30),
    ] {
        let (server, settings) = (Server::default(), Settings::default());
        server.refuse(resource, Some(code));
        let mut agent = ClusterSource::of_agent(&server.client(), &settings, None);
        let took = start(&mut agent).await.unwrap();
        assert!(seconds.contains(&took.as_secs()), "{resource}: {took:?}");
        let mut controller = ClusterSource::new(&server.client(), &settings);
        assert_eq!(start(&mut controller).await, None, "{resource}");
    }
}

#[test]
fn an_agent_waits_for_pools_that_were_forbidden_only_while_the_api_server_started() {
    let mut merge = Merge::new([Kind::Service, Kind::IpAddressPool]);
    merge.apply_event(1, forbidden());
    list(&mut merge, &["a"]);
    assert_eq!(merge.take(), None);
    merge.apply_event(1, forbidden());
    assert_eq!(merge.take().unwrap().problems.unwrap().len(), 1);
}
