//! Reads the roles, datapaths and logs of ferrolb's pods.

use serde_json::Value;

use crate::site::{Site, eventually};

/// Waits until the `ferrolb migrate inspect` report of a node's agent meets a condition.
#[track_caller]
pub(crate) fn wait_for(site: &Site, node: &str, what: &str, is_met: impl Fn(&Value) -> bool) {
    eventually(&format!("on node {node}, {what}"), || {
        let report = site.try_at(node, "ferrolb migrate inspect")?;
        if is_met(&serde_json::from_str(&report).unwrap()) {
            Ok(())
        } else {
            Err(report)
        }
    });
}

/// The nftables table of ferrolb's datapath on a node: `ferrolb` for IPVS, or `ferrolb_nft`. Empty unless ferrolb is the proxy.
pub(crate) fn datapath_table(site: &Site, node: &str) -> String {
    site.at(
        node,
        "nft list tables | awk '$3 ~ /^ferrolb(_nft)?$/ {print $3}' | sort -u",
    )
}

/// Runs an action, and prints the warnings that ferrolb's pods log meanwhile. Fails on an error, and on advice to clean up manually.
pub(crate) fn with_clean_logs(site: &Site, action: impl FnOnce()) {
    let before = logs(site);
    action();
    let mut lines = logs(site);
    lines.retain(|line| !before.contains(line));
    assert!(
        lines.iter().any(|line| line.contains("INFO")),
        "no log level was recognised in {lines:?}"
    );
    for line in lines.iter().filter(|line| line.contains("WARN")) {
        println!("   {line}");
    }
    let forbidden = [
        "ERROR",
        "migrate clean",
        "ferrolb cleanup",
        "Start kube-proxy",
    ];
    lines.retain(|line| forbidden.iter().any(|text| line.contains(text)));
    assert!(lines.is_empty(), "ferrolb logged:\n{}", lines.join("\n"));
}

/// Reads the kubelets' log files, which unlike `kubectl logs` include a container's previous run.
fn logs(site: &Site) -> Vec<String> {
    let mut lines = Vec::new();
    for node in site.nodes() {
        let text = site.at(&node, "cat /var/log/pods/ferrolb-system_*/*/*.log");
        lines.extend(text.lines().map(|line| format!("{node}: {line}")));
    }
    lines
}
