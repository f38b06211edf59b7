//! `ferrolb status --kubeconfig FILE`: the state of a whole cluster, as its API shows it.
//!
//! It lists once what the daemons watch. The announcers come from the ServiceL2Status objects that the nodes write, the problems of a
//! node from its Lease, and the reasons why no node announces a Service from the events of the elected member. [`compose`] is pure.

mod bgp;
mod controller;
mod heartbeat;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::crd::l2_status::{self, L2Status};
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::family::Family;
use ferrolb_api::object::Object;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};
use ferrolb_api::reason::Reason;
use ferrolb_api::refusal::Refusal;
use ferrolb_controller::cluster::lease;
use ferrolb_controller::cluster::unused;
use ferrolb_controller::state::Settings;
use ferrolb_node::authority::{Allocation, Authority};
use ferrolb_node::observed::Observed;
use ferrolb_node::publish::heartbeat::{PROXY, PROXY_REASON};
use ferrolb_node::publish::observations::{self, OBSERVATIONS};
use ferrolb_node::publish::problems::{self, PROBLEMS};
use ferrolb_node::report::no_endpoints;
use ferrolb_node::report::service::{Programmed, check_reach, count, status};
use ferrolb_node::report::unread::unread;
use ferrolb_node::report::view::{
    AddressStatus, Agent, ClusterNode, ClusterStatus, Controller, ServiceState, ServiceStatus,
};
use ferrolb_source::Source;
use ferrolb_source::cluster::access::{Connection, refusal, refusal_of_custom};
use ferrolb_source::cluster::{
    ClusterSource, Settings as Watched, bgp_status_kind, l2_status_kind,
};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt};

use self::heartbeat::{Heartbeat, Heartbeats};
use crate::api;
use crate::error::Error;
use crate::problem::is_reported_as;
use crate::status::args::{Scope, Target};

/// The limit for all lists.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check whether a list was refused.
const REFUSAL_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The reporting component of the nodes' events.
const REPORTING_COMPONENT: &str = "ferrolb-node";

/// Queries the API server.
pub(crate) fn ask(args: &Target) -> Result<ClusterStatus, Error> {
    api::runtime()?.block_on(async { gather(&connect(args).await?, &args.scope()).await })
}

/// Connects, and checks that the server answers. The source in [`gather`] would wait for an unreachable server to return, but a user
/// of this command needs the answer at once.
pub(crate) async fn connect(args: &Target) -> Result<Connection, Error> {
    api::connect(args.kubeconfig.clone().flatten(), args.context.clone()).await
}

