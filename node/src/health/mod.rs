//! Serves HTTP health checks: per Service for cloud and hardware load balancers (`spec.healthCheckNodePort`), and per node for the kubelet
//! and administrators (`/healthz`, `/livez`). The ports, paths and responses match kube-proxy's.
//!
//! [`index`] decides which port answers for which Service, and [`http`] builds the answers. This module connects the two.

mod http;
mod index;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_api::proxy_config::NodePortAddresses;
use ferrolb_proxy::surroundings::is_link_local;
use k8s_openapi::jiff::Timestamp;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::warn;

use self::http::{Answer, NodeHealth};
pub(crate) use self::index::Health;
use self::index::PortIndex;
use crate::descriptors;
use crate::http::{Connections, Port, as_kube_proxy};

/// The delay between attempts to bind a health check port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The spare file descriptors budgeted per health check listener. Besides its own socket, a listener needs descriptors for waiting and
/// active connections.
const OPEN_FILES_PER_PORT: usize = 8;
/// The maximum number of connections across all Services' health check ports.
const MAX_CONNECTIONS: usize = 1024;

/// The listeners of one health check port, and their current response.
#[derive(Debug)]
struct OpenPort {
    answer: watch::Sender<Answer>,
    _ports: Vec<Port>,
}

/// The metric label for an HTTP status code.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CodeLabel {
    code: u16,
}

/// Counts `/healthz` and `/livez` responses, as kube-proxy does. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthCheckCounters {
    healthz: Family<CodeLabel, Counter>,
    livez: Family<CodeLabel, Counter>,
}

impl HealthCheckCounters {
    fn answered(&self, path: &str, code: u16) {
        let family = match path {
            "/healthz" => &self.healthz,
            "/livez" => &self.livez,
            _ => return,
        };
        family.get_or_create(&CodeLabel { code }).inc();
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let kube = registry.sub_registry_with_prefix("kubeproxy");
        for (name, help, family) in [
            (
                "proxy_healthz",
                "Responses from /healthz, by HTTP status",
                &self.healthz,
            ),
            (
                "proxy_livez",
                "Responses from /livez, by HTTP status",
                &self.livez,
            ),
        ] {
            kube.register(name, help, family.clone());
        }
    }
}

/// Serves the health check ports of the node and its Services. Requires a tokio runtime.
#[derive(Debug)]
pub(crate) struct HealthServer {
    index: PortIndex,
    /// The `nodePortAddresses` setting, which selects the listen IPs in `listen_addresses`.
    serve: NodePortAddresses,
    listen_addresses: Vec<IpAddr>,
    served: BTreeMap<u16, OpenPort>,
    /// The maximum number of listening sockets for Service health checks.
    max_sockets: usize,
    connections: Connections,
    /// The cause and fix for each health check port that could not be opened.
    failed: BTreeMap<u16, String>,
    /// The node's `/healthz` addresses, each with its listener or bind error.
    node: Vec<(SocketAddr, Result<OpenPort, String>)>,
    /// The Node object of this node is being deleted, or is gone.
    is_node_leaving: bool,
    health_checks: HealthCheckCounters,
    /// When to retry binding the health check ports that failed.
    next: Option<Instant>,
}

impl Default for HealthServer {
    /// Serves Service health checks on all IPs, with no `/healthz` port for the node.
    fn default() -> Self {
        let max_sockets = descriptors::spare_files() / OPEN_FILES_PER_PORT;
        Self {
            max_sockets,
            connections: Connections::at_most(max_sockets.min(MAX_CONNECTIONS)),
            index: PortIndex::default(),
            serve: NodePortAddresses::All,
            listen_addresses: vec![Ipv6Addr::UNSPECIFIED.into()],
            served: BTreeMap::new(),
            failed: BTreeMap::new(),
            node: Vec::new(),
            is_node_leaving: false,
            health_checks: HealthCheckCounters::default(),
            next: None,
        }
    }
}

