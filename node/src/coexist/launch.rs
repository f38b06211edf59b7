//! The role-dependent inputs with which an agent's components start, besides their configuration.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::Problem;
use ferrolb_api::proxy_config::{HEALTHZ_PORT, METRICS_PORT};
use tokio::sync::watch;

use super::role::{ProxyRole, Role};
use crate::config::{AgentConfig, ProxyMode};
use crate::stale_rules::is_about_kube_proxy;

/// A `loadBalancerClass` that no Service can have, so that the agent leaves all Services to another load balancer.
pub(crate) const NO_CLASS: &str = "(none while MetalLB runs)";
/// In a takeover from MetalLB, how long each agent handles only the VIPs that MetalLB announces from its node, so that no VIP moves.
const INHERIT_TIME: Duration = Duration::from_secs(5);
/// How long a MetalLB speaker may keep running after its DaemonSet was stopped.
const SPEAKER_EXIT_TIME: Duration = Duration::from_secs(5);

/// The `--coexist` role with which the agent's components start. The default is an agent without `--coexist`.
#[derive(Debug, Default)]
pub(crate) struct Launch {
    pub(crate) role: Option<Role>,
    /// Why the agent is fully or partly on standby. See [`Role::reason`].
    pub(crate) reason: Option<&'static str>,
    /// The API server's direct address is configured.
    pub(crate) has_server: bool,
    /// Whether other controllers may still assign load-balancer IPs.
    pub(crate) keeps_foreign: Option<watch::Receiver<bool>>,
    /// Whether a MetalLB speaker DaemonSet selects this node.
    pub(crate) has_speaker: Option<watch::Receiver<bool>>,
    pub(crate) inheritance: Option<Inheritance>,
    /// The agent has just become the proxy, so it removes kube-proxy's rules after its own first sync.
    pub(crate) replaces_kube_proxy: bool,
}

impl Launch {
    /// Whether the agent can reach the API server without a ClusterIP.
    pub(crate) fn knows_server(&self) -> bool {
        self.has_server || ferrolb_source::internal::knows_api_servers()
    }

    pub(crate) fn announces(&self) -> bool {
        self.role.is_none_or(|role| role.announces)
    }

    pub(crate) fn speaks_bgp(&self) -> bool {
        self.role
            .is_none_or(|role| role.announces && !role.yields_sessions)
    }

    /// Disables the settings in `args` that the agent's `--coexist` role does not allow.
    pub(super) fn restrict(&self, mut args: AgentConfig) -> AgentConfig {
        if self.role.is_some_and(|role| role.proxy == ProxyRole::Other) {
            args.proxy = ProxyMode::None;
        }
        if let Some(datapath) = self.role.and_then(|role| role.datapath) {
            args.proxy = datapath;
        }
        if !self.announces() {
            args.class = Some(NO_CLASS.to_owned());
        }
        args.healthz = args.healthz.filter(|at| self.may_open(*at));
        args.metrics = args.metrics.filter(|at| self.may_open(*at));
        if self.role.is_some_and(|role| role.yields_metrics_port) {
            args.metrics = None;
        }
        args
    }

    /// Whether the agent may bind the Services' health check node ports. False whenever kube-proxy may start on this node, because
    /// kube-proxy would retry a failed bind only at its next sync.
    pub(crate) fn has_proxy_ports(&self) -> bool {
        self.role.is_none_or(|role| role.proxy == ProxyRole::Ours)
    }

    /// The proxy's problems, without those that are part of a handover to or from kube-proxy.
    pub(crate) fn unexpected_problems(&self, problems: &[Problem]) -> Vec<Problem> {
        let is_unexpected = |p: &&Problem| self.has_proxy_ports() || !is_about_kube_proxy(p);
        problems.iter().filter(is_unexpected).cloned().collect()
    }

    /// Whether the agent may listen on `at`. The agent binds kube-proxy's ports only while it is the proxy.
    pub(crate) fn may_open(&self, at: SocketAddr) -> bool {
        self.has_proxy_ports() || ![HEALTHZ_PORT, METRICS_PORT].contains(&at.port())
    }

    /// Resolves once this agent may write its node's ServiceL2Status and ServiceBGPStatus objects. While a MetalLB speaker runs on the
    /// node, the two would delete each other's objects.
    pub(crate) fn may_write_statuses(&self) -> impl Future<Output = ()> + use<> {
        let (announces, has_speaker) = (self.announces(), self.has_speaker.clone());
        async move {
            if !announces {
                std::future::pending::<()>().await;
            }
            if let Some(mut has_speaker) = has_speaker.filter(|has| *has.borrow()) {
                let _ = has_speaker.wait_for(|has| !has).await;
                tokio::time::sleep(SPEAKER_EXIT_TIME).await;
            }
        }
    }
}

/// In a takeover from MetalLB, keeps each VIP on its current node, so that connections survive. At first ferrolb's speaker sees only the
/// Services that MetalLB announces from this node; otherwise the first agent to start would take all VIPs.
#[derive(Debug)]
pub(crate) struct Inheritance {
    services: BTreeSet<ObjectKey>,
    deferred: Vec<Change>,
    until: Option<Instant>,
}

impl Inheritance {
    pub(super) fn of(services: BTreeSet<ObjectKey>) -> Self {
        Self {
            services,
            deferred: Vec::new(),
            until: None,
        }
    }

    /// The VIPs in `changes` that belong to the Services that MetalLB announces from this node.
    pub(crate) fn addresses(&self, changes: &[Change]) -> Vec<IpAddr> {
        let own = changes.iter().filter_map(|change| match change {
            Change::Upsert(Object::Service(service)) if self.services.contains(&service.key) => {
                Some(service.vips())
            }
            _ => None,
        });
        own.flatten().collect()
    }

    /// In a takeover from MetalLB, hides from the speaker for [`INHERIT_TIME`] the Services that MetalLB does not announce from this node.
    pub(crate) fn filter_changes(&mut self, mut changes: Vec<Change>, now: Instant) -> Vec<Change> {
        if now >= *self.until.get_or_insert(now + INHERIT_TIME) {
            changes.splice(..0, std::mem::take(&mut self.deferred));
            return changes;
        }
        let is_of_others = |change: &mut Change| match change {
            Change::Upsert(Object::Service(service)) => !self.services.contains(&service.key),
            Change::Remove(Kind::Service, key) => !self.services.contains(key),
            _ => false,
        };
        self.deferred.extend(changes.extract_if(.., is_of_others));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_services_of_other_nodes_come_later_and_in_their_order() {
        let key = |name: &str| ObjectKey::new("shop", name);
        let gone = |name| Change::Remove(Kind::Service, key(name));
        let (mut inheritance, now) = (Inheritance::of([key("own")].into()), Instant::now());
        assert_eq!(
            inheritance.filter_changes(vec![gone("a"), gone("own")], now),
            [gone("own")]
        );
        assert_eq!(
            inheritance.filter_changes(vec![gone("b")], now + INHERIT_TIME),
            [gone("a"), gone("b")]
        );
        assert_eq!(
            inheritance.filter_changes(Vec::new(), now + INHERIT_TIME),
            []
        );
    }
}
