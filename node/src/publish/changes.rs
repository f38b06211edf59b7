//! The input from which Kubernetes events and ServiceL2Status objects are derived.

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::delta::Delta;

use crate::report::cache::Entries;
use crate::report::model::ServiceStatus;

/// The Service statuses that changed since the last report, and the current state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatusChanges<'a> {
    /// The name of this node.
    pub(crate) me: &'a str,
    /// Whether this agent has learnt each VIP's owner since it started.
    pub(crate) settled: bool,
    /// Whether this node is the elected leader, which reports cluster-wide problems.
    pub(crate) elected: bool,
    /// Services whose status changed, and Services that are gone.
    pub(crate) changed: &'a Delta<ObjectKey, Arc<ServiceStatus>>,
    /// The current status of every Service.
    pub(crate) entries: &'a Entries,
}