impl HealthServer {
    /// Creates a health check server with the node's `/healthz` and `/livez` at `address`. The node counts as unhealthy until
    /// [`HealthServer::node`] says otherwise.
    pub(crate) fn at(address: Option<SocketAddr>) -> Self {
        let mut server = Self::default();
        if let Some(address) = address {
            server.answer_at(address);
        }
        server
    }

    /// Answers the node's health checks at one more address, unless its port is 0 or open already.
    pub(crate) fn answer_at(&mut self, address: SocketAddr) {
        if address.port() == 0 || self.node.iter().any(|(at, _)| at.port() == address.port()) {
            return;
        }
        let served = open(
            &[address],
            starting(),
            &self.health_checks,
            &Connections::default(),
        );
        if let Err(why) = &served {
            warn!("{}", healthz_bind_error(address, why));
        }
        self.node.push((address, served));
    }

    pub(crate) fn health_checks(&self) -> &HealthCheckCounters {
        &self.health_checks
    }

    /// Records whether this node is healthy. Call this on every iteration of the main loop, because it also proves liveness.
    pub(crate) fn node(&self, healthy: bool, now: Instant) {
        for served in self.node.iter().flat_map(|(_, served)| served) {
            // Update the node's health without notifying receivers, because the HTTP handler reads the value on each request.
            served.answer.send_if_modified(|answer| {
                *answer = Answer::Node(NodeHealth {
                    healthy,
                    eligible: !self.is_node_leaving,
                    seen: (now, Timestamp::now()),
                });
                false
            });
        }
    }

    /// Applies changes to `nodePortAddresses` and to this node's Node object, whose deletion makes the node ineligible for traffic.
    pub(crate) fn follow(&mut self, change: &Change, me: &str) {
        match change {
            Change::Upsert(Object::ProxyConfig(config)) => {
                self.serve.clone_from(&config.node_port_addresses);
            }
            Change::Upsert(Object::Node(node)) if node.name == me => {
                self.is_node_leaving = node.leaving
            }
            Change::Remove(Kind::Node, key) if key.name() == me => self.is_node_leaving = true,
            _ => {}
        }
    }

    /// Binds the Service health check ports to the IPs that serve node ports. `local` has the interface IPs, and `own` the IPs from the
    /// Node object or `--node-ip`.
    pub(crate) fn listen(&mut self, local: &BTreeSet<IpAddr>, own: &[IpAddr]) {
        let listen_addresses = match &self.serve {
            NodePortAddresses::All => vec![Ipv6Addr::UNSPECIFIED.into()],
            some => {
                // Skip link-local IPs: they serve no node ports, and cannot be bound without naming an interface.
                let served = |a: &&IpAddr| !is_link_local(**a) && some.serve(**a, own.contains(a));
                let listen_addresses = local.iter().filter(served);
                listen_addresses.copied().collect()
            }
        };
        if self.listen_addresses != listen_addresses {
            self.listen_addresses = listen_addresses;
            let served = std::mem::take(&mut self.served).into_keys();
            let ports: BTreeSet<u16> = served.chain(self.failed.keys().copied()).collect();
            ports.into_iter().for_each(|port| self.reconcile_port(port));
        }
    }

    /// Updates a Service's health. `None` means that it has no health check port.
    pub(crate) fn service(&mut self, key: &ObjectKey, health: Option<Health>) {
        for port in self.index.update(key, health) {
            self.reconcile_port(port);
        }
    }

    /// Opens or closes a health check node port, or updates its response.
    fn reconcile_port(&mut self, port: u16) {
        let Some((service, health)) = self.index.answer(port) else {
            self.served.remove(&port);
            self.failed.remove(&port);
            return;
        };
        let answer = Answer::service(service, health);
        if let Some(served) = self.served.get(&port) {
            served.answer.send_replace(answer);
            return;
        }
        let listen_addresses: Vec<SocketAddr> = self
            .listen_addresses
            .iter()
            .map(|a| (*a, port).into())
            .collect();
        let opened = if (self.served.len() + 1) * listen_addresses.len() <= self.max_sockets {
            open(
                &listen_addresses,
                answer,
                &self.health_checks,
                &self.connections,
            )
            .map_err(|why| format!("{why}: stop the process that uses the port"))
        } else {
            Err("The agent reserves its remaining file descriptors for other work: raise the hard limit on open files (`ulimit -Hn`)".to_owned())
        };
        match opened {
            Ok(served) => {
                self.failed.remove(&port);
                self.served.insert(port, served);
            }
            Err(why) => {
                if self.failed.insert(port, why.clone()).as_ref() != Some(&why) {
                    warn!("Service {service}: {}", service_port_error(port, &why));
                }
            }
        }
    }

