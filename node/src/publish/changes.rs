//! What events and ServiceL2Status objects are derived from.

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::delta::Delta;

use crate::report::cache::Entries;
use crate::report::model::ServiceStatus;

/// What changed since the last report, and the current state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatusChanges<'a> {
    /// The name of this node.
    pub(crate) me: &'a str,
    /// This node's view of the others has settled.
    pub(crate) settled: bool,
    /// This node speaks for all members.
    pub(crate) elected: bool,
    /// Services whose status changed, and Services that are gone.
    pub(crate) changed: &'a Delta<ObjectKey, Arc<ServiceStatus>>,
    /// All Services.
    pub(crate) entries: &'a Entries,
}
