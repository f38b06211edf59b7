//! The real kube-proxy on a node, with the role that Kubernetes gives it.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::Cluster;
use crate::client::{Ask, http_text};
use crate::node::Node;
use crate::plane::programs::program;
use crate::process::Process;
use crate::wait;

const ACCOUNT: &str = "kube-proxy";
/// The kube-proxy metric that is nonzero after the first successful sync.
const LAST_SYNC: &str = r#"kubeproxy_sync_proxy_rules_last_timestamp_seconds{ip_family="IPv4"} "#;

impl Cluster {
    /// Creates the service account of kube-proxy, unless it exists.
    pub fn admit_kube_proxy(&self) {
        let plane = &self.api().plane;
        let account = format!("/api/v1/namespaces/kube-system/serviceaccounts/{ACCOUNT}");
        if plane.get(&account).is_ok() {
            return;
        }
        plane.kubectl(&["-n", "kube-system", "create", "serviceaccount", ACCOUNT]);
        plane.kubectl(&[
            "create",
            "clusterrolebinding",
            "lab:node-proxier",
            "--clusterrole=system:node-proxier",
            &format!("--serviceaccount=kube-system:{ACCOUNT}"),
        ]);
    }

    /// Starts kube-proxy on a node, by its index, in a mode (`ipvs`, `nftables`, `iptables`).
    pub fn start_kube_proxy(&self, node: usize, mode: &str) -> Process {
        self.start_kube_proxy_with(node, mode, &[])
    }

    /// The same with more options.
    pub fn start_kube_proxy_with(&self, node: usize, mode: &str, more: &[&str]) -> Process {
        start_kube_proxy(
            &self.nodes[node],
            &self.kube_proxy_kubeconfig(),
            self.folder(),
            mode,
            more,
        )
    }

    /// Writes the kubeconfig of kube-proxy.
    pub fn kube_proxy_kubeconfig(&self) -> PathBuf {
        let api = self.api();
        api.plane
            .service_account_kubeconfig("kube-system", ACCOUNT, api.relay.address())
    }
}

/// Starts kube-proxy on any node, with its log in the directory `logs`.
pub fn start_kube_proxy(
    node: &Node,
    kubeconfig: &Path,
    logs: &Path,
    mode: &str,
    more: &[&str],
) -> Process {
    let mut arguments = vec![
        format!("--proxy-mode={mode}"),
        format!("--hostname-override={}", node.name),
        format!("--kubeconfig={}", kubeconfig.display()),
        "--cluster-cidr=10.244.0.0/16".to_owned(),
        "--ipvs-strict-arp".to_owned(),
        "--conntrack-max-per-core=0".to_owned(),
        "--conntrack-min=0".to_owned(),
        "--conntrack-tcp-timeout-established=0s".to_owned(),
        "--conntrack-tcp-timeout-close-wait=0s".to_owned(),
    ];
    arguments.extend(more.iter().map(|option| (*option).to_owned()));
    let log = logs.join(format!("{}-kube-proxy.log", node.name));
    Process::start(
        node.netns(),
        "kube-proxy",
        &program("kube-proxy"),
        &arguments,
        &log,
    )
}

/// Waits until kube-proxy has finished its first IPv4 sync. In ipvs mode, a Service accepts connections before its SNAT rules exist.
pub fn await_first_sync(node: &Node, process: &mut Process, within: Duration) {
    wait::until("kube-proxy syncs", within, || {
        assert!(process.running(), "kube-proxy has exited");
        let scrape = || {
            http_text(
                (Ipv4Addr::LOCALHOST, 10249).into(),
                "/metrics",
                Ask::default(),
            )
        };
        let metrics = node.netns().run(scrape).unwrap_or_default();
        metrics
            .split_once(LAST_SYNC)
            .is_some_and(|(_, time)| !time.starts_with('0'))
    });
}
