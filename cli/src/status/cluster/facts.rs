//! The facts about a cluster beyond the objects that the daemons watch, as plain data.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::l2_status::L2Status;
use ferrolb_api::problem::Problem;

use super::events::Warnings;
use super::heartbeat::{Heartbeat, Heartbeats};
use super::pods::AgentPods;

/// Everything that agents, controllers and kubelets report. An `Option` is `None` if its objects could not be listed.
#[derive(Debug, Default)]
pub(super) struct ClusterReports {
    pub(super) server: String,
    /// Name and status of the ServiceL2Status objects for each Service.
    pub(super) announcers: BTreeMap<ObjectKey, Vec<(String, L2Status)>>,
    /// The node and the BGP peers of the ServiceBGPStatus objects for each Service.
    pub(super) routers: BTreeMap<ObjectKey, Vec<(String, Vec<String>)>>,
    pub(super) warnings: Warnings,
    pub(super) heartbeats: Option<Heartbeats>,
    pub(super) controller: Option<Heartbeat>,
    pub(super) pods: Option<AgentPods>,
    /// Why the agent pods could not be listed.
    pub(super) pods_error: Option<String>,
    pub(super) cordoned: BTreeSet<String>,
    /// Problems about failed API list requests, and about objects in the wrong namespace.
    pub(super) problems: Vec<Problem>,
}

impl ClusterReports {
    /// The Lease of a node's agent.
    pub(super) fn heartbeat(&self, node: &str) -> Option<&Heartbeat> {
        self.heartbeats.as_ref()?.get(node)
    }
}
