//! From changes of objects to plans: keeps the [`State`], and hands out the plans of the Services that a change concerns.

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

/// About how many real servers one pass programs, unless a single Service has more. Changes that come meanwhile wait for that, so a
/// tenant with many large Services does not keep the others waiting. It also bounds the memory for operations.
pub(crate) const MAX_REAL_SERVERS_PER_PASS: usize = 2_000;

/// The source of plans. A datapath only reads it.
#[derive(Debug)]
pub struct Planner {
    config: Config,
    state: State,
    plans: Plans,
    pods: Seen,
    /// Where the ranges of the configuration do not match the cluster.
    warnings: Vec<Problem>,
    /// Something has been taken in since they were checked. That check may have to look at all endpoints.
    are_warnings_stale: bool,
}

impl Planner {
    /// It knows no object yet.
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

    /// The plan of a Service. Plans are not kept, so this makes it anew.
    pub fn plan(&self, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        self.plans.plan(&self.state, key)
    }

    /// The Service that has an address and port, and which kind of address that is.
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

    /// Takes in the node's surroundings. `local` has the service addresses that the datapath has made local.
    pub(crate) fn set_surroundings(&mut self, around: &Surroundings, local: &BTreeSet<IpAddr>) {
        self.state.see(around, local);
        self.are_warnings_stale = true;
    }

    /// Takes in why this node cannot serve IPv6, or that it can. Returns whether that is new.
    pub(crate) fn set_no_ipv6(&mut self, why: Option<Arc<str>>) -> bool {
        self.state.set_no_ipv6(why)
    }

    /// See [`State::set_unsteered`].
    pub(crate) fn set_unsteered(&mut self, new: &BTreeSet<ObjectKey>) -> bool {
        self.state.set_unsteered(new)
    }

    /// Whether timeouts or limits of the configuration changed since the last call.
    pub(crate) fn take_tuning(&mut self) -> bool {
        self.state.take_tuning()
    }

    /// Begins the first pass: all Services claim their ports, so that they can be planned in portions.
    pub(crate) fn start(&mut self) {
        self.state.take_dirty();
        self.plans.claim(&self.state);
        self.state.touch_everything();
    }

    pub(crate) fn needs_several_passes(&self) -> bool {
        self.state.has_more_dirty_than(MAX_REAL_SERVERS_PER_PASS)
    }

    /// Lets the next passes begin with the changed Services that have a VIP or one of these virtual servers.
    pub(crate) fn prioritize(&mut self, servers: &[FrontKey]) {
        let holders = servers.iter().filter_map(|key| self.plans.holder(key));
        self.state
            .prioritize(&holders.map(|(key, _)| key).collect());
    }

    /// The plans for one pass, the smallest Services first, and whether more are waiting.
    pub(crate) fn take_some(&mut self) -> (Update, bool) {
        let (dirty, are_more) = self.state.take_some(MAX_REAL_SERVERS_PER_PASS);
        (self.update(&dirty), are_more)
    }

    /// The plans of all that has changed.
    pub(crate) fn take_all(&mut self) -> Update {
        let dirty = self.state.take_dirty();
        self.update(&dirty)
    }

    fn update(&mut self, dirty: &Dirty) -> Update {
        self.config.meter.taken_in();
        self.plans.take_in(&self.state, &self.config, dirty)
    }

    /// Checks whether the pods are recognised, and whether node ports have an address.
    pub(crate) fn check_ranges(&mut self) {
        if !std::mem::take(&mut self.are_warnings_stale) {
            return;
        }
        let mut warnings = detection::warnings(&self.state, &mut self.pods);
        warnings.extend(detection::no_node_ports(&self.state));
        warnings.extend(crate::plan::bridges::unserved_pods(
            &self.state,
            self.config.bridged_pods,
        ));
        for warning in warnings.iter().filter(|w| !self.warnings.contains(w)) {
            tracing::warn!("{warning}");
        }
        self.warnings = warnings;
    }

    /// What [`Planner::check_ranges`] found.
    pub(crate) fn warnings(&self) -> &[Problem] {
        &self.warnings
    }
}
