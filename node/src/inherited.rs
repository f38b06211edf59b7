//! A source that also delivers the settings of the kube-proxy that this node replaces, from kubeadm's ConfigMap. Like a file in `--config`,
//! they are read once. The first batch waits for them, because with other settings a restart would change the datapath.

use std::time::Duration;

use ferrolb_api::backoff::Backoff;
use ferrolb_api::change::Batch;
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_source::Source;
use ferrolb_source::cluster::access::refusal;
use ferrolb_source::proxy_config::{KUBEADM, inherit};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use serde_json::Value;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config_override::{ConfigOverride, ParsedConfig};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
const CONFIG_ORIGIN: &str = "ConfigMap kube-system/kube-proxy";

/// The configuration text in kube-proxy's ConfigMap, if there is one. The error says why it has not been read yet.
type ConfigMapText = Result<Option<String>, String>;

pub(crate) struct Inherited<Src> {
    source: ConfigOverride<Src>,
    /// The result of reading kube-proxy's ConfigMap. `None` once the settings are delivered, or if none are inherited.
    answer: Option<watch::Receiver<ConfigMapText>>,
    flags: Option<Value>,
    /// The initial list of objects, held back until kube-proxy's ConfigMap has been read.
    first: Option<Batch>,
}

impl<Src> Inherited<Src> {
    /// Wraps `source` and starts reading kube-proxy's ConfigMap. Without a client or a ConfigMap, batches pass through unchanged.
    pub(crate) fn new(
        source: ConfigOverride<Src>,
        from: Option<Client>,
        flags: Option<Value>,
    ) -> Self {
        let answer = from.map(|client| {
            let (tell, answer) = watch::channel(Err("no answer yet".to_owned()));
            tokio::spawn(fetch_config_map(client, tell));
            answer
        });
        Self {
            source,
            answer,
            flags,
            first: None,
        }
    }
}

impl<Src: Source> Source for Inherited<Src> {
    async fn next(&mut self) -> Option<Batch> {
        let Some(answer) = &mut self.answer else {
            return self.source.next().await;
        };
        if self.first.is_none() {
            self.first = Some(self.source.unchanged().next().await?);
        }
        let text = answer.wait_for(Result::is_ok).await.ok()?.clone().ok()?;
        self.answer = None;
        match text.map(|text| settings(&text, self.flags.as_ref())) {
            Some(Ok(given)) => self.source.replace(given),
            Some(Err(problem)) => self.source.report(*problem),
            None => {
                info!("no kube-proxy settings are inherited, because there is no {CONFIG_ORIGIN}")
            }
        }
        self.first.take().map(|first| self.source.complete(first))
    }

    fn waits_for(&self) -> Vec<String> {
        let why = self.answer.as_ref().and_then(|a| a.borrow().clone().err());
        let mut all = self.source.waits_for();
        all.extend(why.map(|why| format!("{CONFIG_ORIGIN}: {why}")));
        all
    }
}

/// Parses the inherited configuration. Unsupported settings were written for kube-proxy, so they are logged but not reported as problems.
/// `ferrolb check` lists them.
fn settings(text: &str, flags: Option<&Value>) -> Result<ParsedConfig, Box<Problem>> {
    let (config, dropped) = inherit(text, flags)
        .map_err(|problem| problem.at(CONFIG_ORIGIN).so(Consequence::Defaults))?;
    info!("kube-proxy settings are inherited from {CONFIG_ORIGIN}");
    for problem in dropped {
        warn!("{}", problem.at(CONFIG_ORIGIN));
    }
    Ok((config, Vec::new()))
}

async fn fetch_config_map(client: Client, tell: watch::Sender<ConfigMapText>) {
    let [namespace, name, key] = KUBEADM;
    let (maps, mut retry) = (
        Api::<ConfigMap>::namespaced(client, namespace),
        RETRY_BACKOFF,
    );
    while !tell.is_closed() {
        let error = match maps.get_opt(name).await {
            Ok(map) => return drop(tell.send(Ok(map.and_then(|map| map.data?.remove(key))))),
            Err(error) => error,
        };
        let why = refusal(&error, &format!("get configmaps in namespace {namespace}")).to_string();
        if tell.send_replace(Err(why.clone())).as_ref() != Err(&why) {
            warn!("this node is waiting for {CONFIG_ORIGIN}: {why}");
        }
        tokio::time::sleep(retry.next(0)).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::change::Change;
    use ferrolb_api::object::Object;
    use ferrolb_api::proxy_config::{NodePortAddresses, ProxyConfig};
    use futures_util::FutureExt;
    use serde_json::json;

    use super::*;

    struct OneBatchSource(Option<Batch>);

    impl Source for OneBatchSource {
        async fn next(&mut self) -> Option<Batch> {
            self.0.take()
        }
    }

    /// The configuration in the first batch, and the number of its problems.
    fn first(fields: Option<&str>) -> (Option<ProxyConfig>, usize) {
        let (tell, answer) = watch::channel(Err("not allowed".to_owned()));
        let mut source = Inherited {
            source: ConfigOverride::new(OneBatchSource(Some(Batch::default())), None),
            answer: Some(answer),
            flags: Some(json!({"mode": "ipvs", "ipvs": {"scheduler": "lc"}})),
            first: None,
        };
        assert!(source.next().now_or_never().is_none());
        assert_eq!(
            source.waits_for(),
            [format!("{CONFIG_ORIGIN}: not allowed")]
        );
        let head = "apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration";
        tell.send(Ok(fields.map(|fields| format!("{{{head}, {fields}}}"))))
            .unwrap();
        let batch = source.next().now_or_never().unwrap().unwrap();
        let config = batch.changes.into_iter().find_map(|change| match change {
            Change::Upsert(Object::ProxyConfig(config)) => Some(*config),
            _ => None,
        });
        (config, batch.problems.map_or(0, |all| all.len()))
    }

    #[test]
    fn an_invalid_configuration_is_reported_with_what_applies_instead() {
        let text = "{apiVersion: kubeproxy.config.k8s.io/v1alpha1, kind: KubeProxyConfiguration, nodePortAddresses: [192.0.2.0/33]}";
        let message = settings(text, None).unwrap_err().message();
        assert!(message.ends_with("; the defaults are used"), "{message}");
    }

    #[test]
    fn the_first_batch_waits_for_the_inherited_settings_or_the_news_that_there_are_none() {
        assert_eq!(first(None), (None, 0));
        assert_eq!(first(Some("clusterCIDR: nonsense")), (None, 1));
        let (config, problems) = first(Some(
            "mode: nftables, clusterCIDR: 10.244.0.0/16, enableProfiling: true",
        ));
        let config = config.unwrap();
        assert_eq!(
            (config.scheduler.name, config.cluster_cidrs.len(), problems),
            ("lc", 1, 0)
        );
        assert_eq!(config.node_port_addresses, NodePortAddresses::Primary);
    }
}
