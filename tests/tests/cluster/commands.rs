//! The commands with which an administrator looks at a cluster before and after the installation.

use std::process::Command;

use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::plane::programs::program;
use ferrolb_tests::plane::{Plane, User};
use ferrolb_tests::wait;

use crate::controller::{Controller, SOON, apply, installed};
use crate::needs;

/// Runs `kubectl ferrolb` with these words. Returns its exit code and what it prints.
pub(super) fn plugin(plane: &Plane, words: &str) -> (Option<i32>, String) {
    let link = plane.folder().join("kubectl-ferrolb");
    if !link.exists() {
        std::os::unix::fs::symlink(ferrolb(), link).unwrap();
    }
    let output = Command::new(program("kubectl"))
        .arg("ferrolb")
        .args(words.split(' '))
        .env("PATH", plane.folder())
        .env("KUBECONFIG", plane.kubeconfig(User::Admin))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

/// Waits until it ends with this code and says all of these.
#[track_caller]
pub(super) fn says(plane: &Plane, words: &str, code: i32, texts: &[&str]) {
    wait::expect(&format!("{words}: {texts:?}"), SOON, || {
        let (ended, text) = plugin(plane, words);
        let is_said = ended == Some(code) && texts.iter().all(|said| text.contains(said));
        is_said.then_some(()).ok_or(format!("{ended:?}\n{text}"))
    });
}

#[test]
fn as_a_plugin_of_kubectl_it_asks_the_cluster_for_its_versions() {
    needs!("as_a_plugin_of_kubectl_it_asks_the_cluster_for_its_versions");
    let plane = installed();
    let _controller = Controller::start(&plane, "controller");
    let controller = format!("Controller: {}", env!("CARGO_PKG_VERSION"));
    says(&plane, "version", 0, &["Client: ", &controller]);
}

/// MetalLB and kube-proxy, as far as the API shows them.
pub(super) fn predecessors() -> String {
    let workload = |kind: &str, namespace: &str, name: &str, image: &str| {
        format!(
            "apiVersion: apps/v1\nkind: {kind}\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec:\n  selector: {{matchLabels: {{app: {name}}}}}\n  \
             template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{tolerations: [{{operator: Exists}}], containers: [{{name: a, image: {image}}}]}}}}\n"
        )
    };
    let rest = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-proxy, namespace: kube-system}
data: {config.conf: '{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: ipvs, ipvs: {schedular: lc}}'}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kubeadm-config, namespace: kube-system}
data:
  ClusterConfiguration: |
    apiVersion: kubeadm.k8s.io/v1beta4
    kind: ClusterConfiguration
    proxy: {}
    scheduler: {}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: metallb-webhook-configuration}
webhooks:
- name: pools.metallb.io
  clientConfig: {service: {name: webhook, namespace: metallb-system}}
  rules: [{operations: [CREATE], apiGroups: [metallb.io], apiVersions: [v1beta1], resources: [ipaddresspools]}]
  sideEffects: None
  admissionReviewVersions: [v1]
";
    [
        "{apiVersion: v1, kind: Namespace, metadata: {name: metallb-system}}\n".to_owned(),
        "{apiVersion: v1, kind: Node, metadata: {name: node-1, labels: {kubernetes.io/os: linux}}}\n".to_owned(),
        workload(
            "Deployment",
            "metallb-system",
            "controller",
            "metallb/controller",
        ),
        workload("DaemonSet", "metallb-system", "speaker", "metallb/speaker"),
        workload("DaemonSet", "kube-system", "kube-proxy", "kube-proxy"),
        rest.to_owned(),
    ]
    .join("---\n")
}

/// A BFD profile with a mistake, and RKE2 on a node that is excluded from load balancers.
const LOSSES: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data: {config: '{address-pools: [{name: routed, protocol: bgp, addresses: [192.0.2.0/28]}], bfd-profiles: [{name: a, minimum-ttl: 0}]}'}
---
apiVersion: v1
kind: Node
metadata: {name: server, labels: {node.kubernetes.io/exclude-from-external-load-balancers: ''}}
status: {nodeInfo: {kubeletVersion: v1.34.3+rke2r1}}
---
apiVersion: v1
kind: Node
metadata: {name: node-1, labels: {kubernetes.io/os: windows}}
---
apiVersion: v1
kind: Pod
metadata: {name: kube-proxy-server, namespace: kube-system, annotations: {kubernetes.io/config.mirror: a}}
spec:
  nodeName: server
  containers: [{name: a, image: rancher/hardened-kubernetes, command: [kube-proxy], args: [--cluster-cidr=10.42.0.0/16]}]
";

#[test]
fn the_commands_that_migrate_check_prints_make_a_cluster_ready_for_ferrolb() {
    needs!("the_commands_that_migrate_check_prints_make_a_cluster_ready_for_ferrolb");
    let plane = Plane::start();
    says(&plane, "check --pre", 0, &["warn   the cluster is missing"]);
    apply(&plane, "before.yaml", &predecessors());
    let waits = [
        "manages Services, so ferrolb leaves their IPs unchanged",
        "warn   DaemonSet kube-system/kube-proxy runs",
    ];
    says(&plane, "check --pre", 0, &waits);
    says(
        &plane,
        "check --pre --pool-namespace other",
        3,
        &["two load balancers would serve"],
    );
    says(
        &plane,
        "check --pre --proxy none --lb-class lan",
        3,
        &["set ipvs.strictARP"],
    );
    let found = [
        "open connections continue",
        "schedular",
        "daemonset speaker",
        "warn   `kubeadm upgrade` would start kube-proxy again",
        "deployment controller",
    ];
    says(&plane, "migrate check", 0, &found);
    let (_, text) = plugin(&plane, "migrate check");
    for line in text.lines() {
        let Some(at) = line.find("kubectl ") else {
            continue;
        };
        let ran = Command::new("/bin/sh")
            .args(["-c", &line[at..]])
            .env(
                "PATH",
                format!(
                    "{}:/usr/bin:/bin",
                    program("kubectl").parent().unwrap().display()
                ),
            )
            .env("KUBECONFIG", plane.kubeconfig(User::Admin))
            .output()
            .unwrap();
        assert!(ran.status.success(), "{line}: {ran:?}");
    }
    // No kubelet runs here that would end them.
    plane.kubectl(&["delete", "pods", "--all", "-A", "--force"]);
    says(
        &plane,
        "check --pre",
        0,
        &["ok     kube-proxy stays disabled"],
    );
    says(
        &plane,
        "check",
        3,
        &["FAULT  the cluster is missing", "install ferrolb"],
    );
    plane.install();
    // It is the first to ask for the new kinds.
    let (code, text) = plugin(&plane, "check");
    assert_eq!(code, Some(3), "{text}");
    says(
        &plane,
        "check",
        3,
        &["0 of 2 pods of Deployment ferrolb-system/ferrolb-controller"],
    );
    apply(&plane, "losses.yaml", LOSSES);
    let losses = [
        "minimum-ttl: 0 is out of range",
        "give --cluster-cidr=10.42.0.0/16 to the agents",
        "/etc/rancher/rke2/config.yaml",
    ];
    plane.kubectl(&["-n", "kube-system", "delete", "daemonset", "kube-proxy"]);
    says(&plane, "migrate check", 3, &losses);
    let faults = ["warn   static Pod", "FAULT  every node has the label"];
    says(&plane, "check", 3, &faults);
}
