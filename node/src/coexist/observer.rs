//! Collects the inputs to an agent's `--coexist` role: the `ferrolb-roles` ConfigMap, DaemonSets, its Node and the other proxy's health.

use std::time::{Duration, Instant};

use ferrolb_api::internal::send_if_changed;
use ferrolb_source::proxy_config::KUBEADM;
use kube::Client;
use tokio::sync::watch;

use super::built_in::BuiltIn;
use super::evidence;
use super::follow::{self, Followed, OwnNode};
use super::record::{Holder, Record};
use super::role::{self, Proxies, ProxyRole, Role};
use super::workload::{Program, SPEAKER_LABEL, Workload};
use crate::config::{AgentConfig, ProxyMode};
use crate::other_proxy::{self, Health};
use crate::remembered;

/// The interval for recomputing the agent's `--coexist` role, to poll another service proxy's health or to retry a failed API request.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long an agent with the role `proxy: fallback` waits for kube-proxy to restart. kube-proxy's rules keep forwarding meanwhile.
const RESTART_TIME: Duration = Duration::from_secs(30);
const METALLB_METRICS_PORT: u16 = 7472;
/// The state file that records that ferrolb may become this node's service proxy ([`Proxies::is_successor`]). The file stores the Node's
/// UID, so that it is ignored if the machine joins another cluster.
const SUCCESSOR_FILE: &str = "successor.json";

pub(super) struct Observer<'a> {
    client: &'a Client,
    args: &'a AgentConfig,
    me: &'a str,
    namespace: &'a str,
    has_server: bool,
    record: Followed<Record>,
    kube_proxy: Followed<Workload>,
    metallb_speakers: Followed<Workload>,
    node: Followed<OwnNode>,
    /// The kube-proxy settings of the k3s or RKE2 servers, which only a worker watches.
    servers: Option<Followed<BuiltIn>>,
    successor: watch::Sender<Option<String>>,
    last_answer: Option<Instant>,
    /// Whether ferrolb's proxy rules may be in the kernel. Once they are found missing, stays false until ferrolb is the proxy.
    has_own_rules: bool,
    has_speaker: watch::Sender<bool>,
    keeps_foreign: watch::Sender<bool>,
}

impl<'a> Observer<'a> {
    /// Starts the API watches that decide the agent's `--coexist` role. `has_server`: the API server's direct address is configured.
    pub(super) fn start(
        client: &'a Client,
        args: &'a AgentConfig,
        me: &'a str,
        has_server: bool,
    ) -> Self {
        let [system, kube_proxy, _] = KUBEADM;
        let agents = args.agents.as_ref();
        let namespace = agents.map_or(client.default_namespace(), |key| key.namespace());
        let file = args.state.join(SUCCESSOR_FILE);
        Self {
            client,
            args,
            me,
            namespace,
            has_server,
            record: follow::record(client, namespace),
            kube_proxy: follow::workloads(client, "DaemonSet", system, Some(kube_proxy)),
            metallb_speakers: follow::speakers(client, &args.namespace),
            node: follow::own_node(client, me),
            servers: None,
            successor: remembered::keep(file.clone(), remembered::read(&file)),
            last_answer: None,
            has_own_rules: true,
            has_speaker: watch::Sender::default(),
            keeps_foreign: watch::Sender::default(),
        }
    }

    /// Subscribes to whether a MetalLB speaker DaemonSet selects this node.
    pub(super) fn has_speaker(&self) -> watch::Receiver<bool> {
        self.has_speaker.subscribe()
    }

    /// Subscribes to whether other controllers may still assign load-balancer IPs.
    pub(super) fn keeps_foreign(&self) -> watch::Receiver<bool> {
        self.keeps_foreign.subscribe()
    }

    /// Computes the agent's next `--coexist` role after `current`. The error names the objects that have not been listed yet.
    pub(super) async fn role(&mut self, current: Option<Role>) -> Result<Role, String> {
        let node = self.node.borrow().clone()?.pop().unwrap_or_default();
        let record = self.record.borrow().clone()?.pop().unwrap_or_default();
        let mut speakers = self.metallb_speakers.borrow().clone()?;
        speakers.retain(|set| {
            set.program == Program::MetalLbSpeaker && set.class() == self.args.class.as_deref()
        });
        let speaker = speakers.iter().find(|set| set.selects(&node.labels));
        self.has_speaker.send_replace(speaker.is_some());
        send_if_changed(
            &self.keeps_foreign,
            record.allocation() != Some(Holder::Ferrolb),
        );

        let proxy_now = current.map(|role| role.proxy);
        let proxy = self.proxy(&node, record.proxy(self.me), proxy_now).await?;
        let has_choice = self.args.proxy == ProxyMode::Auto && proxy != ProxyRole::Other;
        let announces_now = current.is_some_and(|role| role.announces);
        let announces = match record.announcement() {
            Some(holder) => holder == Holder::Ferrolb,
            None => speakers
                .iter()
                .all(|set| role::announces(set, &node.labels, announces_now)),
        };
        // Whether MetalLB's speaker may have BGP sessions on this node. A migration sets `SPEAKER_LABEL` only if MetalLB has BGP peers.
        let may_peer =
            |set: &Workload| !set.is_migrating() || node.labels.contains_key(SPEAKER_LABEL);
        let metrics_port = self.args.metrics.map(|at| at.port());
        Ok(Role {
            proxy,
            datapath: record.datapath(self.me).filter(|_| has_choice),
            announces,
            yields_sessions: announces && speaker.is_some_and(may_peer),
            yields_metrics_port: speaker.is_some() && metrics_port == Some(METALLB_METRICS_PORT),
        })
    }