/// Lists everything that the status needs.
pub(crate) async fn gather(connection: &Connection, args: &Scope) -> Result<ClusterStatus, Error> {
    let failed = |why: String| Error::ApiServer {
        server: connection.server.clone(),
        why,
    };
    let first = lists(&connection.client, &args.pool_namespace).await;
    let first = first.map_err(|missing| failed(missing.join("; ")))?;
    let mut reports = ClusterReports {
        server: connection.server.clone(),
        ..ClusterReports::default()
    };
    let api = Api::namespaced_with(
        connection.client.clone(),
        &args.pool_namespace,
        &l2_status_kind(),
    );
    match api.list(&ListParams::default()).await {
        Ok(list) => reports.announcers = announcers(list.items),
        Err(error) => {
            let kind = "servicel2statuses.metallb.io";
            let refusal = refusal_of_custom(&error, &format!("list {kind}"), kind);
            let consequence = Consequence::UnknownAnnouncers;
            reports
                .problems
                .push(unknown("ServiceL2Status", refusal, consequence));
        }
    }
    if first
        .changes
        .iter()
        .any(|change| change.kind().is_bgp() || is_routed_legacy(change))
    {
        let api = Api::<DynamicObject>::namespaced_with(
            connection.client.clone(),
            &args.pool_namespace,
            &bgp_status_kind(),
        );
        match api.list(&ListParams::default()).await {
            Ok(list) => {
                for (status, object) in list
                    .iter()
                    .filter_map(|object| Some((L2Status::of(&object.data)?, object)))
                {
                    reports
                        .routers
                        .entry(status.service())
                        .or_default()
                        .push((status.node, l2_status::peers(&object.data)));
                }
            }
            Err(error) => {
                let kind = "servicebgpstatuses.metallb.io";
                let refusal = refusal_of_custom(&error, &format!("list {kind}"), kind);
                reports.problems.push(unknown(
                    "ServiceBGPStatus",
                    refusal,
                    Consequence::UnknownAnnouncers,
                ));
            }
        }
    }
    let misplaced = unused::problems(&connection.client, &args.pool_namespace).await;
    reports.problems.extend(misplaced);
    match heartbeats(&connection.client).await {
        Ok(leases) => reports.heartbeats = Some(leases),
        Err(error) => {
            let refusal = refusal(&error, "list leases.coordination.k8s.io");
            let problem = unknown("Lease", refusal, Consequence::UnknownAgents);
            reports.problems.push(problem);
        }
    }
    match controller::lease(&connection.client, args.lb_class.as_deref()).await {
        Ok(lease) => {
            let lease = lease.unwrap_or_default();
            reports.gone = controller::problem(&lease, Timestamp::now());
            reports.controller = Some(controller::holder(lease, Timestamp::now()));
        }
        // Then the nodes' Leases could not be listed either, which is reported.
        Err(error) => tracing::debug!("the Lease of the controllers is not known: {error}"),
    }
    match warnings(&connection.client).await {
        Ok(told) => reports.told = told,
        Err(error) => {
            let refusal = refusal(&error, "list events");
            reports
                .problems
                .push(unknown("Event", refusal, Consequence::UnknownReasons));
        }
    }
    let settings = Settings {
        class: args.lb_class.clone(),
        api_servers: ferrolb_source::cluster::api_server::addresses(&connection.server).await,
        pool_namespace: Some(args.pool_namespace.clone()),
        ..Settings::default()
    };
    Ok(compose(first, reports, settings))
}

fn is_routed_legacy(change: &Change) -> bool {
    matches!(change, Change::Upsert(Object::LegacyConfig(config)) if !config.routes.is_empty())
}

/// The problem that reports what is not shown because a list was refused.
fn unknown(kind: &str, refusal: Refusal, consequence: Consequence) -> Problem {
    Problem::new(Subject::titled(kind), Cause::Api { refusal }).so(consequence)
}

/// All lists, or which ones are missing.
async fn lists(client: &Client, namespace: &str) -> Result<Batch, Vec<String>> {
    let mut watched = Watched::default();
    namespace.clone_into(&mut watched.namespace);
    let mut source = ClusterSource::new(client, &watched);
    let began = Instant::now();
    while began.elapsed() < LIST_TIMEOUT {
        match tokio::time::timeout(REFUSAL_POLL_INTERVAL, source.next()).await {
            Ok(Some(first)) => return Ok(first),
            Ok(None) => break,
            Err(_) => {}
        }
        // Fail at once: waiting does not cure a missing permission.
        if source.is_refused() {
            return Err(source.refusals());
        }
    }
    let mut missing = vec![format!("gave up after {} s", LIST_TIMEOUT.as_secs())];
    missing.extend(source.waits_for());
    Err(missing)
}

fn announcers(objects: Vec<DynamicObject>) -> BTreeMap<ObjectKey, Vec<(String, L2Status)>> {
    let mut announcers: BTreeMap<ObjectKey, Vec<(String, L2Status)>> = BTreeMap::new();
    for object in objects {
        if let Some(status) = L2Status::of(&object.data).filter(|status| !status.node.is_empty()) {
            let of_service = announcers.entry(status.service()).or_default();
            of_service.push((object.name_any(), status));
        }
    }
    announcers
}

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

/// Where the manifests install the agents.
const AGENTS_NAMESPACE: &str = "ferrolb-system";

fn is_usual(lease: &Lease) -> bool {
    lease.metadata.namespace.as_deref() == Some(AGENTS_NAMESPACE)
}

/// Whether there are Leases in other namespaces, and no agent renews one in the usual namespace.
fn may_have_moved(leases: &[Lease], now: Timestamp) -> bool {
    let is_fresh =
        |lease: &Lease| heartbeat_of(lease.clone(), now).is_some_and(|(_, says)| says.fresh);
    !leases.iter().all(is_usual) && !leases.iter().filter(|l| is_usual(l)).any(is_fresh)
}