    /// Retries binding the failed health check ports, at most once per `BIND_RETRY_INTERVAL`.
    pub(crate) fn retry_bind(&mut self, now: Instant) {
        if self.next.is_some_and(|next| now < next) {
            return;
        }
        self.next = Some(now + BIND_RETRY_INTERVAL);
        let failed: Vec<u16> = self.failed.keys().copied().collect();
        failed
            .into_iter()
            .for_each(|port| self.reconcile_port(port));
        for (address, node) in self.node.iter_mut().filter(|(_, node)| node.is_err()) {
            *node = open(
                &[*address],
                starting(),
                &self.health_checks,
                &Connections::default(),
            );
        }
    }

    /// The bind failures and conflicts of the health check ports.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let failed = self.failed.iter().filter_map(|(port, why)| {
            let (service, _) = self.index.answer(*port)?;
            Some(of_service(service, service_port_error(*port, why)))
        });
        let second = self.index.port_conflicts().map(|(service, port, first)| {
            let text = format!(
                "port {port} already answers health checks for Service {first}: give this Service another healthCheckNodePort"
            );
            of_service(service, text)
        });
        let node = self.node.iter().filter_map(|(address, served)| {
            let text = healthz_bind_error(*address, served.as_ref().err()?);
            let problem = Problem::new(
                Subject::part(Part::Proxy),
                Cause::reported(kinds::NO_HEALTH_PORT, text),
            );
            Some(problem.field("--healthz-bind-address"))
        });
        failed.chain(second).chain(node)
    }
}

fn of_service(service: &ObjectKey, text: String) -> Problem {
    let subject = Subject::object_of(Kind::Service, service.clone());
    Problem::new(subject, Cause::reported(kinds::NO_HEALTH_PORT, text))
        .field("spec.healthCheckNodePort")
}

fn service_port_error(port: u16, why: &str) -> String {
    format!(
        "health check port {port} cannot be opened on this node, so load balancers cannot check the Service here. {why}"
    )
}

fn healthz_bind_error(address: SocketAddr, why: &str) -> String {
    format!(
        "this node cannot listen on {address} ({why}), so it stays unready: stop kube-proxy if it is still running, or set a different bind address"
    )
}

/// The initial, unready health state of the node.
fn starting() -> Answer {
    Answer::Node(NodeHealth {
        healthy: false,
        eligible: true,
        seen: (Instant::now(), Timestamp::now()),
    })
}

/// Opens listeners that serve `answer` on all of `listen_addresses`.
fn open(
    listen_addresses: &[SocketAddr],
    answer: Answer,
    health_checks: &HealthCheckCounters,
    connections: &Connections,
) -> Result<OpenPort, String> {
    let of_node = matches!(answer, Answer::Node(_));
    let (answer, told) = watch::channel(answer);
    let ports = listen_addresses.iter().map(|address| {
        let (told, health_checks) = (told.clone(), health_checks.clone());
        crate::http::open_for(
            connections.clone(),
            as_kube_proxy(*address),
            move |_, path| {
                let now = (Instant::now(), Timestamp::now());
                let answer = told.borrow().clone();
                let reply = answer.response(path, now);
                if of_node {
                    health_checks.answered(path, reply.status().as_u16());
                }
                reply
            },
        )
    });
    let ports = ports.collect::<Result<Vec<Port>, String>>()?;
    Ok(OpenPort {
        answer,
        _ports: ports,
    })
}

#[cfg(test)]
mod tests;
