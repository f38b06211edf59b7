//! Plans direct forwarding (DSR): its frontends and each node's traffic share. Unlike the rest of a plan, this is the same on all nodes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU16;

use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::traffic::Selection;
use ferrolb_api::view::{Protocol, Service, TrafficPolicy};
use smol_str::SmolStr;

use super::fronts::FrontRequest;
use super::{Front, Masquerade, Reach, Standing};
use crate::state::State;

/// The endpoints of a direct forwarding (DSR) frontend, grouped by node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Direct {
    /// Every node with an endpoint, and its share of the new connections, which may be 0. Endpoints without a node have the empty name.
    pub nodes: BTreeMap<SmolStr, u32>,
    /// For each node that gets new DSR connections: a hash of the addresses of its endpoints that take those connections.
    pub endpoints: BTreeMap<SmolStr, u64>,
    /// Whether the Service has `externalTrafficPolicy: Local`.
    pub is_local: bool,
    /// How many seconds a DSR client stays with its node after its source IP starts hashing to another node. `None` if
    /// the hash covers the source port too.
    pub affinity: Option<u32>,
    /// The longest non-default termination grace period among the endpoints' pods, in seconds.
    pub grace: Option<NonZeroU16>,
}

/// Whether a frontend (IP, port and protocol) uses direct forwarding (DSR). Node IPs are excluded, because DSR needs an IP that every node
/// serves. SCTP is excluded because associations may be multihomed.
pub(super) fn applies(state: &State, service: &Service, request: &FrontRequest) -> bool {
    let (addr, _, protocol) = request.key;
    matches!(request.reach, Reach::LoadBalancer | Reach::External)
        && request.bind
        && protocol != Protocol::Sctp
        && state.forwarding(service, addr) == Forwarding::Direct
}

impl Direct {
    pub(super) fn new(selection: &Selection<'_>, scheduler: Scheduler, service: &Service) -> Self {
        let lists = [&selection.cluster, &selection.local, &selection.draining];
        let all = BTreeMap::from_iter(lists.into_iter().flatten().map(|t| (t.addr, t.endpoint)));
        let is_any_ready = all.values().any(|endpoint| endpoint.ready);
        let (mut nodes, mut endpoints) = (BTreeMap::<_, u32>::new(), BTreeMap::new());
        for (addr, endpoint) in &all {
            let node = endpoint.node.clone().unwrap_or_default();
            let share = nodes.entry(node.clone()).or_default();
            if endpoint.ready || !is_any_ready && endpoint.serving && endpoint.terminating {
                let weight = endpoint.weight.filter(|_| !scheduler.ignores_weights());
                *share = share.saturating_add(weight.map_or(1, |w| w.get().into()));
                *endpoints.entry(node).or_default() ^=
                    BuildHasherDefault::<DefaultHasher>::new().hash_one(addr);
            }
        }
        Self {
            nodes,
            endpoints,
            is_local: service.external_policy == TrafficPolicy::Local,
            affinity: service
                .affinity_seconds
                .or((scheduler.hashes() && !scheduler.by_port).then_some(0)),
            grace: all.values().filter_map(|endpoint| endpoint.grace).max(),
        }
    }

    /// Gives a frontend the `Local` traffic policy if direct forwarding (DSR) sends its clients to this node. Other nodes keep the
    /// Service's policy, for packets that reach them anyway.
    pub(super) fn adapt(&self, front: &mut Front, service: &Service, state: &State) {
        let Standing::Served(served) = &mut front.standing else {
            return;
        };
        if !state.can_steer() {
            return;
        }
        // Always let this node's pods reach all endpoints, so that their connections survive when direct forwarding (DSR) stops sending
        // clients to this node and the frontend's traffic policy changes.
        served.inside_reaches_all = true;
        if !state.is_unsteered(&service.key)
            && self
                .nodes
                .get(state.own_name())
                .is_some_and(|share| *share > 0)
        {
            front.policy = TrafficPolicy::Local;
            served.masquerade = Masquerade::Node;
        }
    }
}
