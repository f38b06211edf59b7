//! Whether this node serves the traffic of a VIP. That is a condition of every kind of announcement. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::Labels;
use ferrolb_api::bgp::Candidate;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Service, TrafficPolicy};

use crate::peers::Reach;
use crate::state::State;

/// Facts about this node that do not come from Kubernetes objects.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalNode<'a> {
    /// This node's name.
    pub name: &'a str,
    /// The node is in the static member list, so it needs no Node object.
    pub listed: bool,
    /// Ignore the label that excludes a Node from load balancers.
    pub ignore_exclusion: bool,
    /// The VIPs that the proxy has programmed. `None`: another proxy is in use, and all VIPs count as programmed.
    pub programmed: Option<&'a BTreeSet<IpAddr>>,
}

/// This node's labels, or the reason why it may announce no VIP. A missing Node object is such a reason, unless the cluster has no Node
/// objects at all or this node is in the static member list.
pub(crate) fn labels(state: &State, local: LocalNode<'_>) -> Result<Labels, Reason> {
    let Some(node) = state.nodes().get(local.name) else {
        if !state.nodes().is_empty() && !local.listed {
            return Err(Reason::NodeLeaving);
        }
        return Ok(by_name(local.name));
    };
    if node.excluded && !local.ignore_exclusion {
        return Err(Reason::NodeExcluded);
    }
    if node.network_unavailable {
        return Err(Reason::NetworkUnavailable);
    }
    if node.leaving {
        return Err(Reason::NodeLeaving);
    }
    Ok(node.labels.clone())
}

fn by_name(node: &str) -> Labels {
    [("kubernetes.io/hostname", node)].into()
}

/// The labels of this node, whether or not it may announce.
pub(crate) fn own_labels(state: &State) -> Labels {
    state
        .own_node()
        .map_or_else(|| by_name(state.me()), |node| node.labels.clone())
}

/// Describes a load-balancer IP to the BGP speaker, including whether this node may announce it. A node without a usable endpoint announces
/// no route, so that the router uses other nodes.
pub(crate) fn candidate(state: &State, local: LocalNode<'_>, address: IpAddr) -> Option<Candidate> {
    let services = Vec::from_iter(state.balanced(address).cloned());
    let found = services.first().and_then(|_| state.pool(address))?;
    let (mut here, mut nodes, mut is_anywhere) = (BTreeSet::new(), BTreeSet::new(), false);
    for service in &services {
        let serving = state
            .endpoints(service)
            .filter(|e| (e.ready || e.serving) && e.address.is_ipv4() == address.is_ipv4());
        for endpoint in serving {
            if service.external_policy == TrafficPolicy::Cluster {
                is_anywhere = true;
                break;
            }
            nodes.extend(endpoint.node.clone());
            if endpoint.ready && endpoint.node.as_deref() == Some(local.name) {
                here.insert(endpoint.address);
            }
        }
    }
    let share = labels(state, local).and_then(|_| match () {
        () if state.owner(address).is_some() => Err(Reason::AddressOwned),
        () if !is_anywhere && nodes.is_empty() => Err(Reason::NoEndpoints),
        () if !is_anywhere && !nodes.contains(local.name) => Err(Reason::NoLocalEndpoint),
        () if state.awaits_health_check(address) || !is_programmed(local, address) => {
            Err(Reason::NotProgrammed)
        }
        () => Ok(u32::try_from(here.len()).unwrap_or(u32::MAX).max(1)),
    });
    Some(Candidate {
        pool: Arc::clone(found.pool),
        is_legacy: found.is_legacy,
        services,
        nodes: (!is_anywhere).then_some(nodes),
        share,
    })
}

/// Checks that this node has an endpoint for the VIP, if required, and that another proxy has had time to serve it.
/// `externalTrafficPolicy: Cluster` requires none: rejecting clients is better than not answering.
pub(crate) fn endpoints(state: &State, me: &str, address: IpAddr) -> Result<(), Reason> {
    let serves = |service: &Service| {
        service.external_policy == TrafficPolicy::Cluster
            || serving_nodes(state, service).any(|node| node == me)
    };
    if !state.services(address).any(serves) {
        return Err(Reason::NoLocalEndpoint);
    }
    if state.awaits_health_check(address) {
        return Err(Reason::NotProgrammed);
    }
    Ok(())
}

/// Whether this node reaches a VIP's endpoints, judged only by its own observations: its readiness probes, and `reach` for each
/// endpoint's node.
pub(crate) fn reaches_endpoints(
    state: &State,
    address: IpAddr,
    reach: impl Fn(&str) -> Option<Reach>,
) -> bool {
    state.services(address).all(|service| {
        let (mut reaches_any, mut misses_any) = (false, false);
        let (mut reaches_ready, mut misses_ready) = (false, false);
        for slice in state.slices().of(&service.key) {
            for endpoint in &slice.endpoints {
                let node = endpoint.node.as_deref();
                let is_used =
                    service.external_policy == TrafficPolicy::Cluster || node == Some(state.me());
                if !is_used || endpoint.address.is_ipv4() != address.is_ipv4() {
                    continue;
                }
                if !endpoint.ready && !endpoint.serving {
                    misses_any |= !slice.probes.is_empty();
                    continue;
                }
                match node.and_then(&reach) {
                    Some(Reach::LeftOut) => {
                        misses_any = true;
                        misses_ready |= endpoint.ready;
                    }
                    Some(Reach::Silent) if !state.is_of_a_node(endpoint.address) => return false,
                    _ => {
                        reaches_any = true;
                        reaches_ready |= endpoint.ready;
                    }
                }
            }
        }
        // If a ready endpoint is unreachable, require another ready one. Terminating endpoints are not pinged, so they may be unreachable
        // too.
        if misses_ready {
            reaches_ready
        } else {
            reaches_any || !misses_any
        }
    })
}

/// Whether ferrolb's proxy has programmed the VIP. Always true with another proxy.
pub(crate) fn is_programmed(local: LocalNode<'_>, address: IpAddr) -> bool {
    local.programmed.is_none_or(|all| all.contains(&address))
}

/// The health check node ports of those Services on a VIP that have a ready endpoint on this node.
pub(crate) fn health_ports(state: &State, me: &str, address: IpAddr) -> Vec<u16> {
    let is_ready_here = |service: &&Service| {
        let mut endpoints = state.endpoints(service);
        endpoints.any(|e| e.ready && e.node.as_deref() == Some(me))
    };
    let services = state.services(address).filter(is_ready_here);
    services.filter_map(|s| s.health_check_node_port).collect()
}

/// The nodes of the endpoints that serve a Service; a node may come more than once.
pub(crate) fn serving_nodes<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a str> {
    let serving = state.endpoints(service).filter(|e| e.ready || e.serving);
    serving.filter_map(|e| e.node.as_deref())
}
