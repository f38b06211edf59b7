//! Overrides a source's KubeProxyConfiguration with one from a file, flags or kube-proxy's ConfigMap.

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::Problem;
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_source::Source;
use ferrolb_source::proxy_config::is_about_another_mode;

use crate::config::ProxyMode;

/// Wraps an object source (API server or manifests), and replaces its KubeProxyConfiguration.
pub(crate) struct ConfigOverride<Src> {
    source: Src,
    /// Whether to drop the source's own KubeProxyConfiguration.
    replaces: bool,
    /// The replacement KubeProxyConfiguration, until it is delivered with the first batch of objects.
    given: Option<ProxyConfig>,
    /// The problems in the replacement configuration, which are appended to the source's problems.
    problems: Vec<Problem>,
    has_initial_list: bool,
    /// Whether to accept a kube-proxy `mode` other than `ipvs` without reporting a problem.
    takes_any_mode: bool,
}

/// A parsed KubeProxyConfiguration and its problems.
pub(crate) type ParsedConfig = (ProxyConfig, Vec<Problem>);

impl<Src> ConfigOverride<Src> {
    pub(crate) fn new(source: Src, given: Option<ParsedConfig>) -> Self {
        let (given, problems) = given.unzip();
        Self {
            source,
            replaces: given.is_some(),
            given,
            problems: problems.unwrap_or_default(),
            has_initial_list: false,
            takes_any_mode: false,
        }
    }

    /// Suppresses the problem about a non-IPVS `mode` if `proxy` allows nftables.
    pub(crate) fn for_proxy(mut self, proxy: ProxyMode) -> Self {
        self.takes_any_mode = proxy.allows_nftables();
        self
    }

    /// The underlying object source, without the KubeProxyConfiguration override. Pass its batches through [`Self::complete`].
    pub(crate) fn unchanged(&mut self) -> &mut Src {
        &mut self.source
    }

    /// Sets the replacement KubeProxyConfiguration. Call this before the first batch of objects.
    pub(crate) fn replace(&mut self, (config, problems): ParsedConfig) {
        self.replaces = true;
        self.given = Some(config);
        self.problems = problems;
    }

    /// Adds a KubeProxyConfiguration problem. Call this before the first batch of objects.
    pub(crate) fn report(&mut self, problem: Problem) {
        self.problems.push(problem);
    }

    /// Adds the replacement KubeProxyConfiguration and its problems to a batch of objects from the source.
    pub(crate) fn complete(&mut self, mut batch: Batch) -> Batch {
        if self.replaces {
            batch.changes.retain(|c| match c {
                Change::Upsert(object) => object.kind() != Kind::ProxyConfig,
                Change::Remove(kind, _) => *kind != Kind::ProxyConfig,
            });
        }
        let given = self.given.take().map(|c| Object::ProxyConfig(Box::new(c)));
        batch.changes.extend(given.map(Change::Upsert));
        let first = !self.has_initial_list;
        self.has_initial_list = true;
        if first && !self.problems.is_empty() {
            batch.problems.get_or_insert_default();
        }
        if let Some(problems) = &mut batch.problems {
            problems.extend(self.problems.iter().cloned());
            problems.retain(|problem| !(self.takes_any_mode && is_about_another_mode(problem)));
        }
        batch
    }
}

impl<Src: Source> Source for ConfigOverride<Src> {
    async fn next(&mut self) -> Option<Batch> {
        let batch = self.source.next().await?;
        Some(self.complete(batch))
    }

    fn waits_for(&self) -> Vec<String> {
        self.source.waits_for()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use ferrolb_source::files::document;

    use super::*;

    #[test]
    fn another_mode_of_kube_proxy_is_a_problem_only_for_a_node_that_insists_on_ipvs() {
        for (proxy, mode, expected) in [
            (ProxyMode::Ipvs, "nftables", 1),
            (ProxyMode::Nftables, "nftables", 0),
            (ProxyMode::Nftables, "iptables", 0),
            (ProxyMode::Nftables, "ipvs", 0),
            (ProxyMode::Auto, "''", 0),
            (ProxyMode::Nftables, "nftable", 1),
        ] {
            let text = format!(
                "{{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, mode: {mode}}}"
            );
            let batch = Batch {
                problems: Some(document::read("f", "", &text).problems),
                ..Batch::default()
            };
            let batch = ConfigOverride::new((), None)
                .for_proxy(proxy)
                .complete(batch);
            assert_eq!(batch.problems.unwrap().len(), expected, "{proxy:?} {mode}");
        }
    }
}
