//! What the agents' Leases say about their nodes, as plain data.

use std::collections::BTreeMap;

use ferrolb_api::problem::Problem;
use ferrolb_controller::cluster::lease::ReportedOwners;

/// The Lease of each node's agent, by node.
pub(crate) type Heartbeats = BTreeMap<String, Heartbeat>;

/// What a Lease says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(super) version: Option<String>,
    pub(super) proxy: Option<String>,
    pub(super) proxy_reason: Option<String>,
    pub(super) heard_seconds_ago: Option<u64>,
    pub(super) fresh: bool,
    /// What is wrong with the node, if the renewal still counts.
    pub(super) problems: Vec<Problem>,
    /// The addresses that the node found to belong to somebody else, if the renewal still counts.
    pub(super) found: ReportedOwners,
}

impl Heartbeat {
    /// Whether the renewal still counts.
    pub(crate) fn is_fresh(&self) -> bool {
        self.fresh
    }
}
