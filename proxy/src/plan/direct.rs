//! Which fronts have direct forwarding, and what each node has to offer there. Unlike the rest of a plan, that is the same on all nodes.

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

/// The endpoints of a front, by their nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Direct {
    /// Every node with an endpoint, and its share of the new connections, which may be 0. Endpoints without a node have the empty name.
    pub nodes: BTreeMap<SmolStr, u32>,
    /// For each node with a share, a hash of the endpoints behind it.
    pub endpoints: BTreeMap<SmolStr, u64>,
    /// The Service has the policy Local.
    pub is_local: bool,
    /// If the client's address alone chooses the node: for how many seconds the client stays there after that choice has changed.
    pub affinity: Option<u32>,
    /// The longest grace period of its Pods, if one is not the default.
    pub grace: Option<NonZeroU16>,
}

/// Only an address that every node serves can be steered. An SCTP association may come from several addresses.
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

    /// A target serves the front as under Local. Any other node keeps the policy, for packets that reach it all the same.
    pub(super) fn adapt(&self, front: &mut Front, service: &Service, state: &State) {
        let Standing::Served(served) = &mut front.standing else {
            return;
        };
        if !state.can_steer() {
            return;
        }
        // On all nodes, so that the connections of pods last when their node ceases to be a target.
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