/// Whether the agents' Service is in the usual namespace. Unlike their Leases, it goes with the installation.
async fn has_usual_agents(client: &Client) -> Result<bool, kube::Error> {
    let named = ListParams::default().fields("metadata.name=ferrolb-node");
    let services = Api::<Service>::namespaced(client.clone(), AGENTS_NAMESPACE);
    Ok(!services.list(&named).await?.items.is_empty())
}

/// The Leases in the namespace of the agents. Whoever may write Leases in another namespace does not speak for a node. If the agents
/// are installed elsewhere, all other Leases count.
fn of_one_installation(mut leases: Vec<Lease>, has_moved: bool) -> Vec<Lease> {
    leases.retain(|lease| is_usual(lease) != has_moved);
    leases
}

/// The node of a Lease, and what it says.
fn heartbeat_of(lease: Lease, now: Timestamp) -> Option<(String, Heartbeat)> {
    let spec = lease.spec?;
    let annotations = lease.metadata.annotations.unwrap_or_default();
    let renewed = spec.renew_time.map(|at| now.duration_since(at.0).as_secs());
    // The clock of the other machine may be ahead.
    let ago = renewed.map(|seconds| u64::try_from(seconds).unwrap_or(0));
    let lasts = u64::try_from(spec.lease_duration_seconds.unwrap_or(0)).unwrap_or(0);
    let (node, fresh) = (spec.holder_identity?, ago.is_some_and(|ago| ago <= lasts));
    let says = |name| {
        annotations
            .get(name)
            .filter(|_| fresh)
            .map_or("", String::as_str)
    };
    let heartbeat = Heartbeat {
        version: annotations.get(lease::VERSION).cloned(),
        proxy: annotations.get(PROXY).cloned(),
        proxy_reason: annotations.get(PROXY_REASON).cloned(),
        heard_seconds_ago: ago,
        fresh,
        problems: [
            problems::parse(&node, says(PROBLEMS)),
            observations::parse(&node, says(OBSERVATIONS)),
        ]
        .concat(),
        found: lease::parse(says(lease::FOUND)),
    };
    Some((node, heartbeat))
}

/// By uid of a Service: why it is not served, as a node reported it.
type Warnings = BTreeMap<String, (Reason, String)>;

async fn warnings(client: &Client) -> Result<Warnings, kube::Error> {
    let of_nodes = ListParams::default().fields(&format!(
        "involvedObject.kind=Service,reportingComponent={REPORTING_COMPONENT}"
    ));
    let events = Api::<Event>::all(client.clone()).list(&of_nodes).await?;
    Ok(last_warnings(events.items))
}

/// The last event about a Service decides: if it is not a warning, there is no complaint.
fn last_warnings(mut events: Vec<Event>) -> Warnings {
    events.sort_by_key(|e| {
        let again = e.series.as_ref().and_then(|s| s.last_observed_time.clone());
        let times = (
            again.or(e.event_time.clone()),
            e.metadata.creation_timestamp.clone(),
        );
        (times.0.map(|t| t.0), times.1.map(|t| t.0))
    });
    let mut warnings = Warnings::new();
    for event in events {
        // A recreated Service has the same name as its predecessor, so only the uid identifies it.
        let Some(uid) = event.involved_object.uid else {
            continue;
        };
        let reason = event
            .reason
            .filter(|_| event.type_.as_deref() == Some("Warning"));
        let reason = reason.and_then(|reason| serde_json::from_value(reason.into()).ok());
        match reason {
            Some(reason) => warnings.insert(uid, (reason, event.message.unwrap_or_default())),
            None => warnings.remove(&uid),
        };
    }
    warnings
}

