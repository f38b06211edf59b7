//! ferrolb under MetalLB's own definitions, which a cluster still has after a migration.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::paths::lab_dir;
use ferrolb_tests::plane::Plane;
use ferrolb_tests::wait;
use serde_json::{Value, json};

use crate::commands::says;
use crate::controller::{apply, service};
use crate::needs;
use crate::story::{SOON, Story};

/// Users write the first six.
const KINDS: [&str; 9] = [
    "ipaddresspools",
    "l2advertisements",
    "bgppeers",
    "bgpadvertisements",
    "bfdprofiles",
    "communities",
    "servicebgpstatuses",
    "servicel2statuses",
    "configurationstates",
];
const HERE: &str = "/apis/metallb.io/v1beta1/namespaces/metallb-system";

/// Every field of both kinds, a field of a later MetalLB, and objects that have no effect.
const OBJECTS: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system, labels: {tier: gold}}
spec:
  addresses: [172.17.254.0/30]
  autoAssign: true
  avoidBuggyIPs: true
  later: kept
  serviceAllocation:
    priority: 5
    namespaces: [default]
    namespaceSelectors: [{matchLabels: {kubernetes.io/metadata.name: default}}]
    serviceSelectors: [{matchExpressions: [{key: private, operator: DoesNotExist}]}]
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec:
  ipAddressPools: [lan]
  ipAddressPoolSelectors: [{matchLabels: {tier: gold}}]
  interfaces: [eth0]
  nodeSelectors: [{matchLabels: {announces: 'yes'}}]
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: astray, namespace: default}
spec: {addresses: [172.17.253.0/30]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router, namespace: metallb-system}
spec: {myASN: 64500, peerASN: 64501, peerAddress: 172.17.0.1, vrf: red}
";

/// The paths of all fields below a schema.
fn fields(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        fields(field, &path, found);
        fields(&field["items"], &path, found);
        found.insert(path);
    }
}

/// The fields that users may write, by the definitions that the server has now.
fn specs(plane: &Plane) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for kind in &KINDS[..6] {
        let path =
            format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{kind}.metallb.io");
        let definition = plane.get(&path).unwrap();
        for version in definition["spec"]["versions"].as_array().unwrap() {
            let spec = &version["schema"]["openAPIV3Schema"]["properties"]["spec"];
            fields(spec, &format!("{kind}/{}", version["name"]), &mut found);
        }
    }
    found
}

/// Replaces the definitions with MetalLB's, whose pools get one more field in `spec` and in `status`.
fn define(plane: &Plane) {
    let ours = specs(plane);
    for kind in KINDS {
        plane.kubectl(&["delete", "crd", &format!("{kind}.metallb.io")]);
    }
    let folder = lab_dir().join("metallb/crds").display().to_string();
    plane.kubectl(&["create", "-f", &folder]);
    let theirs = specs(plane);
    assert!(theirs.len() > 30, "{theirs:?}");
    assert_eq!(theirs.difference(&ours).collect::<Vec<_>>(), [""; 0]);
    let later = ["spec", "status"].map(|part| {
        let path =
            format!("/spec/versions/0/schema/openAPIV3Schema/properties/{part}/properties/later");
        json!({"op": "add", "path": path, "value": {"type": "string"}})
    });
    let (pools, patch) = ("crd/ipaddresspools.metallb.io", json!(later).to_string());
    plane.kubectl(&["patch", pools, "--type=json", "-p", &patch]);
    plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
}

/// Waits until an object or a list contains a text.
#[track_caller]
fn has(plane: &Plane, path: &str, text: &str) {
    wait::expect(text, SOON, || {
        let object = plane.get(path)?.to_string();
        object.contains(text).then_some(()).ok_or(object)
    });
}

#[test]
fn objects_under_metallbs_definitions_are_followed_and_keep_the_fields_that_ferrolb_does_not_know()
{
    needs!(
        "objects_under_metallbs_definitions_are_followed_and_keep_the_fields_that_ferrolb_does_not_know"
    );
    let plane = Arc::new(Plane::start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "none");
    define(&plane);
    wait::expect("the objects apply", SOON, || {
        crate::install::try_apply(&plane, OBJECTS)
    });
    plane.kubectl(&["label", "node", "node-2", "announces=yes"]);
    cluster.start_controller();
    cluster.start_nodes();
    let pool = format!("{HERE}/ipaddresspools/lan");
    has(&plane, &pool, r#""availableIPv4":3"#);
    let patch = [
        "--subresource=status",
        "--type=merge",
        "-p",
        r#"{"status":{"later":"kept"}}"#,
    ];
    plane.kubectl(
        &[
            &["-n", "metallb-system", "patch", "ipaddresspool", "lan"][..],
            &patch,
        ]
        .concat(),
    );

    apply(&plane, "web.yaml", &service("web"));
    let story = Story {
        cluster,
        plane: Arc::clone(&plane),
    };
    let address = Ipv4Addr::new(172, 17, 254, 1);
    story.is_given("default", "web", address);
    assert_eq!(story.is_answered(address), "node-2");
    has(
        &plane,
        &format!("{HERE}/servicel2statuses"),
        r#""node":"node-2""#,
    );
    has(&plane, &pool, r#""assignedIPv4":1"#);
    let written = plane.get(&pool).unwrap();
    assert_eq!(
        [&written["spec"]["later"], &written["status"]["later"]],
        ["kept"; 2]
    );
    has(
        &plane,
        &format!("{HERE}/configurationstates/controller"),
        r#""result":"#,
    );

    let astray = "only namespace metallb-system is watched";
    has(
        &plane,
        "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=astray",
        astray,
    );
    let unused = [
        "BGPPeer metallb-system/router",
        "is not supported: peer in the default VRF",
        "IPAddressPool default/astray",
        astray,
    ];
    says(&plane, "status -o json", 0, &unused);
    let log = std::fs::read_to_string(story.cluster.folder().join("controller.log")).unwrap();
    assert!(unused.iter().all(|text| log.contains(text)), "{log}");
}
