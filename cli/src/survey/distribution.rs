//! Detects the Kubernetes distribution, and how to keep it from restarting kube-proxy. Pure.

use kube::ResourceExt;
use kube::core::DynamicObject;

/// Sets `proxy.disabled` in the configuration that `kubeadm upgrade` reads (kubernetes, `cmd/kubeadm/app/cmd/phases/upgrade/addons.go`).
const DISABLE_ADDON: &str = "kubectl -n kube-system get configmap kubeadm-config -o yaml | \
    sed 's/^    proxy: {}$/    proxy: {disabled: true}/' | kubectl replace -f -";

/// The installer of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Distribution {
    /// kubeadm, whose upgrades reapply kube-proxy's DaemonSet.
    Kubeadm,
    /// kubeadm with a v1beta3 configuration, which cannot disable the kube-proxy add-on.
    KubeadmV1beta3,
    Minikube,
    /// k3s with its built-in kube-proxy enabled.
    K3s,
    Rke2,
    /// Any other distribution, or one that is known not to start kube-proxy.
    #[default]
    Other,
}

impl Distribution {
    /// Detects the distribution. `kubeadm` is the text of kubeadm's ClusterConfiguration.
    pub(super) fn of(nodes: &[DynamicObject], kubeadm: Option<&str>) -> Self {
        let built_by = |mark: &str| {
            let mut versions = nodes
                .iter()
                .map(|node| &node.data["status"]["nodeInfo"]["kubeletVersion"]);
            versions.any(|version| version.as_str().is_some_and(|text| text.contains(mark)))
        };
        let kubeadm = kubeadm.map(|text| ferrolb_source::yaml::lenient(text).unwrap_or_default().0);
        let is_minikube = |node: &DynamicObject| node.labels().contains_key("minikube.k8s.io/name");
        match kubeadm {
            _ if built_by("+rke2") => Self::Rke2,
            _ if nodes.iter().any(starts_kube_proxy_of_k3s) => Self::K3s,
            Some(config) if config["proxy"]["disabled"] == true => Self::Other,
            Some(_) if nodes.iter().any(is_minikube) => Self::Minikube,
            Some(config) if config["apiVersion"] == "kubeadm.k8s.io/v1beta3" => {
                Self::KubeadmV1beta3
            }
            Some(_) => Self::Kubeadm,
            None => Self::Other,
        }
    }

    /// A warning that names the operation that would restart a stopped kube-proxy, and how to prevent it.
    pub(super) fn comeback(&self) -> Option<String> {
        let upgrade = "`kubeadm upgrade` would start kube-proxy again.";
        Some(match self {
            Self::Kubeadm => format!("{upgrade} To prevent that: {DISABLE_ADDON}"),
            Self::KubeadmV1beta3 => format!(
                "{upgrade} kubeadm has the setting that prevents this since 1.31: after that upgrade, run `ferrolb migrate check` again"
            ),
            Self::Minikube => "`minikube start` would start kube-proxy again: give that command --extra-config=kubeadm.skip-phases=addon/kube-proxy".to_owned(),
            Self::K3s | Self::Rke2 | Self::Other => return None,
        })
    }

    /// Instructions for stopping a kube-proxy that is not a DaemonSet.
    pub(super) fn stop(&self) -> String {
        let name = match self {
            Self::K3s => "k3s",
            Self::Rke2 => "rke2",
            _ => return "remove its manifest from the kubelet's folder on each node, and from what installs it there".to_owned(),
        };
        format!(
            "write `disable-kube-proxy: true` into /etc/rancher/{name}/config.yaml of each server, and restart {name} on the servers and then on the agents"
        )
    }
}

/// Whether the Node is a k3s server with kube-proxy enabled. k3s annotates the Node with its arguments, including those from its
/// configuration file. k3s agents follow the servers.
fn starts_kube_proxy_of_k3s(node: &DynamicObject) -> bool {
    let noted = node.annotations().get("k3s.io/node-args");
    let words: Vec<String> = noted
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let at = words
        .iter()
        .rposition(|word| word == "--disable-kube-proxy");
    let is_off = at.is_some_and(|at| words.get(at + 1).is_none_or(|value| value != "false"));
    words.first().is_some_and(|role| role == "server") && !is_off
}
