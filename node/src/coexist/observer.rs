//! Collects the inputs to an agent's role: DaemonSets, Node labels and the other proxy's health.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_source::proxy_config::KUBEADM;
use kube::Client;
use tokio::sync::watch;

use super::follow::{self, Followed};
use super::role::{self, Proxies, ProxyRole, Role};
use super::workload::{Labels, Program, SPEAKER_LABEL, Workload};
use crate::config::AgentConfig;
use crate::other_proxy::{self, Health, SILENCE_TIMEOUT};

/// How often the other proxy's health is polled while ferrolb could replace that proxy.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const METALLB_METRICS_PORT: u16 = 7472;

pub(super) struct Observer<'a> {
    args: &'a AgentConfig,
    knows_server: bool,
    kube_proxy: Followed<Workload>,
    of_metallb: Followed<Workload>,
    labels: Followed<Labels>,
    has_seen_daemon_set: bool,
    last_answer: Option<Instant>,
    /// False once the kernel was found without ferrolb's rules, until ferrolb is the proxy.
    has_own_rules: bool,
    has_speaker: watch::Sender<bool>,
}

impl<'a> Observer<'a> {
    pub(super) fn start(
        client: &Client,
        args: &'a AgentConfig,
        me: &str,
        knows_server: bool,
    ) -> Self {
        let [system, kube_proxy, _] = KUBEADM;
        Self {
            args,
            knows_server,
            kube_proxy: follow::workloads(client, "DaemonSet", system, Some(kube_proxy)),
            of_metallb: follow::workloads(client, "DaemonSet", &args.namespace, None),
            labels: follow::labels(client, me),
            has_seen_daemon_set: false,
            last_answer: None,
            has_own_rules: true,
            has_speaker: watch::Sender::default(),
        }
    }

    /// Subscribes to whether a MetalLB speaker DaemonSet selects this node.
    pub(super) fn has_speaker(&self) -> watch::Receiver<bool> {
        self.has_speaker.subscribe()
    }

    /// Computes the role that follows `current`. The error names the objects that have not been listed yet.
    pub(super) async fn role(&mut self, current: Option<Role>) -> Result<Role, String> {
        let labels = self.labels.borrow().clone()?.pop().unwrap_or_default();
        let kube_proxy = self.kube_proxy.borrow().clone()?.pop();
        let mut speakers = self.of_metallb.borrow().clone()?;
        speakers.retain(|set| {
            set.program == Program::MetalLbSpeaker && set.class() == self.args.class.as_deref()
        });
        let has_speaker = speakers.iter().any(|set| set.selects(&labels));
        self.has_speaker.send_replace(has_speaker);
        self.has_seen_daemon_set |= kube_proxy.is_some();

        let mut proxy = ProxyRole::Other;
        if self.args.proxy.is_ours() {
            // As the proxy, the agent itself answers at the health port.
            let is_proxy = current.is_some_and(|role| role.proxy == ProxyRole::Ours);
            self.has_own_rules =
                is_proxy || self.has_own_rules && other_proxy::has_own_rules().await;
            let other = match self.args.other_proxy {
                Some(at) if !is_proxy => self.ask(at).await,
                _ => Health::Silent,
            };
            proxy = role::proxy(Proxies {
                is_selected: kube_proxy.is_some_and(|set| set.selects(&labels)),
                other,
                has_own_rules: self.has_own_rules,
                knows_server: self.knows_server,
            });
        }
        let announces_now = current.is_some_and(|role| role.announces);
        let metrics_port = self.args.metrics.map(|at| at.port());
        let announces = speakers
            .iter()
            .all(|set| role::announces(set, &labels, announces_now));
        Ok(Role {
            proxy,
            announces,
            // Only a migration with BGP labels the nodes.
            yields_sessions: announces && has_speaker && labels.contains_key(SPEAKER_LABEL),
            yields_metrics_port: has_speaker && metrics_port == Some(METALLB_METRICS_PORT),
        })
    }

    /// Checks the other proxy's health. Without a DaemonSet, a restart looks like a removal, so a short silence counts as unready.
    async fn ask(&mut self, at: SocketAddr) -> Health {
        let health = other_proxy::health(at, self.has_own_rules).await;
        if health != Health::Silent {
            self.last_answer = Some(Instant::now());
        } else if !self.has_seen_daemon_set
            && self
                .last_answer
                .is_some_and(|at| at.elapsed() < SILENCE_TIMEOUT)
        {
            return Health::Unready;
        }
        health
    }

    /// Waits until the Node's labels or a watched DaemonSet change. Cancel safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.labels.changed() => {}
            Ok(()) = self.kube_proxy.changed() => {}
            Ok(()) = self.of_metallb.changed() => {}
            else => std::future::pending().await,
        }
    }

    pub(super) async fn next_role(&mut self, current: Role) -> Role {
        let polls = self.args.proxy.is_ours() && current.proxy != ProxyRole::Ours;
        loop {
            tokio::select! {
                () = self.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL), if polls => {}
            }
            if let Ok(role) = self.role(Some(current)).await
                && role != current
            {
                return role;
            }
        }
    }
}
