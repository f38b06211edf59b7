//! How well each node can serve a VIP. This is the one ranking for layer 2, BGP and the control plane. Pure.
//!
//! From the most important to the least, a node is better if it:
//!
//! 1. reaches the endpoints;
//! 2. has a ready, non-terminating endpoint (for `externalTrafficPolicy: Local`), and on layer 2 has not lost a LAN of the VIP;
//! 3. is not being drained, which [`Rank`] adds, and on layer 2 is not cordoned;
//! 4. serves more of the Services that share the address;
//! 5. on layer 2, is preferred by the advertisements (`spec.preferredNodeSelectors`). As in MetalLB, the weights of all matching
//!    selectors are added up. An advertisement counts only for nodes that its `nodeSelectors` permit.

mod unserved;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::crd::L2Advertisement;
use ferrolb_api::view::{Protocol, Service, ServicePort, TrafficPolicy};
use ferrolb_api::{Labels, ObjectKey};

pub(crate) use self::unserved::Unserved;
use crate::layer2::hello::Topology;
use crate::layer2::{allowed, covering};
use crate::member_report::Cordon;
use crate::ownership::machine::{
    CORDONED_BIT, PINNED_BIT, READY_ENDPOINTS_BIT, Rank, UNSERVED_BIT, Weights,
};
use crate::ownership::message::NodeName;
use crate::serving::serving_nodes;
use crate::state::State;

/// The weight that a node gains for each Service that it can serve on a shared VIP. Exceeds all advertisement preferences combined.
const SERVICE_WEIGHT: u32 = 1 << 20;

/// Computes the node weights for one VIP after another, and shares equal results between VIPs.
pub(crate) struct Ranking<'a> {
    state: &'a State,
    topology: &'a Topology,
    unserved: &'a Unserved,
    cordons: BTreeMap<NodeName, Cordon>,
    nodes: Vec<(NodeName, Labels)>,
    cache: BTreeMap<Vec<ObjectKey>, Weights>,
    /// The last uncached node weights, kept for reuse: after a node has lost a LAN, most VIPs have the same weights.
    last: Option<Weights>,
}

impl<'a> Ranking<'a> {
    /// Creates a ranking of the Nodes. Without Node objects it ranks `members`, which then have only a hostname label.
    pub(crate) fn new<'m>(
        state: &'a State,
        topology: &'a Topology,
        unserved: &'a Unserved,
        members: impl Iterator<Item = &'m NodeName>,
    ) -> Self {
        let objects = state.nodes().values();
        let mut nodes: Vec<(NodeName, Labels)> = objects
            .map(|node| (node.name.as_str().into(), node.labels.clone()))
            .collect();
        if nodes.is_empty() {
            let named = |name: &NodeName| [("kubernetes.io/hostname", name.as_str())].into();
            nodes = members.map(|name| (name.clone(), named(name))).collect();
        }
        Self {
            state,
            topology,
            unserved,
            cordons: BTreeMap::new(),
            nodes,
            cache: BTreeMap::new(),
            last: None,
        }
    }

    pub(crate) fn with_cordons(self, cordons: BTreeMap<NodeName, Cordon>) -> Self {
        Self { cordons, ..self }
    }

    /// The weights of the nodes for a VIP; `None` if they are all the same.
    pub(crate) fn of(&mut self, address: IpAddr) -> Option<Weights> {
        if !self.state.has(address) {
            return None;
        }
        let advertised = self.advertised(address);
        self.weights(address, advertised)
    }

    /// The nodes that are better suited than this node to announce a VIP by BGP. `None` if all nodes rank equally, apart from any drain.
    pub(crate) fn better_nodes(
        &mut self,
        address: IpAddr,
        is_drained: bool,
    ) -> Option<BTreeSet<&str>> {
        let weights = self.weights(address, None)?;
        let rank = |node: &NodeName, is_drained| {
            Rank::new(weights.get(node).copied().unwrap_or(0), is_drained)
        };
        let me = self.state.me().into();
        let own = rank(&me, is_drained);
        let nodes = self.nodes.iter().map(|(node, _)| node);
        let better = nodes.filter(|node| **node != me && rank(node, false) > own);
        Some(better.map(NodeName::as_str).collect())
    }

    fn weights(&mut self, address: IpAddr, advertised: Option<Weights>) -> Option<Weights> {
        let unserved = Vec::from_iter(self.unserved.members(address));
        let served = served(self.state, address);
        let mut ready_nodes = ready_nodes(self.state, address);
        let lost = if self.topology.lost.is_empty() {
            BTreeSet::new()
        } else {
            self.topology
                .may_have_lost(address, allowed(&covering(self.state, address)).as_ref())
        };
        if !lost.is_empty() {
            if ready_nodes.is_empty() {
                ready_nodes.extend(self.nodes.iter().map(|(name, _)| name.as_str()));
            }
            ready_nodes.retain(|node| lost.iter().all(|name| name.as_str() != *node));
        }
        if served.is_empty()
            && ready_nodes.is_empty()
            && unserved.is_empty()
            && self.cordons.is_empty()
        {
            return advertised;
        }
        let mut weights: BTreeMap<NodeName, u32> = served
            .into_iter()
            .map(|(node, count)| {
                (
                    node.into(),
                    count.min(PINNED_BIT / SERVICE_WEIGHT - 1) * SERVICE_WEIGHT,
                )
            })
            .collect();
        for (node, weight) in advertised.iter().flat_map(|all| all.iter()) {
            *weights.entry(node.clone()).or_default() |= weight.min(&(SERVICE_WEIGHT - 1));
        }
        for node in ready_nodes {
            *weights.entry(node.into()).or_default() |= READY_ENDPOINTS_BIT;
        }
        for node in unserved {
            *weights.entry(node.clone()).or_default() |= UNSERVED_BIT;
        }
        for (node, cordon) in &self.cordons {
            let may_move = cordon.can_hand_back && self.state.services(address).all(survives_move);
            let pin = if may_move { 0 } else { PINNED_BIT };
            *weights.entry(node.clone()).or_default() |= CORDONED_BIT | pin;
        }
        let same = self.last.take().filter(|last| **last == weights);
        Some(Arc::clone(
            self.last.insert(same.unwrap_or_else(|| Arc::new(weights))),
        ))
    }

    /// The weights that the advertisements of a VIP give the nodes; `None` if they prefer none.
    fn advertised(&mut self, address: IpAddr) -> Option<Weights> {
        let mut preferring = covering(self.state, address);
        preferring.retain(|a| !a.preferred_nodes.is_empty());
        if preferring.is_empty() {
            return None;
        }
        let from = preferring.iter().map(|a| a.key.clone()).collect();
        let nodes = &self.nodes;
        let weights = self.cache.entry(from).or_insert_with(|| {
            let sum = |labels| preferring.iter().map(|a| weight(a, labels)).sum();
            let all = nodes
                .iter()
                .map(|(name, labels)| (name.clone(), sum(labels)));
            Arc::new(all.filter(|(_, weight)| *weight > 0).collect())
        });
        Some(Arc::clone(weights))
    }
}

