//! Mistakes that must neither go unreported nor cost more than their own field.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use crate::files::document;

/// Checks that a problem has these words. Returns how many objects are used, and how many keep their previous state.
fn reported(text: &str, words: &str) -> (usize, usize) {
    let read = document::read("a.yaml", "default", text);
    let said: Vec<String> = read.problems.iter().map(ToString::to_string).collect();
    assert!(said.concat().contains(words), "{text}: {said:?}");
    (read.objects.len(), read.broken.len())
}

fn object(version: &str, kind: &str, rest: &str) -> String {
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a}}, {rest}}}")
}

#[test]
fn an_object_in_a_group_that_cannot_have_it_keeps_its_previous_state() {
    for (version, kind) in [
        ("metallb.io/v1beta1", "Service"),
        ("k8s.io/v1", "Service"),
        ("core/v1", "service"),
        ("apps/v1", "Servce"),
        ("metallb.universe.tf/v1beta1", "IpAddressPool"),
    ] {
        assert_eq!(reported(&object(version, kind, ""), "apiVersion"), (0, 1));
    }
    for (version, kind) in [("serving.knative.dev/v1", "Service"), ("batch/v1", "Job")] {
        let read = document::read("a.yaml", "default", &object(version, kind, ""));
        assert_eq!(read, document::Read::default());
    }
}

#[test]
fn a_configuration_in_the_wrong_configmap_is_found_in_any_notation() {
    for text in [
        r#"{"peers": [], "address-pools": []}"#,
        r#""address-pools" : []"#,
        r#"kind: "KubeProxyConfiguration""#,
        r#"{"mode":"ipvs","kind":"KubeProxyConfiguration"}"#,
    ] {
        let data = format!("data: {{config: '{text}'}}");
        reported(&object("v1", "ConfigMap", &data), "but is not read");
    }
}

#[test]
fn many_unknown_fields_hide_no_misspelt_limit_and_are_counted() {
    let many: String = (0..12).map(|n| format!("a{n}: 1, ")).collect();
    let spec = format!("spec: {{addresses: [192.0.2.0/28], {many}autoassign: false}}");
    let pool = object("metallb.io/v1beta1", "IPAddressPool", &spec);
    assert_eq!(reported(&pool, "did you mean autoAssign?"), (0, 1));
    reported(&pool, "2 more such fields");
}

#[test]
fn a_wrong_preference_priority_or_status_costs_an_object_nothing_else() {
    let metallb = "metallb.io/v1beta1";
    for (version, kind, rest, field) in [
        (
            metallb,
            "L2Advertisement",
            "spec: {preferredNodeSelectors: [{weight: 0, preference: {}}]}",
            "weight",
        ),
        (
            metallb,
            "IPAddressPool",
            "spec: {addresses: [192.0.2.0/28], serviceAllocation: {priority: -1}}",
            "priority",
        ),
        (
            "v1",
            "Service",
            "spec: {ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: pending}]}}",
            "ingress[0].ip",
        ),
    ] {
        assert_eq!(reported(&object(version, kind, rest), field), (1, 0));
    }
}
