//! Reads from a Node whether its distribution starts kube-proxy without a DaemonSet. Pure.

use kube::ResourceExt;
use kube::core::DynamicObject;

/// The label on all MicroK8s nodes. MicroK8s has no setting that disables kube-proxy.
pub const MICROK8S_LABEL: &str = "microk8s.io/cluster";
/// k3s and RKE2 annotate each Node with their arguments, including those from the configuration file.
const ARGUMENTS: [&str; 2] = ["k3s.io/node-args", "rke2.io/node-args"];

/// The setting of a distribution's built-in kube-proxy on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuiltIn {
    /// The distribution starts kube-proxy.
    Enabled,
    /// An administrator has disabled kube-proxy.
    Disabled,
    /// The node is a k3s or RKE2 worker, which takes the kube-proxy setting from the server nodes.
    AsOnServers,
}

impl BuiltIn {
    /// The node's built-in kube-proxy setting. `None` if the Node shows no distribution with a built-in kube-proxy.
    pub fn of(node: &DynamicObject) -> Option<Self> {
        if node.labels().contains_key(MICROK8S_LABEL) {
            return Some(Self::Enabled);
        }
        let text = ARGUMENTS
            .iter()
            .find_map(|key| node.annotations().get(*key));
        let words: Vec<String> = serde_json::from_str(text?).ok()?;
        let flag = words.iter().rposition(|w| w == "--disable-kube-proxy");
        if flag.is_some_and(|at| words.get(at + 1).is_none_or(|value| value != "false")) {
            Some(Self::Disabled)
        } else if words.first()? == "server" {
            Some(Self::Enabled)
        } else {
            Some(Self::AsOnServers)
        }
    }
}
