//! What a survey has found.

use super::distribution::Distribution;
use super::kube_proxy::KubeProxyConfig;
use super::workload::{Program, Workload};

/// The label that keeps a node from announcing.
pub(super) const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// What runs in a cluster, and how it is configured.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(super) workloads: Vec<Workload>,
    pub(super) kube_proxy: Option<KubeProxyConfig>,
    /// The ValidatingWebhookConfigurations that check MetalLB's kinds.
    pub(super) webhooks: Vec<String>,
    /// The definitions that ferrolb needs and the cluster lacks.
    pub(super) undefined: Vec<String>,
    /// MetalLB's old ConfigMap exists.
    pub(super) legacy: bool,
    /// Where ferrolb looks for pools.
    pub(super) pool_namespace: String,
    /// What ferrolb refuses of the configuration for BGP.
    pub(super) bgp_refusals: Vec<String>,
    /// The externalIPs that may depend on an answer to ARP, each with its Service.
    pub(super) external_ips: Vec<String>,
    pub(super) distribution: Distribution,
    /// For each Linux node, whether a label excludes it from load balancers.
    pub(super) excluded: Vec<bool>,
}

/// The workloads of these programs, stopped ones too.
pub(super) fn workloads<'a>(
    survey: &'a Survey,
    programs: &'a [Program],
) -> impl Iterator<Item = &'a Workload> {
    survey
        .workloads
        .iter()
        .filter(|w| programs.contains(&w.program))
}

/// Those of them that have pods.
pub(super) fn running<'a>(survey: &'a Survey, programs: &[Program]) -> Vec<&'a Workload> {
    let runs = |w: &&Workload| w.pods > 0 && programs.contains(&w.program);
    survey.workloads.iter().filter(runs).collect()
}
