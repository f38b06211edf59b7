//! The facts about a cluster that `ferrolb check` and `ferrolb migrate` read from the API server.

use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_node::internal::roles::Record;
use kube::ResourceExt;
use kube::core::DynamicObject;

use super::distribution::Distribution;
use super::foreign::ForeignStatus;
use super::kube_proxy::KubeProxyConfig;
use super::targets::Targets;
use super::workload::{Labels, Program, Workload};

/// The label that keeps a node from announcing VIPs.
pub(super) const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The label that makes kube-proxy and ferrolb's proxy ignore a Service.
pub(crate) const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// A label that no object has. A migration disables a DaemonSet or a webhook by making its selector require this label.
pub(crate) const STOPPED_LABEL: &str = "ferrolb.io/stopped";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) labels: Labels,
    pub(crate) address: Option<IpAddr>,
}

impl Node {
    pub(crate) fn of(node: &DynamicObject) -> Self {
        let mut addresses = node.data["status"]["addresses"]
            .as_array()
            .into_iter()
            .flatten();
        let internal = addresses.find(|entry| entry["type"] == "InternalIP");
        Self {
            name: node.name_any(),
            labels: node.labels().clone(),
            address: internal.and_then(|entry| entry["address"].as_str()?.parse().ok()),
        }
    }
}

/// A ValidatingWebhookConfiguration, with the names of its hooks for MetalLB's kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Webhook {
    pub(crate) name: String,
    pub(crate) hooks: Vec<String>,
    pub(crate) is_off: bool,
    /// MetalLB's webhook Service, and whether it has the label [`PROXY_NAME_LABEL`].
    pub(crate) service: Option<(ObjectKey, bool)>,
}

impl Webhook {
    /// Picks MetalLB's hooks from a ValidatingWebhookConfiguration. A policy engine may check the same kinds, so a hook's name must contain
    /// "metallb".
    pub(crate) fn of_metallb(object: &DynamicObject, services: &[DynamicObject]) -> Option<Self> {
        let mut hooks = object.data["webhooks"].as_array()?.clone();
        hooks.retain(|hook| {
            hook["rules"].to_string().contains("\"metallb.io\"")
                && hook["name"].to_string().contains("metallb")
        });
        let named = &hooks.first()?["clientConfig"]["service"];
        let [namespace, name] =
            ["namespace", "name"].map(|field| named[field].as_str().unwrap_or_default());
        let service = services
            .iter()
            .find(|s| s.name_any() == name && s.namespace().as_deref() == Some(namespace));
        Some(Self {
            service: service.map(|s| {
                (
                    ObjectKey::new(namespace, name),
                    s.labels().contains_key(PROXY_NAME_LABEL),
                )
            }),
            name: object.name_any(),
            hooks: hooks
                .iter()
                .filter_map(|hook| Some(hook["name"].as_str()?.to_owned()))
                .collect(),
            is_off: hooks
                .iter()
                .all(|hook| hook["objectSelector"]["matchLabels"][STOPPED_LABEL].is_string()),
        })
    }
}

/// A cluster's relevant workloads and their configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) workloads: Vec<Workload>,
    pub(crate) kube_proxy: Option<KubeProxyConfig>,
    /// The ValidatingWebhookConfigurations that check MetalLB's kinds.
    pub(crate) webhooks: Vec<Webhook>,
    /// The required CRDs that are not installed.
    pub(crate) missing_crds: Vec<String>,
    /// MetalLB's old ConfigMap exists.
    pub(crate) legacy: bool,
    /// The namespace in which ferrolb looks for pools.
    pub(crate) pool_namespace: String,
    /// A message for each BGP setting that ferrolb refuses.
    pub(crate) bgp_refusals: Vec<String>,
    /// The IPv4 externalIPs that no Node has, and that may rely on kube-proxy's nodes answering ARP. Each is `ADDRESS (NAMESPACE/NAME)`.
    pub(crate) external_ips: Vec<String>,
    pub(crate) distribution: Distribution,
    /// The distribution is configured to start kube-proxy without a DaemonSet.
    pub(crate) has_built_in_proxy: bool,
    /// The content of the ConfigMap `ferrolb-roles`. `None` if the ConfigMap does not exist.
    pub(crate) record: Option<Record>,
    /// The image of the last Helm release, which the `ferrolb-roles` ConfigMap keeps after an uninstall.
    pub(crate) last_image: Option<String>,
    pub(crate) foreign: Vec<ForeignStatus>,
    /// The Services with ServiceLB's finalizer. Empty unless the controller runs with `--node-ips`.
    pub(crate) finalized: Vec<ObjectKey>,
    /// A message for each kube-vip or Cilium annotation that ferrolb ignores.
    pub(crate) ignored_annotations: Vec<String>,
    /// For each Linux node, whether a label excludes it from load balancers.
    pub(crate) excluded: Vec<bool>,
    /// The Linux nodes.
    pub(crate) nodes: Vec<Node>,
    /// The text of kubeadm's ClusterConfiguration.
    pub(crate) kubeadm: Option<String>,
    pub(crate) has_peers: bool,
    pub(crate) has_l2_advertisement: bool,
    /// A VIP whose IP family has no BGP peer, and a peer that FRR may advertise the VIP to.
    pub(crate) without_peer: Option<(IpAddr, String)>,
    pub(crate) targets: Targets,
    /// The warnings that `migrate undo` prints.
    pub(crate) rollback_warnings: Vec<String>,
}

/// The cluster's workloads that run one of `programs` (such as kube-proxy), including stopped workloads.
pub(crate) fn workloads<'a>(
    survey: &'a Survey,
    programs: &'a [Program],
) -> impl Iterator<Item = &'a Workload> {
    survey
        .workloads
        .iter()
        .filter(|w| programs.contains(&w.program))
}

/// The cluster's workloads that run one of `programs` (such as kube-proxy) and have pods.
pub(crate) fn running<'a>(survey: &'a Survey, programs: &[Program]) -> Vec<&'a Workload> {
    let runs = |w: &&Workload| w.pods > 0 && programs.contains(&w.program);
    survey.workloads.iter().filter(runs).collect()
}

/// The Services of a `loadBalancerClass` whose load-balancer IPs would change in a migration to ferrolb.
pub(crate) fn reassigned<'a>(
    survey: &'a Survey,
    class: Option<&'a str>,
) -> impl Iterator<Item = &'a ForeignStatus> {
    let foreign = survey.foreign.iter();
    foreign.filter(move |one| !one.is_kept && one.class.as_deref() == class)
}

/// The first third-party load-balancer status in the `loadBalancerClass` that ferrolb's controller must still rewrite in a migration.
pub(crate) fn unadopted<'a>(survey: &'a Survey, class: Option<&str>) -> Option<&'a ForeignStatus> {
    let mut foreign = survey.foreign.iter();
    foreign.find(|one| (one.gets_node_ips || !one.is_kept) && one.class.as_deref() == class)
}
