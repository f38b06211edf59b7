//! The part of the kernel tier that needs a control plane too. Run it through `make kernel-tier` or `lab run --plane`. If this kernel
//! has no IPVS, the nodes run in a VM, and the control plane runs outside it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

#[path = "cluster/change.rs"]
mod change;
#[path = "kernel/restart_load.rs"]
#[allow(dead_code)]
mod restart_load;
#[path = "kernel/rows.rs"]
mod rows;
#[path = "cluster/takeover.rs"]
mod takeover;
#[path = "cluster/types.rs"]
mod types;

use std::sync::Arc;

use ferrolb_tests::cluster::Cluster;
use ferrolb_tests::paths::workspace;
use ferrolb_tests::plane::Plane;

/// A cluster with the users' manifests, applied with `kubectl apply` and served.
fn users_cluster() -> Cluster {
    let plane = Arc::new(Plane::connect_or_start());
    let mut cluster = Cluster::on_api(plane, "ipvs");
    let rights = workspace().join("deploy/kustomize/pod-weights/rbac.yaml");
    cluster
        .api()
        .plane
        .kubectl(&["apply", "-f", rights.to_str().unwrap()]);
    cluster.setup.extra.push("--pod-weights=".to_owned());
    cluster.start_controller();
    cluster.start_nodes();
    cluster.apply_manifests();
    ferrolb_tests::rows::settled(&cluster).expect("the cluster settles");
    cluster
}

#[test]
fn nodes_inherit_the_settings_of_kube_proxy_and_flags_override_single_ones() {
    use ferrolb_tests::need::Need;
    let name = "nodes_inherit_the_settings_of_kube_proxy_and_flags_override_single_ones";
    ferrolb_tests::need!(
        name,
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    let plane = Arc::new(Plane::connect_or_start());
    let mut cluster = Cluster::on_api(Arc::clone(&plane), "ipvs");
    let config = "--from-literal=config.conf={apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: '', \
        clientConnection: {kubeconfig: /none}, detectLocalMode: NodeCIDR, ipvs: {scheduler: lc, strictARP: false}}";
    plane.kubectl(&[
        "-n",
        "kube-system",
        "create",
        "configmap",
        "kube-proxy",
        config,
    ]);
    cluster.setup.config = None;
    cluster.setup.extra.push("--ipvs-scheduler=wlc".to_owned());
    cluster.start_controller();
    cluster.start_nodes();
    cluster.apply_manifests();
    let settled = ferrolb_tests::rows::settled(&cluster);
    plane.kubectl(&["-n", "kube-system", "delete", "configmap", "kube-proxy"]);
    settled.expect("the cluster settles");
    for node in &cluster.nodes {
        let log = node.agent_log();
        let started = log.lines().find(|line| line.contains("Using ipvs Proxier"));
        assert!(
            started.is_some_and(|line| line.contains("wlc") && line.contains("NodeCIDR")),
            "{log}"
        );
        let status = node.status_text(&cluster.setup).unwrap();
        assert!(!status.contains("KubeProxyConfiguration"), "{status}");
    }
}
