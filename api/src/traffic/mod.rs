//! Which endpoints a node may use: Kubernetes' endpoint selection (kube-proxy's topology.go) as pure functions.
//!
//! | policy | endpoints |
//! |---|---|
//! | Cluster | ready ones that match the topology; if none is ready, those that are serving and terminating |
//! | Local | ready ones on this node; if none, its serving and terminating ones; topology is ignored |
//!
//! Topology is all or nothing and considers only ready endpoints. If all of them have node hints and one names this node, those
//! for this node are used. Otherwise, if all have zone hints and one names this zone, those for this zone are used. Otherwise
//! hints are ignored. `publishNotReadyAddresses` is not considered here: the writer of the slices marks the endpoints as ready.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use smol_str::SmolStr;

pub use crate::compat::traffic::select;
use crate::reason::Reason;
use crate::view::{Endpoint, Hints, Service, TrafficPolicy};

pub mod choices;
#[cfg(test)]
mod tests;

/// The endpoints of a Service that get no new connections because their nodes cannot be reached, by node.
pub type LeftOut = BTreeMap<SmolStr, Vec<IpAddr>>;

/// One endpoint for one Service port, with its target port resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target<'a> {
    /// The endpoint's IP and target port.
    pub addr: SocketAddr,
    /// The endpoint as Kubernetes describes it.
    pub endpoint: &'a Endpoint,
    /// Whether the endpoint runs on the node for which endpoints are being selected.
    pub local: bool,
}

/// The endpoints that a node may use for a Service port. All lists are ordered by address and port.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Selection<'a> {
    /// The endpoints for traffic policy Cluster. Empty exactly when no endpoint is usable anywhere, whatever the Service's policies are.
    pub cluster: Vec<Target<'a>>,
    /// The endpoints for traffic policy Local; empty for a Service without Local traffic.
    pub local: Vec<Target<'a>>,
    /// The endpoints in neither `cluster` nor `local`: not ready, terminating while others are ready, or hinted for another node or zone.
    /// Their existing connections survive.
    pub draining: Vec<Target<'a>>,
}

impl<'a> Selection<'a> {
    /// Whether the endpoint `target` keeps its connections but gets no new ones with `policy`; see [`Selection::drained`].
    pub fn is_drained(&self, policy: TrafficPolicy, target: &Target<'_>) -> bool {
        let has = |list: &[Target<'a>]| list.binary_search_by_key(&target.addr, |t| t.addr).is_ok();
        match policy {
            TrafficPolicy::Cluster => !has(&self.cluster),
            TrafficPolicy::Local => target.local && has(&self.draining),
        }
    }

    /// The endpoints that keep their connections but get no new ones under `policy`; for Local, only those on this node. Includes endpoints
    /// that still get new connections under the opposite policy (Cluster or Local), which the `draining` field omits.
    pub fn drained(&self, policy: TrafficPolicy) -> impl Iterator<Item = &Target<'a>> {
        let chosen = reachable(self, policy);
        let other = match policy {
            TrafficPolicy::Cluster => self.local.as_slice(),
            TrafficPolicy::Local => &[],
        };
        self.draining
            .iter()
            .filter(move |t| policy == TrafficPolicy::Cluster || t.local)
            .chain(
                other
                    .iter()
                    .filter(move |t| chosen.binary_search_by_key(&t.addr, |c| c.addr).is_err()),
            )
    }
}

/// Ranks duplicate endpoints with the same IP and port; the lowest rank wins. A ready pod that reuses an old pod's IP wins, whichever
/// EndpointSlices list them (the Kubernetes API allows duplicates; kube-proxy does the same since 1.36). A local endpoint wins a tie.
pub(crate) fn precedence(target: &Target<'_>) -> (u8, bool) {
    let endpoint = target.endpoint;
    let usable = match (endpoint.ready, endpoint.serving && endpoint.terminating) {
        (true, _) => 0,
        (false, true) => 1,
        (false, false) => 2,
    };
    (usable, !target.local)
}

/// Selects the endpoints that `node` may use with each traffic policy. `all` must be sorted by IP and port, without duplicates.
pub(crate) fn choose<'a>(
    all: &[Target<'a>],
    service: &Service,
    node: &str,
    zone: Option<&str>,
) -> Selection<'a> {
    let topology = topology(all, node, zone);
    let pick = |wanted: &dyn Fn(&Target<'a>) -> bool| -> Vec<Target<'a>> {
        all.iter().filter(|t| wanted(t)).copied().collect()
    };
    let or_terminating = |ready: Vec<Target<'a>>, only_local: bool| {
        if ready.is_empty() {
            pick(&|t| (t.local || !only_local) && t.endpoint.serving && t.endpoint.terminating)
        } else {
            ready
        }
    };
    let cluster = or_terminating(
        pick(&|t| t.endpoint.ready && topology.allows(t.endpoint)),
        false,
    );
    let local = if service.uses_local_endpoints() {
        or_terminating(pick(&|t| t.local && t.endpoint.ready), true)
    } else {
        Vec::new()
    };
    let has = |list: &[Target<'a>], t: &Target<'a>| {
        list.binary_search_by_key(&t.addr, |c| c.addr).is_ok()
    };
    let draining = pick(&|t| !has(&cluster, t) && !has(&local, t));
    Selection {
        cluster,
        local,
        draining,
    }
}

