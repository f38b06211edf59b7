//! Reads the Leases of agents and controllers: who is alive, and which problems each reports.

use std::collections::BTreeMap;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::Object;
use ferrolb_controller::cluster::lease::{self, ReportedOwners};
use ferrolb_controller::internal::ReportedProblem;
use ferrolb_node::internal::status::read_report;
use ferrolb_node::publish::heartbeat::{PROXY, PROXY_REASON};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client};

/// The Lease of each node's agent, by node.
pub(crate) type Heartbeats = BTreeMap<String, Heartbeat>;

/// The content of an agent's or controller's Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(super) namespace: Option<String>,
    pub(super) holder: Option<String>,
    pub(super) version: Option<String>,
    pub(super) proxy: Option<String>,
    pub(super) proxy_reason: Option<String>,
    pub(super) heard_seconds_ago: Option<u64>,
    /// The Lease holder's reported problems and IP conflicts. `None` if the holder is dead.
    pub(super) report: Option<LiveReport>,
}

/// The problems and IP conflicts published in a Lease, which are valid only while the Lease holder is alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LiveReport {
    pub(super) problems: Vec<ReportedProblem>,
    /// The IPs that the agent found in use by other LAN hosts.
    pub(super) found: ReportedOwners,
}

impl Heartbeat {
    /// Reads a Lease whose holder counts as alive for `lifetime` seconds after a renewal.
    pub(super) fn new(lease: Lease, lifetime: i64, now: Timestamp) -> Self {
        let spec = lease.spec.unwrap_or_default();
        let annotations = lease.metadata.annotations.unwrap_or_default();
        let value = |name| annotations.get(name).cloned();
        let ago = spec.renew_time.map(|at| now.duration_since(at.0).as_secs());
        let holder = spec.holder_identity.filter(|name| !name.is_empty());
        let is_alive = holder.is_some() && ago.is_some_and(|ago| ago <= lifetime);
        Self {
            namespace: lease.metadata.namespace,
            holder,
            version: value(lease::VERSION),
            proxy: value(PROXY),
            proxy_reason: value(PROXY_REASON),
            // The Lease holder's clock may be ahead.
            heard_seconds_ago: ago.map(|seconds| u64::try_from(seconds).unwrap_or(0)),
            report: is_alive.then(|| LiveReport {
                problems: read_report(&annotations),
                found: lease::parse(&value(lease::FOUND).unwrap_or_default()),
            }),
        }
    }

    /// Whether the Lease holder is alive.
    pub(crate) fn is_fresh(&self) -> bool {
        self.report.is_some()
    }

    /// The problems that the Lease holder reports. Empty if the holder is dead.
    pub(super) fn problems(&self) -> &[ReportedProblem] {
        self.report.as_ref().map_or(&[], |report| &report.problems)
    }
}

/// Lists the Leases of the agents.
pub(crate) async fn heartbeats(client: &Client) -> Result<Heartbeats, kube::Error> {
    let (label, value) = lease::LABEL;
    let of_agents = ListParams::default().labels(&format!("{label}={value}"));
    let leases = Api::<Lease>::all(client.clone()).list(&of_agents).await?;
    let now = Timestamp::now();
    let has_moved = may_have_moved(&leases.items, now) && !has_usual_agents(client).await?;
    Ok(of_one_installation(leases.items, has_moved)
        .into_iter()
        .filter_map(|lease| heartbeat_of(lease, now))
        .collect())
}

/// The agents' default namespace.
const AGENTS_NAMESPACE: &str = "ferrolb-system";
/// The headless Service that selects the agents' pods.
const AGENTS_SERVICE: &str = "ferrolb-node";

fn is_usual(lease: &Lease) -> bool {
    lease.metadata.namespace.as_deref() == Some(AGENTS_NAMESPACE)
}

/// Whether there are agent Leases outside `ferrolb-system`, and no agent renews one in `ferrolb-system`.
pub(super) fn may_have_moved(leases: &[Lease], now: Timestamp) -> bool {
    let is_fresh =
        |lease: &Lease| heartbeat_of(lease.clone(), now).is_some_and(|(_, says)| says.is_fresh());
    !leases.iter().all(is_usual) && !leases.iter().filter(|l| is_usual(l)).any(is_fresh)
}

/// Whether the agents' headless Service is in `ferrolb-system`. Unlike the Leases, the Service is deleted by an uninstall.
async fn has_usual_agents(client: &Client) -> Result<bool, kube::Error> {
    let named = ListParams::default().fields(&format!("metadata.name={AGENTS_SERVICE}"));
    let services = Api::<Service>::namespaced(client.clone(), AGENTS_NAMESPACE);
    Ok(!services.list(&named).await?.items.is_empty())
}

/// Keeps only the Leases in `ferrolb-system`, so that a Lease in another namespace cannot impersonate an agent. If the agents are installed
/// elsewhere (`has_moved`), keeps only the Leases outside `ferrolb-system`.
pub(super) fn of_one_installation(mut leases: Vec<Lease>, has_moved: bool) -> Vec<Lease> {
    leases.retain(|lease| is_usual(lease) != has_moved);
    leases
}

/// The node and the content of an agent's Lease.
pub(super) fn heartbeat_of(lease: Lease, now: Timestamp) -> Option<(String, Heartbeat)> {
    let lifetime = lease.spec.as_ref()?.lease_duration_seconds.unwrap_or(0);
    let heartbeat = Heartbeat::new(lease, lifetime.into(), now);
    Some((heartbeat.holder.clone()?, heartbeat))
}

/// The namespace of the agents' Service, or `None` if the agents do not run in pods. Prefers the namespace with the agents' Leases, then
/// `ferrolb-system`.
pub(super) fn agents_namespace(first: &Batch, heartbeats: Option<&Heartbeats>) -> Option<String> {
    let of_leases = heartbeats.and_then(|all| all.values().next()?.namespace.as_deref());
    let candidates = first.changes.iter().filter_map(|change| match change {
        Change::Upsert(Object::Service(s)) if s.key.name() == AGENTS_SERVICE => {
            Some(s.key.namespace())
        }
        _ => None,
    });
    let best = candidates.max_by_key(|name| (Some(*name) == of_leases, *name == AGENTS_NAMESPACE));
    best.map(str::to_owned)
}
