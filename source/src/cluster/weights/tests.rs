#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use serde_json::{Value, json};

use super::*;
use crate::decode;

fn upsert(value: &Value) -> Change {
    match discard_default_pod(decode::object(value, "default")) {
        Decoded::Good(object, _) => Change::Upsert(*object),
        other => panic!("{other:?}"),
    }
}

fn pod(name: &str, host: u8, weight: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "annotations": {"ferrolb.io/weight": weight}},
        "status": {"podIP": format!("10.244.0.{host}")},
    })
}

/// Two endpoints, with weight 5 of the slice.
fn slice() -> Change {
    upsert(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "web-x", "labels": {"kubernetes.io/service-name": "web"}, "annotations": {"ferrolb.io/weight": "5"}},
        "endpoints": [{"addresses": ["10.244.0.1"]}, {"addresses": ["10.244.0.2"]}],
    }))
}

/// The weights in the slices that come out.
fn after(weights: &mut Weights, changes: Vec<Change>) -> Vec<u16> {
    let slices = weights
        .apply(changes)
        .into_iter()
        .map(|change| match change {
            Change::Upsert(Object::EndpointSlice(slice)) => slice.endpoints.clone(),
            other => panic!("{other:?}"),
        });
    slices.flatten().map(|e| e.weight.unwrap().get()).collect()
}

#[test]
fn a_pod_gives_its_weight_to_its_endpoint_whichever_comes_first() {
    let weights = &mut Weights::default();
    let gone = |kind, name| Change::Remove(kind, ObjectKey::new("default", name));
    for (change, expected) in [
        (upsert(&pod("a", 1, "9")), &[][..]),
        (slice(), &[9, 5]),
        (upsert(&pod("b", 2, "3")), &[9, 3]),
        (upsert(&pod("a", 1, "7")), &[7, 3]),
        (upsert(&pod("a", 8, "7")), &[5, 3]),
        (upsert(&pod("a", 8, "6")), &[]),
        (gone(Kind::Pod, "b"), &[5, 5]),
    ] {
        assert_eq!(after(weights, vec![change.clone()]), expected, "{change:?}");
    }
    let deleted = gone(Kind::EndpointSlice, "web-x");
    assert_eq!(
        weights.apply(vec![upsert(&pod("b", 2, "3")), deleted.clone()]),
        [deleted]
    );
    assert!(weights.slices.index.is_empty());
}

#[test]
fn a_pod_of_another_namespace_and_a_previous_owner_of_the_address_do_not_count() {
    for (part, field, value) in [
        ("metadata", "namespace", "default-2"),
        ("metadata", "namespace", "a"),
        ("metadata", "deletionTimestamp", "2026-01-01T00:00:00Z"),
        ("status", "phase", "Failed"),
    ] {
        let mut other = pod("a", 1, "9");
        other[part][field] = value.into();
        let weights = &mut Weights::default();
        assert_eq!(
            after(weights, vec![upsert(&other), slice()]),
            [5, 5],
            "{value}"
        );
        assert_eq!(
            after(weights, vec![upsert(&pod("b", 1, "2"))]),
            [2, 5],
            "{value}"
        );
    }
}

#[test]
fn a_pod_without_a_weight_is_not_kept_and_a_wrong_weight_is_reported() {
    let sifted = |weight| discard_default_pod(decode::object(&pod("a", 1, weight), "default"));
    assert!(matches!(sifted(""), Decoded::Ignored(None)));
    assert!(matches!(sifted("heavy"), Decoded::Good(_, notes) if notes.len() == 1));
}

#[test]
fn a_pod_gives_its_grace_period_to_its_endpoint() {
    for (seconds, expected) in [(600, 600), (0, 1), (1_000_000, 65_535)] {
        let mut pod = pod("a", 1, "");
        pod["spec"] = json!({"terminationGracePeriodSeconds": seconds});
        let changes = Weights::default().apply(vec![upsert(&pod), slice()]);
        let [Change::Upsert(Object::EndpointSlice(slice))] = changes.as_slice() else {
            panic!("{changes:?}");
        };
        let graces = slice.endpoints.iter().map(|e| e.grace.map(u16::from));
        assert_eq!(Vec::from_iter(graces), [Some(expected), None]);
    }
}

#[test]
fn a_wrong_grace_period_is_reported_and_costs_the_pod_nothing_else() {
    let mut pod = pod("a", 1, "9");
    pod["spec"] = json!({"terminationGracePeriodSeconds": "30s"});
    let decoded = decode::object(&pod, "default");
    assert!(matches!(decoded, Decoded::Good(_, notes) if notes.len() == 1));
}
