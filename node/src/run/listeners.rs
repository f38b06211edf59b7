//! The agent's health and metrics ports, and the readiness that they report.

use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::object::Object;
use ferrolb_api::problem::Problem;
use ferrolb_proxy::snapshot::ServiceStatus;

use crate::bgp::readiness::Readiness;
use crate::coexist::launch::Launch;
use crate::health::{Health, HealthServer};
use crate::identity::Identity;
use crate::metrics::Exporter;
use crate::parts::Parts;

pub(super) struct Listeners {
    health: HealthServer,
    exporter: Option<Exporter>,
    bgp: Readiness,
    /// Whether the agent may bind the Services' health check node ports. False if they must stay free for kube-proxy.
    has_proxy_ports: bool,
}

impl Listeners {
    pub(super) fn new(health: HealthServer, exporter: Option<Exporter>, launch: &Launch) -> Self {
        Self {
            health,
            exporter,
            bgp: Readiness::new(launch.speaks_bgp()),
            has_proxy_ports: launch.has_proxy_ports(),
        }
    }

    /// Applies object changes to the health checks, `/configz` and BGP readiness.
    pub(super) fn apply(&mut self, batch: &Batch, me: &str) {
        for change in &batch.changes {
            self.health.follow(change, me);
            if let Change::Upsert(Object::ProxyConfig(config)) = change
                && let Some(exporter) = &self.exporter
            {
                exporter.configured(config);
            }
        }
        self.bgp.follow(batch, me);
    }

    /// Binds the health check node ports to the node's current IPs.
    pub(super) fn bind(&mut self, parts: &Parts, identity: &Identity) {
        let local = parts.interfaces.borrow().addresses.clone();
        self.health.listen(&local, identity.addresses());
    }

    /// Updates the health check node ports of the changed Services.
    pub(super) fn update_services(&mut self, changes: &Delta<ObjectKey, Arc<ServiceStatus>>) {
        for (key, status) in changes.iter().filter(|_| self.has_proxy_ports) {
            self.health.service(key, status.as_deref().and_then(health));
        }
    }

    /// Updates the node's readiness, and retries the health and metrics ports that could not be opened.
    pub(super) fn tick(&mut self, parts: &mut Parts, now: Instant) {
        let served = parts.proxy.as_mut().is_none_or(|proxy| {
            proxy.watchdog.look(now);
            proxy.snapshot.borrow().is_well(now) && !proxy.watchdog.is_stuck()
        });
        let is_ready = served && parts.speaker.snapshot.borrow().settled && self.bgp.is_ready();
        self.health.node(is_ready, now);
        self.health.retry_bind(now);
        if let Some(exporter) = &mut self.exporter {
            exporter.retry_bind(now);
        }
    }

    /// The problems about health and metrics ports that cannot be opened, and about a BGP configuration that keeps the node unready.
    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let metrics = self.exporter.as_ref().and_then(Exporter::problem);
        let ports = self.health.problems().chain(metrics);
        ports.chain(self.bgp.problem())
    }
}

/// The health of a Service, if it has a health check node port.
fn health(status: &ServiceStatus) -> Option<Health> {
    Some(Health {
        port: status.health_check_node_port?,
        local: status.ready_here,
        programmed: status.programmed,
    })
}