    async fn proxy(
        &mut self,
        node: &OwnNode,
        recorded: Option<Holder>,
        current: Option<ProxyRole>,
    ) -> Result<ProxyRole, String> {
        let set = self.kube_proxy.borrow().clone()?.pop();
        if current.is_none() && recorded.is_none() && !other_proxy::has_own_rules().await {
            self.verify_succession(node).await?;
        }
        let mut seen = Proxies {
            recorded,
            is_selected: set.as_ref().is_some_and(|set| set.selects(&node.labels)),
            is_built_in: self.is_built_in(node)?,
            is_successor: self.successor.borrow().as_ref() == Some(&node.uid)
                || current == Some(ProxyRole::Ours)
                || set.is_some_and(|set| set.is_restricted()),
            other: Health::Silent,
            has_own_rules: false,
        };
        let mut role = ProxyRole::Other;
        if self.args.proxy.is_ours() {
            self.has_own_rules = current.is_some_and(|role| role != ProxyRole::Other)
                || self.has_own_rules && other_proxy::has_own_rules().await;
            seen.has_own_rules = self.has_own_rules;
            // Skip the health check while ferrolb is the proxy, because the agent itself would respond on kube-proxy's port.
            if current != Some(ProxyRole::Ours) {
                seen.other = self.other_health(recorded).await;
            }
            if current.is_none() && seen.needs_evidence() {
                seen.is_successor = seen.has_own_rules
                    || self.has_server
                        && evidence::has_no_proxy(self.client, self.namespace).await?;
            }
            role = role::proxy(seen);
        }
        if recorded.is_some_and(|holder| holder != Holder::Ferrolb) {
            send_if_changed(&self.successor, None);
        } else if role == ProxyRole::Ours || self.has_server && seen.is_declared() {
            send_if_changed(&self.successor, Some(node.uid.clone()));
        }
        Ok(role)
    }

    /// Rechecks at startup whether ferrolb may become the node's proxy (`SUCCESSOR_FILE`), because the proxy may have changed while no
    /// agent ran.
    async fn verify_succession(&self, node: &OwnNode) -> Result<(), String> {
        if self.has_server
            && node.built_in.is_some()
            && other_proxy::rules_of_kube_proxy()
                .await
                .is_some_and(|rules| !rules.is_empty())
        {
            send_if_changed(&self.successor, Some(node.uid.clone()));
        } else if self.successor.borrow().is_some()
            && evidence::serves_cluster_ips(self.client).await?
        {
            send_if_changed(&self.successor, None);
        }
        Ok(())
    }

    fn is_built_in(&mut self, node: &OwnNode) -> Result<bool, String> {
        if node.built_in != Some(BuiltIn::AsOnServers) {
            return Ok(node.built_in == Some(BuiltIn::Enabled));
        }
        let servers = self
            .servers
            .get_or_insert_with(|| follow::servers(self.client));
        let settings = servers.borrow().clone()?;
        Ok(settings.is_empty() || settings.contains(&BuiltIn::Enabled))
    }

    async fn other_health(&mut self, recorded: Option<Holder>) -> Health {
        let Some(at) = self.args.other_proxy else {
            return Health::Silent;
        };
        let health = other_proxy::health(at, self.has_own_rules).await;
        if health != Health::Silent {
            self.last_answer = Some(Instant::now());
        } else if recorded == Some(Holder::Fallback)
            && self
                .last_answer
                .is_some_and(|at| at.elapsed() < RESTART_TIME)
        {
            return Health::Unready;
        }
        health
    }

    /// Waits until a watched object changes. Cancel safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.record.changed() => {}
            Ok(()) = self.node.changed() => {}
            Ok(()) = self.kube_proxy.changed() => {}
            Ok(()) = self.metallb_speakers.changed() => {}
            Some(()) = async { self.servers.as_mut()?.changed().await.ok() } => {}
            else => std::future::pending().await,
        }
    }

    pub(super) async fn next_role(&mut self, current: Role) -> Role {
        let mut polls = self.args.proxy.is_ours() && current.proxy != ProxyRole::Ours;
        loop {
            tokio::select! {
                () = self.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL), if polls => {}
            }
            if let Ok(role) = self.role(Some(current)).await
                && role != current
            {
                // A role change restarts the agent, which then announces no VIP until it has listed all objects. So wait until the API
                // server responds: on k3s, stopping kube-proxy also stops the API server.
                if self.client.apiserver_version().await.is_ok() {
                    return role;
                }
                polls = true;
            }
        }
    }
}
