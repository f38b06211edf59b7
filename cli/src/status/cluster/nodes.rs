//! Decides which agents of a cluster are alive, and why the others are not. Pure.

use std::collections::BTreeMap;

use ferrolb_api::problem::kinds;
use ferrolb_api::view::Node;
use ferrolb_controller::internal::ReportedProblem;
use ferrolb_node::internal::status::{
    ALONE_WITH_CAUSE, Agent, ClusterNode, NO_AGENT_POD, NODE_NOT_READY, NodeCondition,
};

use super::facts::ClusterReports;

/// Agents renew their Leases every 10 s, so the renewals of two running agents are less than this far apart.
const MAX_RENEWAL_GAP_SECONDS: u64 = 15;

/// Discards the reports of agents in a crash loop, and the events of all dead agents.
pub(super) fn discard_dead(reports: &mut ClusterReports) {
    let Some(heartbeats) = &mut reports.heartbeats else {
        return;
    };
    for (node, pod) in reports.pods.iter().flatten() {
        if let Some(heartbeat) = heartbeats.get_mut(node).filter(|_| pod.is_crashing) {
            heartbeat.report = None;
        }
    }
    let is_trusted = |node: &str| heartbeats.get(node).is_none_or(|h| h.is_fresh());
    reports.warnings.retain(|_, w| is_trusted(&w.node));
}

/// The status of a node, without its VIPs.
pub(super) fn node(node: &Node, reports: &ClusterReports) -> ClusterNode {
    let heartbeat = reports.heartbeat(&node.name);
    let agent = match heartbeat {
        Some(heartbeat) if heartbeat.is_fresh() => Agent::Alive,
        Some(_) => Agent::Gone,
        None if reports.heartbeats.is_some() => Agent::None,
        None => Agent::Unknown,
    };
    let pod = reports.pods.as_ref().and_then(|pods| pods.get(&node.name));
    let cause = match (agent, pod) {
        // A node with neither a Lease nor a pod is not meant to run an agent.
        (Agent::Alive | Agent::Unknown, _) | (Agent::None, None) => None,
        (Agent::None, Some(pod)) if pod.is_starting => None,
        // Blame a failing agent pod even on a NotReady Node: the missing service proxy may be why the Node is NotReady.
        (_, Some(pod)) if pod.is_failing || !node.unready => Some(pod.cause.as_str()),
        _ if node.unready => Some(NODE_NOT_READY),
        _ => reports.pods.as_ref().map(|_| NO_AGENT_POD),
    };
    let is_cordoned = reports.cordoned.contains(&node.name);
    let conditions = [
        node.unready.then_some(NodeCondition::NotReady),
        is_cordoned.then_some(NodeCondition::Cordoned),
        node.draining.then_some(NodeCondition::Draining),
    ];
    ClusterNode {
        name: node.name.clone(),
        addresses: 0,
        agent,
        version: heartbeat.and_then(|h| h.version.clone()),
        proxy: heartbeat.and_then(|h| h.proxy.clone()),
        proxy_reason: heartbeat.and_then(|h| h.proxy_reason.clone()),
        heard_seconds_ago: heartbeat.and_then(|h| h.heard_seconds_ago),
        conditions: conditions.into_iter().flatten().collect(),
        cause: cause.map(str::to_owned),
    }
}

/// The problems of all live agents, each with its node.
pub(super) fn problems<'a>(
    nodes: &'a BTreeMap<String, ClusterNode>,
    reports: &ClusterReports,
) -> Vec<(Option<&'a str>, ReportedProblem)> {
    let mut all = Vec::new();
    for (name, node) in nodes {
        // Treat a peer agent as down if its Lease was last renewed long before the Lease of `node`. That detects a reboot well before the
        // peer's Lease expires or its Node turns NotReady.
        let limit = node
            .heard_seconds_ago
            .map(|ago| ago + MAX_RENEWAL_GAP_SECONDS);
        let is_running_peer = |other: &ClusterNode| {
            other.name != *name && other.agent == Agent::Alive && other.heard_seconds_ago <= limit
        };
        let heartbeat = reports.heartbeat(name);
        for mut problem in heartbeat.iter().flat_map(|h| h.problems()).cloned() {
            if problem.kind == kinds::ALONE && !nodes.values().any(is_running_peer) {
                problem.text = ALONE_WITH_CAUSE.to_owned();
            }
            all.push((Some(name.as_str()), problem));
        }
    }
    all
}