/// What was found in addition to the objects that the daemons watch.
#[derive(Debug, Default)]
struct ClusterReports {
    server: String,
    /// Name and status of the ServiceL2Status objects for each Service.
    announcers: BTreeMap<ObjectKey, Vec<(String, L2Status)>>,
    /// The node and the peers of the ServiceBGPStatus objects for each Service.
    routers: BTreeMap<ObjectKey, Vec<(String, Vec<String>)>>,
    told: Warnings,
    /// `None`: they could not be read.
    heartbeats: Option<Heartbeats>,
    controller: Option<Controller>,
    /// That no controller is in charge.
    gone: Option<Problem>,
    problems: Vec<Problem>,
}

fn compose(first: Batch, reports: ClusterReports, settings: Settings) -> ClusterStatus {
    let mut nodes: BTreeMap<String, usize> = BTreeMap::new();
    for change in &first.changes {
        if let Change::Upsert(Object::Node(node)) = change {
            nodes.insert(node.name.clone(), 0);
        }
    }
    let mut observed = Observed::new(settings);
    let mut slices = EndpointIndex::default();
    for change in &first.changes {
        if let Change::Upsert(Object::EndpointSlice(slice)) = change {
            slices.upsert(Arc::clone(slice));
        }
    }
    observed.source(first, Instant::now());
    // The problems come first: a host in a pool is no fault of the cluster unless a Service lacks an address because of it.
    let problems = observed.problems();
    let leases = reports.heartbeats.iter().flat_map(Heartbeats::values);
    observed.add_found(leases.flat_map(|lease| lease.found.clone()).collect());
    // After the first batch these are all.
    let keys = observed.touched();
    let allocations = keys
        .iter()
        .filter_map(|key| Some((key, observed.allocation(key)?)));
    let is_known = |key: &ObjectKey| observed.allocation(key).is_some();
    let mut services: Vec<ServiceStatus> = allocations
        .map(|(key, allocation)| {
            let unread = no_endpoints::unread(&problems);
            let hint = || {
                // A cluster's EndpointSlices also list pods that are not ready.
                no_endpoints::explain(
                    &allocation.service,
                    &slices,
                    unread,
                    std::iter::empty(),
                    is_known,
                )
            };
            service(key, &allocation, &slices, &reports, &observed, hint)
        })
        .collect();
    services.extend(unread(&problems, is_known));
    services.sort_by(|a, b| a.key.cmp(&b.key));
    // A shared address counts once.
    let announced: BTreeSet<_> = services
        .iter()
        .flat_map(|s| &s.addresses)
        .flat_map(|a| {
            let routed = a
                .bgp
                .iter()
                .flat_map(|route| route.nodes.iter().map(|node| &**node));
            routed.chain(a.node.as_deref()).map(|node| (a.ip, node))
        })
        .collect();
    for (_, node) in announced {
        *nodes.entry(node.to_string()).or_default() += 1;
    }
    let heartbeats = reports.heartbeats.as_ref();
    let of_nodes = nodes.keys().filter_map(|name| heartbeats?.get(name));
    let of_nodes: Vec<Problem> = of_nodes.flat_map(|h| h.problems.clone()).collect();
    refuse_taken_ports(&mut services, &of_nodes);
    let nodes = nodes.into_iter();
    let gone = reports.gone;
    ClusterStatus {
        server: reports.server,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        controller: reports.controller,
        nodes: nodes
            .map(|(name, addresses)| node(name, addresses, heartbeats))
            .collect(),
        services,
        pools: observed.pools(),
        problems: problems
            .into_iter()
            .chain(reports.problems)
            .chain(gone)
            .chain(of_nodes)
            .collect(),
    }
}

/// Marks a Service as refused if a node reports that a program of its own listens on the Service's port. `services` must be sorted by key.
fn refuse_taken_ports(services: &mut [ServiceStatus], of_nodes: &[Problem]) {
    let reason = Reason::HostListens;
    for problem in of_nodes {
        if is_reported_as(problem, &reason.to_string())
            && let Some((_, key)) = problem.subject.object()
            && let Ok(at) = services.binary_search_by(|s| s.key.cmp(key))
            && let Some(s) = services.get_mut(at)
            && s.state == ServiceState::Serving
        {
            s.state = ServiceState::Refused;
            s.reason = reason;
            s.message = problem.message();
        }
    }
}

