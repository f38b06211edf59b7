//! The real MetalLB in the users' cluster. `hack/metallb` builds it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use crate::cluster::{Cluster, NODES};
use crate::crowd::CONFIGURATION;
use crate::node::Node;
use crate::paths::lab_dir;
use crate::plane::User;
use crate::process::Process;
use crate::wait;

const NAMESPACE: &str = "metallb-system";

/// Creates what its programs need in the API.
pub fn prepare(cluster: &Cluster) {
    let plane = &cluster.api().plane;
    plane.apply(&lab_dir().join("metallb/crds"));
    plane.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]);
    plane.kubectl(&["-n", NAMESPACE, "create", "serviceaccount", "speaker"]);
    let account = format!("--serviceaccount={NAMESPACE}:speaker");
    plane.kubectl(&[
        "create",
        "clusterrolebinding",
        "speaker",
        "--clusterrole=cluster-admin",
        &account,
    ]);
    list_speakers(cluster);
}

/// The pool, and Services with one endpoint each: MetalLB announces no others.
pub fn objects(cluster: &Cluster, addresses: usize) -> String {
    let node = &cluster.nodes[0].name;
    let service = |n| {
        format!(
            "---\napiVersion: v1\nkind: Service\nmetadata: {{name: s{n}}}\n\
             spec: {{type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{{port: 80}}]}}\n\
             ---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\n\
             metadata: {{name: s{n}, labels: {{kubernetes.io/service-name: s{n}}}}}\n\
             addressType: IPv4\nports: [{{port: 80}}]\nendpoints: [{{addresses: [10.244.1.200], nodeName: {node}}}]\n"
        )
    };
    CONFIGURATION.to_owned() + &(0..addresses).map(service).collect::<String>()
}

/// MetalLB's speakers find each other by the addresses of their Pods. Nobody runs these.
fn list_speakers(cluster: &Cluster) {
    let plane = &cluster.api().plane;
    for node in &cluster.nodes {
        let pod = json!({
            "metadata": {"name": node.name, "labels": {"app": "speaker"}},
            "spec": {"serviceAccountName": "speaker", "nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": "a"}]},
        });
        let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
        let (code, said) = plane
            .access()
            .request(User::Admin, "POST", &pods, Some(&pod))
            .unwrap();
        assert_eq!(code, 201, "{said}");
        let status = json!({"status": {"phase": "Running", "podIP": node.host.v4}}).to_string();
        plane.kubectl(&[
            "-n",
            NAMESPACE,
            "patch",
            "pod",
            &node.name,
            "--subresource=status",
            "-p",
            &status,
        ]);
    }
}

/// Writes the kubeconfig of MetalLB's daemons.
pub fn kubeconfig(cluster: &Cluster) -> PathBuf {
    let api = cluster.api();
    api.plane
        .service_account_kubeconfig(NAMESPACE, "speaker", api.relay.address())
}

/// Starts the speaker of a node, by its index.
pub fn speaker(cluster: &Cluster, node: usize) -> Process {
    start_speaker(&cluster.nodes[node], &kubeconfig(cluster), cluster.folder())
}

/// Starts a speaker on any node, with its log in the directory `logs`.
pub fn start_speaker(node: &Node, kubeconfig: &Path, logs: &Path) -> Process {
    let arguments = [
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--namespace={NAMESPACE}"),
        format!("--node-name={}", node.name),
        format!("--pod-name={}", node.name),
        format!("--ml-bindaddr={}", node.host.v4),
        "--ml-labels=app=speaker".to_owned(),
        "--port=0".to_owned(),
    ];
    let log = logs.join(format!("{}-speaker.log", node.name));
    Process::start(
        node.netns(),
        "speaker",
        &lab_dir().join("metallb/speaker"),
        &arguments,
        &log,
    )
}

/// Waits until a speaker has found all members, itself included. Its predecessors wrote the first `skip` bytes of its log.
pub fn await_members(speaker: &Process, skip: usize) {
    wait::until(
        "MetalLB's speaker finds all members",
        Duration::from_secs(40),
        || speaker.log()[skip..].matches("NodeJoin").count() >= usize::from(NODES),
    );
}

/// Starts the controller.
pub fn controller(cluster: &Cluster) -> Process {
    let (api, kubeconfig) = (cluster.api(), kubeconfig(cluster));
    let arguments = [
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--namespace={NAMESPACE}"),
        // It looks for its own Pod, and any will do.
        format!("--pod-name={}", cluster.nodes[0].name),
        "--webhook-mode=disabled".to_owned(),
        "--port=0".to_owned(),
        "--health-probe-port=0".to_owned(),
    ];
    let (program, log) = (
        lab_dir().join("metallb/controller"),
        cluster.folder().join("metallb.log"),
    );
    Process::start(&api.host.netns, "metallb", &program, &arguments, &log)
}