/// Whether a Service's sessions survive a VIP move: it has no affinity, and only TCP (which is forwarded to the previous owner) or DNS over
/// UDP.
fn survives_move(service: &Service) -> bool {
    let is_safe = |port: &ServicePort| {
        matches!(
            (port.protocol, port.port),
            (Protocol::Tcp, _) | (Protocol::Udp, 53)
        )
    };
    service.affinity_seconds.is_none() && service.ports.iter().all(is_safe)
}

/// For each node, how many Services on a shared VIP have `externalTrafficPolicy: Local` and an endpoint there. Any node serves the
/// other Services.
fn served(state: &State, address: IpAddr) -> BTreeMap<&str, u32> {
    let services: Vec<&Service> = state.services(address).collect();
    let mut served = BTreeMap::new();
    if services.len() > 1 {
        let local = |s: &&&Service| s.external_policy == TrafficPolicy::Local;
        for service in services.iter().filter(local) {
            let nodes: BTreeSet<&str> = serving_nodes(state, service).collect();
            for node in nodes {
                *served.entry(node).or_default() += 1;
            }
        }
    }
    served
}

/// The nodes with a ready endpoint for `externalTrafficPolicy: Local`, if another node has only terminating endpoints.
fn ready_nodes(state: &State, address: IpAddr) -> BTreeSet<&str> {
    let endpoints = || {
        let services = state.services(address);
        let local = services.filter(|s| s.external_policy == TrafficPolicy::Local);
        local.flat_map(|service| state.endpoints(service))
    };
    let ready = endpoints().filter(|e| e.ready);
    let ready: BTreeSet<&str> = ready.filter_map(|e| e.node.as_deref()).collect();
    let mut serving = endpoints()
        .filter(|e| e.serving)
        .filter_map(|e| e.node.as_deref());
    if serving.all(|node| ready.contains(node)) {
        BTreeSet::new()
    } else {
        ready
    }
}

/// How much an advertisement prefers a node with these labels.
fn weight(advertisement: &L2Advertisement, labels: &Labels) -> u32 {
    let selectors = &advertisement.node_selectors;
    if !(selectors.is_empty() || selectors.iter().any(|s| s.matches(labels))) {
        return 0;
    }
    let preferred = advertisement.preferred_nodes.iter();
    let preferred = preferred.filter(|p| p.preference.matches(labels));
    preferred.map(|p| u32::from(p.weight)).sum()
}
