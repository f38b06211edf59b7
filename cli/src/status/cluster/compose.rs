//! Builds the status of a cluster from its objects and reports. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Problem, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Node;
use ferrolb_controller::internal::ReportedProblem;
use ferrolb_controller::state::Settings;
use ferrolb_node::authority::Authority;
use ferrolb_node::internal::status::{
    Agent, ClusterNode, ClusterStatus, Controller, Refusal, ServiceStatus, attribute, unread,
};
use ferrolb_node::observed::Observed;
use ferrolb_node::report::no_endpoints;
use tokio::sync::watch;

use super::facts::ClusterReports;
use super::service::service;
use super::{controller, nodes};

pub(super) fn compose(
    first: Batch,
    mut reports: ClusterReports,
    settings: Settings,
) -> ClusterStatus {
    nodes::discard_dead(&mut reports);
    let (mut nodes, mut slices) = (BTreeMap::new(), EndpointIndex::default());
    for change in &first.changes {
        if let Change::Upsert(Object::Node(node)) = change {
            nodes.insert(node.name.clone(), nodes::node(node, &reports));
        } else if let Change::Upsert(Object::EndpointSlice(slice)) = change {
            slices.upsert(Arc::clone(slice));
        }
    }
    // If ferrolb's controller is alive, a Service status written by another load balancer is being left alone on purpose: the controller
    // would otherwise have overwritten it at once.
    let keeps_foreign = reports.controller.as_ref().is_none_or(|c| c.is_fresh());
    let mut observed = Observed::new(settings).keeping_foreign(watch::channel(keeps_foreign).1);
    observed.source(first, Instant::now());
    // Collect the pool problems before recording the IPs that LAN hosts use. Otherwise each such IP in a pool would count as a problem,
    // although the agents already report it as a harmless note.
    let mut problems = observed.problems();
    let leases = reports.heartbeats.iter().flat_map(BTreeMap::values);
    let live = leases.flat_map(|lease| &lease.report);
    observed.add_found(live.flat_map(|report| report.found.clone()).collect());
    // After the initial list, every Service counts as changed, so `touched` returns them all.
    let keys = observed.touched();
    problems.extend_from_slice(&reports.problems);
    problems.extend(reports.controller.as_ref().and_then(controller::problem));
    let reported = reported(&problems, &observed, &nodes, &reports).into_iter();
    let (advice, faults): (Vec<_>, Vec<_>) = reported.partition(|(_, problem)| is_advice(problem));
    problems.extend(attribute(faults));
    let mut notes = Vec::from_iter(attribute(advice).iter().map(Problem::to_string));

    let mut refusals = BTreeMap::from_iter(problems.iter().rev().filter_map(refusal));
    let is_known = |key: &ObjectKey| observed.allocation(key).is_some();
    let mut services = Vec::from_iter(unread(&problems, is_known));
    for allocation in keys.iter().filter_map(|key| observed.allocation(key)) {
        let (view, unread) = (&allocation.service, no_endpoints::unread(&problems));
        // The hint about missing endpoints needs no Pods, because a cluster's EndpointSlices also list the pods that are not ready.
        let hint = || no_endpoints::explain(view, &slices, unread, std::iter::empty(), is_known);
        let refusal = refusals.remove(&view.key);
        let status = service(&allocation, refusal, &slices, &reports, &observed, hint);
        services.push(status);
    }
    services.sort_by(|a, b| a.key.cmp(&b.key));
    count_vips(&services, &mut nodes, &reports);

    let is_any_silent = nodes.values().any(|node| node.agent != Agent::Alive);
    let pods_error = reports.pods_error.filter(|_| is_any_silent);
    notes.extend(pods_error.map(|why| format!("the agents' pods were not checked: {why}")));
    ClusterStatus {
        server: reports.server,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        controller: reports.controller.map(|lease| Controller {
            name: lease.holder,
            version: lease.version,
            heard_seconds_ago: lease.heard_seconds_ago,
        }),
        nodes: nodes.into_values().collect(),
        services,
        pools: observed.pools(),
        problems,
        notes,
    }
}

/// The problems that a live agent or controller reports beyond the `known` ones, each with its node.
fn reported<'a>(
    known: &[Problem],
    observed: &Observed,
    nodes: &'a BTreeMap<String, ClusterNode>,
    reports: &ClusterReports,
) -> Vec<(Option<&'a str>, ReportedProblem)> {
    let is_shown_as_state = |problem: &ReportedProblem| match problem.subject.object() {
        Some((Kind::Service, key)) => observed
            .allocation(key)
            .is_some_and(|a| a.reason.to_string() == problem.kind),
        _ => false,
    };
    let of_controller = reports.controller.iter().flat_map(|lease| lease.problems());
    let of_controller = of_controller.filter(|problem| !is_shown_as_state(problem));
    let mut reported = Vec::from_iter(of_controller.map(|problem| (None, problem.clone())));
    reported.extend(nodes::problems(nodes, reports));
    let known = BTreeSet::from_iter(known.iter().map(ReportedProblem::from));
    reported.retain(|(_, problem)| !known.contains(problem));
    reported
}

/// Whether a reported problem is normal in a healthy cluster: a setting that has no effect until the migration to ferrolb, or a LAN host
/// whose IP the allocator skips.
fn is_advice(problem: &ReportedProblem) -> bool {
    let is_of_pool = matches!(
        problem.subject.object(),
        Some((Kind::IpAddressPool | Kind::LegacyConfig, _))
    );
    problem.kind == kinds::NO_EFFECT
        || is_of_pool && problem.kind == Reason::AddressOwned.to_string()
}

/// Returns the Service and its refused request, if `problem` is about a Service and its kind parses as a `Reason`.
fn refusal(problem: &Problem) -> Option<(&ObjectKey, Refusal)> {
    let ((Kind::Service, key), Cause::Reported { problem: kind, .. }) =
        (problem.subject.object()?, &problem.cause)
    else {
        return None;
    };
    let reason = serde_json::from_value(kind.as_str().into()).ok()?;
    let message = problem.message();
    Some((key, Refusal { reason, message }))
}

/// Stores in `nodes` how many distinct VIPs each node announces. Adds an entry for an announcing node that has no Node object.
fn count_vips(
    services: &[ServiceStatus],
    nodes: &mut BTreeMap<String, ClusterNode>,
    reports: &ClusterReports,
) {
    let vips = services.iter().flat_map(|service| &service.addresses);
    let announced = vips.flat_map(|vip| {
        let routed = vip.bgp.iter().flat_map(|route| &*route.nodes);
        let all = routed.map(|node| &**node).chain(vip.node.as_deref());
        all.map(|node| (vip.ip, node.to_owned()))
    });
    for (_, name) in BTreeSet::from_iter(announced) {
        let entry = nodes.entry(name.clone());
        let bare = Node {
            name,
            ..Node::default()
        };
        let node = entry.or_insert_with(|| nodes::node(&bare, reports));
        node.addresses += 1;
    }
}
