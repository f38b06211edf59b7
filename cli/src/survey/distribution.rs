//! Detects the Kubernetes distribution, and how to keep it from restarting kube-proxy. Pure.

use ferrolb_node::coexist::built_in::{BuiltIn, MICROK8S_LABEL};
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
    K3s,
    Rke2,
    MicroK8s,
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
        let has_label = |label: &str| nodes.iter().any(|node| node.labels().contains_key(label));
        match kubeadm {
            _ if built_by("+rke2") => Self::Rke2,
            _ if has_label(MICROK8S_LABEL) => Self::MicroK8s,
            _ if nodes.iter().any(|node| BuiltIn::of(node).is_some()) => Self::K3s,
            Some(config) if config["proxy"]["disabled"] == true => Self::Other,
            Some(_) if has_label("minikube.k8s.io/name") => Self::Minikube,
            Some(config) if config["apiVersion"] == "kubeadm.k8s.io/v1beta3" => {
                Self::KubeadmV1beta3
            }
            Some(_) => Self::Kubeadm,
            None => Self::Other,
        }
    }

    /// A warning that names the operation that would restart a stopped kube-proxy, and how to prevent it.
    pub(super) fn restart_warning(&self) -> Option<String> {
        let upgrade = "`kubeadm upgrade` would start kube-proxy again.";
        Some(match self {
            Self::Kubeadm => format!("{upgrade} `ferrolb migrate apply` prevents that. To do it by hand: {DISABLE_ADDON}"),
            Self::KubeadmV1beta3 => format!(
                "{upgrade} kubeadm has the setting that prevents this since 1.31: after that upgrade, run `ferrolb migrate check` again"
            ),
            Self::Minikube => "`minikube start` would start kube-proxy again: give that command --extra-config=kubeadm.skip-phases=addon/kube-proxy".to_owned(),
            Self::K3s | Self::Rke2 | Self::MicroK8s | Self::Other => return None,
        })
    }

    /// Instructions for stopping a kube-proxy that is not a DaemonSet.
    pub(crate) fn stop(&self) -> String {
        let otherwise = match self {
            Self::MicroK8s => "you would need a setting that MicroK8s does not have, so keep it",
            _ => {
                "remove its static Pod manifest or disable its service on each node, as with `systemctl disable --now kube-proxy`"
            }
        };
        self.configure(true).unwrap_or(otherwise.to_owned())
    }

    /// Instructions for starting a kube-proxy of which the cluster has no DaemonSet.
    pub(crate) fn start(&self) -> String {
        let otherwise = "install its DaemonSet, as with `kubeadm init phase addon kube-proxy --config FILE`, or enable its service \
                         on each node, as with `systemctl enable --now kube-proxy`";
        self.configure(false).unwrap_or(otherwise.to_owned())
    }

    fn configure(&self, disables: bool) -> Option<String> {
        let name = match self {
            Self::K3s => "k3s",
            Self::Rke2 => "rke2",
            _ => return None,
        };
        Some(format!(
            "set `disable-kube-proxy: {disables}` in /etc/rancher/{name}/config.yaml on each server, and restart {name} on the servers and then on the workers"
        ))
    }
}