fn node(name: String, addresses: usize, heartbeats: Option<&Heartbeats>) -> ClusterNode {
    let heartbeat = heartbeats.map(|all| all.get(&name));
    let known = heartbeat.flatten();
    ClusterNode {
        agent: match heartbeat {
            None => Agent::Unknown,
            Some(None) => Agent::None,
            Some(Some(heartbeat)) if heartbeat.fresh => Agent::Alive,
            Some(Some(_)) => Agent::Gone,
        },
        version: known.and_then(|h| h.version.clone()),
        proxy: known.and_then(|h| h.proxy.clone()),
        proxy_reason: known.and_then(|h| h.proxy_reason.clone()),
        heard_seconds_ago: known.and_then(|h| h.heard_seconds_ago),
        name,
        addresses,
    }
}

fn service(
    key: &ObjectKey,
    allocation: &Allocation,
    slices: &EndpointIndex,
    reports: &ClusterReports,
    observed: &Observed,
    hint: impl FnOnce() -> Option<String>,
) -> ServiceStatus {
    let view = &allocation.service;
    let told = reports.told.get(&view.uid);
    let about = reports.announcers.get(key).map_or(&[][..], Vec::as_slice);
    // A node that is gone leaves its ServiceL2Status objects behind.
    let heard = |status: &L2Status| -> Option<u64> {
        let heartbeat = reports.heartbeats.as_ref()?.get(&status.node)?;
        heartbeat.heard_seconds_ago.filter(|_| !heartbeat.fresh)
    };
    let route = reports
        .routers
        .get(key)
        .and_then(|all| bgp::route(all, reports.heartbeats.as_ref()));
    let mut gone = BTreeMap::new();
    let vips: Vec<AddressStatus> = view
        .vips()
        .map(|ip| {
            let mine = l2_status::name(&view.uid, Family::of(ip));
            let ours = Family::ALL.map(|f| l2_status::name(&view.uid, f));
            // MetalLB's own names of these objects do not contain the family.
            let announcer = about
                .iter()
                .find(|(name, _)| *name == mine)
                .or_else(|| about.iter().find(|(name, _)| !ours.contains(name)));
            let mut status = announcer.map(|(_, status)| status);
            if let Some((last, ago)) = status.and_then(|status| Some((status, heard(status)?))) {
                gone.insert(ip, (last.node.clone(), ago));
                status = None;
            }
            let interfaces = status.into_iter().flat_map(|s| &s.interfaces);
            AddressStatus {
                barred: None,
                bgp: route.clone(),
                ip,
                node: status.map(|s| s.node.as_str().into()),
                interfaces: interfaces.map(|i| i.name.clone()).collect(),
                reason: match status {
                    Some(_) => Reason::Announced,
                    None if observed.is_lent(ip)
                        && !matches!(told, Some((Reason::HostListens, _))) =>
                    {
                        Reason::Programmed
                    }
                    None if route.as_ref().is_some_and(|route| route.is_announced()) => {
                        Reason::Announced
                    }
                    None if route.is_some() => Reason::PeerDown,
                    None => told.map_or(Reason::NoOwner, |(reason, _)| *reason),
                },
            }
        })
        .collect();
    let orphan = |orphan: &AddressStatus| match (gone.get(&orphan.ip), told) {
        (Some((node, ago)), _) => (
            Reason::NoOwner,
            format!(
                "{node} announced {} last, but its agent was last heard {ago} s ago, and no other node reports that it announces it: check \
                 the nodes",
                orphan.ip
            ),
        ),
        (None, _) if route.is_some() => (
            Reason::PeerDown,
            format!(
                "no node has a session that carries {}: the problems say why",
                orphan.ip
            ),
        ),
        (None, Some((reason, note))) => (*reason, note.clone()),
        (None, None) => (
            orphan.reason,
            format!(
                "no node reports that it announces {}: `ferrolb status` on a node shows why",
                orphan.ip
            ),
        ),
    };
    let programmed =
        Programmed::Unasked("`ferrolb status` on a node shows whether it is in the kernel");
    let endpoints = count(slices, key, view, None);
    let mut status = status(key, allocation, vips, programmed, endpoints, orphan, hint);
    check_reach(&mut status, view, slices);
    status
}
