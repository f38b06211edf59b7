//! The part of the kernel tier that needs a control plane too. Run it through `make cluster-ipvs`, `make cluster-nftables` or
//! `lab run --plane`. If this kernel lacks the datapath, the nodes run in a VM, and the control plane runs outside it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

mod change;
mod node_ips;
mod port_clash;
// The same tests as in `kernel`, with the manifests on an API server.
#[path = "../kernel/rows.rs"]
mod rows;
mod status;
mod takeover;
mod types;
mod users;

use std::sync::Arc;
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;

#[test]
fn nodes_inherit_the_settings_of_kube_proxy_and_flags_override_single_ones() {
    use ferrolb_tests::need::Need;
    let name = "nodes_inherit_the_settings_of_kube_proxy_and_flags_override_single_ones";
    ferrolb_tests::need!(
        name,
        Need::Root,
        Need::Datapath,
        Need::Ferrolb,
        Need::Plane,
        Need::CoreDns,
        Need::Tool("nginx")
    );
    // A second cluster on the same plane would take the Nodes from this one.
    let mut cluster = rows::cluster();
    let plane = Arc::clone(&cluster.api().plane);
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
    let usual = cluster.setup.clone();
    let mut inheriting = usual.clone();
    inheriting.config = None;
    let scheduler = match Datapath::current() {
        Datapath::Ipvs => "wlc",
        Datapath::Nftables => "mh",
    };
    inheriting
        .extra
        .push(format!("--ipvs-scheduler={scheduler}"));
    let mut restart = |setup| {
        let node = &mut cluster.nodes[0];
        assert!(
            node.agent()
                .unwrap()
                .stop(Duration::from_secs(40))
                .success()
        );
        node.start_agent(setup);
        ferrolb_tests::rows::serving(&cluster).expect("the cluster settles");
        let node = &cluster.nodes[0];
        (node.agent_log(), node.status_text(setup).unwrap())
    };
    let (log, status) = restart(&inheriting);
    plane.kubectl(&["-n", "kube-system", "delete", "configmap", "kube-proxy"]);
    restart(&usual);
    let started = log
        .lines()
        .rfind(|line| line.contains(&format!("Using {} Proxier", Datapath::current().name())));
    assert!(
        started.is_some_and(|line| line.contains(scheduler) && line.contains("NodeCIDR")),
        "{log}"
    );
    assert!(!status.contains("KubeProxyConfiguration"), "{status}");
}
