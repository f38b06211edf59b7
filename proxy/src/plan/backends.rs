//! Computes the weight and state of each Service endpoint, once for all ports that the endpoint serves.

use std::hash::{DefaultHasher, Hash, Hasher};

use ferrolb_api::internal::PeerState;
use ferrolb_api::reason::Reason;
use ferrolb_api::traffic::{Selection, Target, endpoint_reason, reachable};
use ferrolb_api::view::TrafficPolicy;

use super::{Backend, Place, Role, Way};
use crate::state::State;

/// The limit on endpoints times frontends that a node programs for one Service. More would exhaust kernel and node memory.
pub(super) const MAX_REAL_SERVERS_PER_SERVICE: usize = 20_000;

/// Computes the weight and state of each endpoint in `selection`, ordered by IP and port. `returning` has the endpoints that clients with
/// an existing session affinity may still use.
pub(super) fn backends(
    state: &State,
    selection: &Selection<'_>,
    returning: &Selection<'_>,
) -> Vec<Backend> {
    let lists = [&selection.cluster, &selection.local, &selection.draining];
    let mut all: Vec<&Target<'_>> = lists.into_iter().flatten().collect();
    all.sort_unstable_by_key(|t| t.addr);
    all.dedup_by_key(|t| t.addr);
    // Find the worst node liveness among the selected endpoints. Endpoints on failed nodes are selected only if no better one is usable.
    let used = selection.cluster.iter().map(|t| state.liveness(t.endpoint));
    let worst_used = used.max().unwrap_or(PeerState::Down);
    all.into_iter()
        .map(|target| {
            let (failed_node, liveness) = state.failure(target.endpoint).unzip();
            let is_down = liveness == Some(PeerState::Down);
            let lost = is_lost(state, target) || is_down && !target.endpoint.ready;
            let left_out = liveness > Some(worst_used);
            let mut cluster = role(selection, TrafficPolicy::Cluster, target, lost);
            if left_out {
                cluster.reason = endpoint_reason(returning, TrafficPolicy::Cluster, target);
            }
            Backend {
                addr: target.addr,
                node: target.endpoint.node.clone().or(failed_node.map(Into::into)),
                place: if state.is_own_address(target.addr.ip()) {
                    Place::Host
                } else if target.local {
                    Place::Here
                } else {
                    Place::Elsewhere
                },
                way: Way::Translate,
                ready: target.endpoint.ready,
                terminating: target.endpoint.terminating,
                lost,
                left_out,
                keeps_flows: (target.endpoint.ready || target.endpoint.serving)
                    && !lost
                    && !(left_out && is_down),
                grace: target.endpoint.grace,
                cluster,
                local: role(selection, TrafficPolicy::Local, target, lost),
            }
        })
        .collect()
}

/// Whether the endpoint's pod is terminating on another node that is NotReady. Such a pod stays in the EndpointSlices, and if the node is
/// dead, nothing closes its connections.
fn is_lost(state: &State, target: &Target<'_>) -> bool {
    let node = target.endpoint.node.as_deref();
    let ends = target.endpoint.terminating && !target.local;
    ends && node.is_some_and(|node| state.is_unready(node))
}

fn role(selection: &Selection<'_>, policy: TrafficPolicy, target: &Target<'_>, lost: bool) -> Role {
    let chosen = reachable(selection, policy);
    let takes_new = chosen
        .binary_search_by_key(&target.addr, |t| t.addr)
        .is_ok();
    let weight = if takes_new {
        Some(target.endpoint.weight.map_or(1, |w| w.get().into()))
    } else {
        (selection.is_drained(policy, target) && !lost).then_some(0)
    };
    Role {
        weight,
        reason: endpoint_reason(selection, policy, target),
    }
}

/// Disables all but `most` endpoints, preferring endpoints that take new connections, then local endpoints. Among the rest, the choice
/// differs between nodes and changes little when an endpoint is added or removed. Returns whether any endpoint was disabled.
pub(super) fn limit(backends: &mut [Backend], most: usize, node: &str) -> bool {
    if backends.len() <= most {
        return false;
    }
    let rank = |backend: &Backend| {
        let takes_new = [backend.cluster, backend.local]
            .iter()
            .any(|role| role.weight.is_some_and(|w| w > 0));
        let mut hasher = DefaultHasher::new();
        (node, backend.addr).hash(&mut hasher);
        let near = backend.place != Place::Elsewhere;
        (!takes_new, !near, hasher.finish(), backend.addr)
    };
    let mut order: Vec<usize> = (0..backends.len()).collect();
    order.sort_by_cached_key(|index| backends.get(*index).map(rank));
    for index in order.split_off(most) {
        if let Some(backend) = backends.get_mut(index) {
            let left_out = Role {
                weight: None,
                reason: Reason::OverLimit,
            };
            backend.cluster = left_out;
            backend.local = left_out;
        }
    }
    true
}
