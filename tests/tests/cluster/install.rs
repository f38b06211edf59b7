//! The parts of the installation that no other test applies, and leaving it.

use std::time::Duration;

use ferrolb_tests::paths::workspace;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;

use crate::{needs, shared};

const SOON: Duration = Duration::from_secs(30);

/// The lines that an overlay adds to the base, in which nothing else may differ.
fn added(plane: &Plane, overlay: &str) -> String {
    let built = |folder: &str| {
        let path = workspace().join("deploy/kustomize").join(folder);
        plane.kubectl(&["kustomize", &path.display().to_string()])
    };
    let (base, overlay) = (built("base"), built(overlay));
    let mut base = base.lines();
    let more: Vec<&str> = overlay
        .lines()
        .filter(|line| {
            let mut rest = base.clone();
            let same = rest.next() == Some(*line);
            if same {
                base = rest;
            }
            !same
        })
        .map(str::trim)
        .collect();
    assert_eq!(base.next(), None, "{more:?}");
    more.join(" ")
}

#[test]
fn each_overlay_adds_what_it_is_for_and_changes_nothing_else() {
    needs!("each_overlay_adds_what_it_is_for_and_changes_nothing_else");
    let (plane, _running) = shared();
    let mount = "mountPath: /var/lib/kube-proxy name: kube-proxy readOnly: true";
    let volume = "configMap: name: kube-proxy name: kube-proxy";
    assert_eq!(
        added(&plane, "kube-proxy-config"),
        format!(
            "- --kubeconfig=/var/lib/kube-proxy/kubeconfig.conf - {mount} - {volume} \
             - --config=/var/lib/kube-proxy/config.conf - {mount} - {volume}"
        )
    );
    for overlay in ["announcer", "k3s"] {
        let beside = "- --proxy=none - --metrics-bind-address=[::]:7472";
        assert_eq!(added(&plane, overlay), beside);
    }
    assert_eq!(added(&plane, "full"), "");
}

#[test]
fn the_api_server_takes_the_routes_of_the_examples() {
    needs!("the_api_server_takes_the_routes_of_the_examples");
    let (plane, _running) = shared();
    let routes = workspace().join("deploy/routes").display().to_string();
    let taken = plane.kubectl(&[
        "apply",
        "--dry-run=server",
        "--validate=strict",
        "-f",
        &routes,
    ]);
    assert_eq!(taken.lines().count(), 3, "{taken}");
}

const POOL: &str = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: lan, namespace: metallb-system}\nspec: {addresses: [192.0.2.0/28]}\n";

/// Applies a text until it is accepted: a definition is served only some time after it was created.
fn apply(plane: &Plane, text: &str) {
    wait::expect("it applies", SOON, || try_apply(plane, text));
}

pub(super) fn try_apply(plane: &Plane, text: &str) -> Result<(), String> {
    let path = plane.folder().join("applied.yaml");
    std::fs::write(&path, text).unwrap();
    let output = plane.kubectl_as(User::Admin, &["apply", "-f", &path.display().to_string()]);
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
fn deleting_the_workloads_leaves_the_users_pools_and_installing_again_finds_them() {
    needs!("deleting_the_workloads_leaves_the_users_pools_and_installing_again_finds_them");
    let plane = Plane::start();
    plane.install();
    apply(&plane, POOL);
    let pool = "/apis/metallb.io/v1beta1/namespaces/metallb-system/ipaddresspools/lan";
    let uid = plane.get(pool).unwrap()["metadata"]["uid"].clone();
    plane.kustomization("delete", "base");
    let gone = plane.get("/apis/apps/v1/namespaces/ferrolb-system/daemonsets/ferrolb-node");
    assert!(gone.is_err_and(|e| e.starts_with("404")));
    assert_eq!(plane.get(pool).unwrap()["metadata"]["uid"], uid);
    plane.kustomization("apply", "base");
    assert_eq!(plane.get(pool).unwrap()["metadata"]["uid"], uid);
}

#[test]
fn a_bad_range_and_a_field_that_a_kind_does_not_have_are_refused_by_the_api_server() {
    needs!("a_bad_range_and_a_field_that_a_kind_does_not_have_are_refused_by_the_api_server");
    let plane = Plane::start();
    plane.kustomization("apply", "crds");
    apply(&plane, POOL);
    let advertisement = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: lan, namespace: metallb-system}\nspec: {nodeSelectors: [{matchLabels: {a: b}}]}\n";
    apply(&plane, advertisement);
    let range = try_apply(&plane, &POOL.replace("192.0.2.0/28", "192.0.2.10 to 19")).unwrap_err();
    assert!(range.contains("spec.addresses[0]"), "{range}");
    assert!(range.contains("write a prefix such as"), "{range}");
    let ranging = |range: &str| {
        let (before, _) = POOL.split_once("{addresses").unwrap();
        try_apply(&plane, &format!("{before}{{addresses: ['{range}']}}\n"))
    };
    for good in [
        "192.0.2.9-192.0.2.10",
        "192.0.2.255 - 192.0.3.0",
        "192.0.2.1/32",
        "fd00::9-fd00::10",
        "fd00::300/120",
    ] {
        ranging(good).unwrap();
    }
    for (bad, said) in [
        ("192.0.2.10-192.0.2.9", "runs backwards"),
        ("192.0.3.0-192.0.2.255", "runs backwards"),
        ("192.0.2.1-fd00::1", "mixes IPv4 and IPv6"),
        ("fd00::1-192.0.2.1", "mixes IPv4 and IPv6"),
        ("192.0.2.1-192.0.2.256", "at most 255"),
        ("192.0.2.0/33", "at most 32"),
    ] {
        let refused = ranging(bad).unwrap_err();
        assert!(refused.contains(said), "{bad}: {refused}");
    }
    let selecting = |expression: &str| {
        let selector = format!("matchExpressions: [{{key: a, {expression}}}]");
        try_apply(
            &plane,
            &advertisement.replace("matchLabels: {a: b}", &selector),
        )
    };
    selecting("operator: In, values: [b]").unwrap();
    selecting("operator: Exists").unwrap();
    for (expression, said) in [
        ("operator: in, values: [b]", "supported values"),
        ("operator: NotIn", "need values"),
        ("operator: Exists, values: [b]", "take none"),
    ] {
        let refused = selecting(expression).unwrap_err();
        assert!(refused.contains(said), "{expression}: {refused}");
    }
    for (text, field) in [
        (
            POOL.replace("{addresses", "{autoassign: false, addresses"),
            "spec.autoassign",
        ),
        (
            POOL.replace(
                "{addresses",
                "{serviceAllocation: {namespace: [a]}, addresses",
            ),
            "spec.serviceAllocation.namespace",
        ),
        (
            advertisement.replace("nodeSelectors", "nodeSelector"),
            "spec.nodeSelector",
        ),
        (
            advertisement.replace("matchLabels", "matchLabel"),
            "spec.nodeSelectors[0].matchLabel",
        ),
    ] {
        let refused = try_apply(&plane, &text).unwrap_err();
        assert!(refused.contains("unknown field"), "{refused}");
        assert!(refused.contains(field), "{refused}");
    }
}
