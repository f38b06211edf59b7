//! `ferrolb migrate finish` with a real API server and real Helm. No pod runs: the test reports ferrolb's pods as ready.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;

use crate::commands::{plugin, says};
use crate::controller::SOON;
use crate::install::try_apply;
use crate::needs;

/// As in MetalLB's chart, the CRD is a template, so `helm uninstall` would delete it.
const CHART: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: bgppeers.metallb.io}
spec:
  group: metallb.io
  scope: Namespaced
  names: {kind: BGPPeer, plural: bgppeers}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1beta1]
      clientConfig: {service: {namespace: metallb-system, name: webhook}}
  versions:
  - {name: v1beta2, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
{apiVersion: v1, kind: Service, metadata: {name: webhook}, spec: {ports: [{port: 443}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: config}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password}, type: kubernetes.io/basic-auth, stringData: {password: a}}
";

const OTHERS: &str = "---
{apiVersion: v1, kind: Node, metadata: {name: a, labels: {runs: ferrolb}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: kube-proxy, namespace: kube-system}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: ferrolb, namespace: metallb-system}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: kube-proxy, namespace: kube-system}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: ferrolb-roles, namespace: metallb-system}
data: {allocation: ferrolb, announcement: ferrolb, proxy: ferrolb}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: router, namespace: metallb-system}
spec: {myASN: 64500, peerASN: 64501, peerAddress: 192.0.2.1, passwordSecret: {name: password}}
";

/// A workload that gets a pod only if `app` is ferrolb.
fn workload(kind: &str, namespace: &str, app: &str, name: &str) -> String {
    format!(
        "---
apiVersion: apps/v1
kind: {kind}
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  selector:
    matchLabels: {{component: {name}}}
  template:
    metadata:
      labels: {{component: {name}, app.kubernetes.io/name: {app}}}
    spec:
      serviceAccountName: {app}
      nodeSelector: {{runs: {app}}}
      tolerations: [{{operator: Exists}}]
      containers: [{{name: main, image: {app}/{name}, args: [{name}], env: [{{name: FERROLB_COEXIST, value: 'true'}}]}}]
"
    )
}

fn helm(plane: &Plane, words: &str) -> Result<(), String> {
    let output = Command::new(program("helm"))
        .args(words.split(' '))
        .arg("--namespace=metallb-system")
        .env("KUBECONFIG", plane.kubeconfig(User::Admin))
        .current_dir(plane.folder())
        .output()
        .unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    output.status.success().then_some(()).ok_or(error)
}

/// Installs MetalLB with Helm, kube-proxy from a manifest, and ferrolb in MetalLB's namespace.
fn install(plane: &Plane) {
    let chart = plane.folder().join("chart");
    fs::create_dir_all(chart.join("templates")).unwrap();
    let metadata = "{apiVersion: v2, name: metallb, version: 0.1.0}";
    fs::write(chart.join("Chart.yaml"), metadata).unwrap();
    let speaker = workload("DaemonSet", "metallb-system", "metallb", "speaker");
    fs::write(chart.join("templates/all.yaml"), [CHART, &speaker].concat()).unwrap();
    helm(plane, "install lb ./chart --create-namespace").unwrap();
    let others = [
        OTHERS,
        &workload("DaemonSet", "kube-system", "kube-proxy", "kube-proxy"),
        &workload("DaemonSet", "metallb-system", "ferrolb", "node"),
        &workload("Deployment", "metallb-system", "ferrolb", "controller"),
    ];
    wait::expect("the objects apply", SOON, || {
        try_apply(plane, &others.concat())
    });
}

#[test]
fn finish_removes_a_release_and_a_manifest_and_its_backup_restores_them() {
    needs!("finish_removes_a_release_and_a_manifest_and_its_backup_restores_them");
    let plane = Plane::start();
    install(&plane);
    let kubectl = |words: &str| plane.kubectl(&Vec::from_iter(words.split(' ')));
    let finish = |flags: &str| format!("migrate finish --agents-service=metallb-system/a {flags}");
    let backup = plane.folder().join("backup.json");
    let remove = finish(&format!("--yes --backup={}", backup.display()));
    says(&plane, &remove, 1, &["is not ready"]);

    let pods = || kubectl("-n metallb-system get pods -o name");
    wait::until("ferrolb has pods", SOON, || pods().lines().count() == 2);
    let ready = r#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
    for pod in pods().lines() {
        kubectl(&format!(
            "-n metallb-system patch {pod} --subresource=status -p {ready}"
        ));
    }
    let objects = || kubectl("get -A -o name daemonsets,deployments,services,secrets,bgppeers");
    let conversion = || kubectl("get crd bgppeers.metallb.io -o jsonpath={..conversion.strategy}");
    let before = objects();
    says(
        &plane,
        &finish("--print"),
        0,
        &["kubectl delete ServiceAccount 'kube-proxy'"],
    );
    says(
        &plane,
        &remove.replace("--yes ", ""),
        1,
        &["nothing was changed"],
    );
    assert!(!backup.exists(), "a declined run left its backup");
    fs::write(&backup, "earlier").unwrap();
    says(&plane, &remove, 1, &["File exists"]);
    assert_eq!(fs::read_to_string(&backup).unwrap(), "earlier");
    assert_eq!(objects(), before);

    fs::remove_file(&backup).unwrap();
    let (code, text) = plugin(&plane, &remove);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(
        backup.metadata().unwrap().permissions().mode() & 0o777,
        0o600
    );
    let uninstall = helm(&plane, "uninstall lb").unwrap_err();
    assert!(uninstall.contains("not found"), "{uninstall}");
    assert_eq!(
        Vec::from_iter(objects().lines()),
        [
            "daemonset.apps/node",
            "deployment.apps/controller",
            "service/kubernetes",
            "secret/password",
            "bgppeer.metallb.io/router"
        ]
    );
    kubectl("-n metallb-system get configmap config");
    kubectl("-n kube-system get configmap kube-proxy");
    assert_eq!(conversion(), "None");
    says(&plane, &remove, 0, &["nothing to remove"]);

    kubectl("-n metallb-system delete bgppeer router");
    plane.apply(&backup);
    assert_eq!((objects(), conversion()), (before, "Webhook".to_owned()));
    helm(&plane, "status lb").unwrap();
}
