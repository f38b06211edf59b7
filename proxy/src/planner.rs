//! Turns object changes into plans: maintains the [`State`], and produces the plans of the affected Services.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::internal::Peers;
use ferrolb_api::problem::Problem;

use crate::config::{Config, Nodes};
use crate::plan::detection::{self, Seen};
use crate::plan::{FrontKey, Plans, Reach, ServicePlan, Update};
use crate::state::{Dirty, State};
use crate::surroundings::Surroundings;

/// Roughly how many real servers one sync pass programs, unless a single Service has more. New changes wait for only one pass, so a tenant
/// with many large Services does not delay the others. The limit also bounds the memory for operations.
pub(crate) const MAX_REAL_SERVERS_PER_PASS: usize = 2_000;

/// Computes Service plans from the cluster state. A datapath has read-only access.
#[derive(Debug)]
pub struct Planner {
    config: Config,
    state: State,
    plans: Plans,
    pods: Seen,
    /// Mismatches between the configured CIDRs and the cluster.
    warnings: Vec<Problem>,
    /// Whether the state has changed since `warnings` was computed. Recomputing may scan all endpoints.
    are_warnings_stale: bool,
}

impl Planner {
    /// Creates a planner without any objects.
    pub fn new(config: &Config) -> Self {
        Self {
            config: config.clone(),
            state: State::new(config),
            plans: Plans::default(),
            pods: Seen::default(),
            warnings: Vec::new(),
            are_warnings_stale: false,
        }
    }

    /// The objects and settings that plans are made from.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Computes the plan of a Service. Plans are not cached.
    pub fn plan(&self, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        self.plans.plan(&self.state, key)
    }

    /// The Service that holds an IP and port, and the address type, such as ClusterIP or NodePort.
    pub(crate) fn holder(&self, key: &FrontKey) -> Option<(&ObjectKey, Reach)> {
        self.plans.holder(key)
    }

    pub(crate) fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            self.state.apply(change);
        }
        self.are_warnings_stale = true;
    }

    pub(crate) fn set_nodes(&mut self, nodes: Nodes) {
        self.state.set_nodes(nodes);
        self.are_warnings_stale = true;
    }

    pub(crate) fn set_peers(&mut self, peers: Peers) {
        self.state.set_peers(peers);
    }

    /// Applies a reading of the node's network environment. `local` has the Service IPs that the datapath has made local.
    pub(crate) fn set_surroundings(&mut self, around: &Surroundings, local: &BTreeSet<IpAddr>) {
        self.state.see(around, local);
        self.are_warnings_stale = true;
    }

    /// Records why this node cannot serve IPv6, or `None` if it can. Returns whether the value changed.
    pub(crate) fn set_no_ipv6(&mut self, why: Option<Arc<str>>) -> bool {
        self.state.set_no_ipv6(why)
    }

    /// Sets the Services for which direct forwarding has fallen back to NAT. Returns true if the set has changed.
    pub(crate) fn set_unsteered(&mut self, new: &BTreeSet<ObjectKey>) -> bool {
        self.state.set_unsteered(new)
    }

    /// Whether the configured IPVS timeouts, conntrack settings or excluded CIDRs have changed since the last call.
    pub(crate) fn take_tuning(&mut self) -> bool {
        self.state.take_tuning()
    }

    /// Begins the first sync: resolves IP and port conflicts among all Services up front, so that the Services can be planned in batches.
    pub(crate) fn start(&mut self) {
        self.state.take_dirty();
        self.plans.claim(&self.state);
        self.state.touch_everything();
    }

    pub(crate) fn needs_several_passes(&self) -> bool {
        self.state.has_more_dirty_than(MAX_REAL_SERVERS_PER_PASS)
    }

    /// Moves changed Services to the front of the sync queue if they have a VIP or one of the virtual `servers`.
    pub(crate) fn prioritize(&mut self, servers: &[FrontKey]) {
        let holders = servers.iter().filter_map(|key| self.plans.holder(key));
        self.state
            .prioritize(&holders.map(|(key, _)| key).collect());
    }

    /// The plans for one sync pass, the smallest Services first, and whether more Services are waiting.
    pub(crate) fn take_some(&mut self) -> (Update, bool) {
        let (dirty, are_more) = self.state.take_some(MAX_REAL_SERVERS_PER_PASS);
        (self.update(&dirty), are_more)
    }

    /// The plans of all changed Services, without a size limit.
    pub(crate) fn take_all(&mut self) -> Update {
        let dirty = self.state.take_dirty();
        self.update(&dirty)
    }

    fn update(&mut self, dirty: &Dirty) -> Update {
        self.config.meter.clear_pending();
        self.plans.take_in(&self.state, &self.config, dirty)
    }

    /// Refreshes the warnings about local pod detection, NodePort addresses and bridged pods.
    pub(crate) fn check_ranges(&mut self) {
        if !std::mem::take(&mut self.are_warnings_stale) {
            return;
        }
        let mut warnings = detection::warnings(&self.state, &mut self.pods);
        warnings.extend(detection::no_node_ports(&self.state));
        warnings.extend(crate::plan::bridges::unfiltered_pod_bridge(
            &self.state,
            self.config.bridged_pods,
        ));
        for warning in warnings.iter().filter(|w| !self.warnings.contains(w)) {
            tracing::warn!("{warning}");
        }
        self.warnings = warnings;
    }

    /// The configuration warnings from the last [`Planner::check_ranges`].
    pub(crate) fn warnings(&self) -> &[Problem] {
        &self.warnings
    }
}