/// Reselects endpoints, and drains those that match `is_left_out`. Returns `None` if no usable endpoint would remain.
fn choose_without<'a>(
    selection: &Selection<'a>,
    is_left_out: impl Fn(&Endpoint) -> bool,
    service: &Service,
    node: &str,
    zone: Option<&str>,
) -> Option<Selection<'a>> {
    let lists = [&selection.cluster, &selection.local, &selection.draining];
    let all = BTreeMap::from_iter(lists.into_iter().flatten().map(|t| (t.addr, *t)));
    let (left_out, rest): (Vec<_>, Vec<_>) = all.values().partition(|t| is_left_out(t.endpoint));
    let mut chosen = choose(&rest, service, node, zone);
    chosen.draining.extend(left_out);
    chosen.draining.sort_unstable_by_key(|t| t.addr);
    (!chosen.cluster.is_empty()).then_some(chosen)
}

/// The node or zone restriction that results from the topology hints of all ready endpoints.
enum Topology<'n> {
    SameNode(&'n str),
    SameZone(&'n str),
    Any,
}

impl Topology<'_> {
    fn allows(&self, endpoint: &Endpoint) -> bool {
        match self {
            Self::SameNode(node) => names(endpoint, |h| &h.nodes).iter().any(|h| h == node),
            Self::SameZone(zone) => names(endpoint, |h| &h.zones).iter().any(|h| h == zone),
            Self::Any => true,
        }
    }
}

/// The node names or zone names in an endpoint's topology hints, as selected by `of`.
fn names(endpoint: &Endpoint, of: fn(&Hints) -> &Vec<SmolStr>) -> &[SmolStr] {
    endpoint.hints.as_ref().map_or(&[], |hints| of(hints))
}

fn topology<'n>(all: &[Target<'_>], node: &'n str, zone: Option<&'n str>) -> Topology<'n> {
    let ready = || all.iter().map(|t| t.endpoint).filter(|e| e.ready);
    let every_names = |of: fn(&Hints) -> &Vec<SmolStr>, wanted: &str| {
        ready().all(|e| !names(e, of).is_empty())
            && ready().any(|e| names(e, of).iter().any(|h| h == wanted))
    };
    if every_names(|h| &h.nodes, node) {
        return Topology::SameNode(node);
    }
    match zone.filter(|z| !z.is_empty()) {
        Some(zone) if every_names(|h| &h.zones, zone) => Topology::SameZone(zone),
        _ => Topology::Any,
    }
}

/// The endpoints that receive new connections with the given traffic policy.
pub fn reachable<'s, 'a>(selection: &'s Selection<'a>, policy: TrafficPolicy) -> &'s [Target<'a>] {
    match policy {
        TrafficPolicy::Cluster => &selection.cluster,
        TrafficPolicy::Local => &selection.local,
    }
}

/// Why an endpoint is or is not used with the given traffic policy.
pub fn endpoint_reason(
    selection: &Selection<'_>,
    policy: TrafficPolicy,
    target: &Target<'_>,
) -> Reason {
    let endpoint = target.endpoint;
    if reachable(selection, policy)
        .binary_search_by_key(&target.addr, |t| t.addr)
        .is_ok()
    {
        Reason::EndpointUsed
    } else if policy == TrafficPolicy::Local && !target.local {
        Reason::EndpointNotLocal
    } else if endpoint.ready {
        Reason::EndpointElsewhere
    } else if endpoint.terminating {
        Reason::EndpointTerminating
    } else {
        Reason::EndpointNotReady
    }
}

/// Why a Service port has no endpoint for new connections: [`Reason::NoEndpoints`] (reject), [`Reason::NoLocalEndpoint`] (drop,
/// because other nodes serve it), or `None` if it has some.
pub fn refusal(selection: &Selection<'_>, policy: TrafficPolicy) -> Option<Reason> {
    if !reachable(selection, policy).is_empty() {
        None
    } else if selection.cluster.is_empty() {
        Some(Reason::NoEndpoints)
    } else {
        Some(Reason::NoLocalEndpoint)
    }
}
