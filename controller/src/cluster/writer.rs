//! The trait for all the controller's status and event writes. The real implementation is [`super::api::KubeWriter`]; tests use an
//! in-memory one.

use std::collections::BTreeMap;
use std::future::Future;

use ferrolb_api::ObjectKey;
use ferrolb_api::refusal::Refusal;

use super::diff::Write;
use super::event::Event;
use super::pool_status::PoolStatus;
use super::verdict::Verdict;

/// Writes the controller's statuses and events to an API server.
pub trait Writer: Sync {
    /// Atomically sets a Service's load-balancer IPs and its pool annotation.
    fn assign(&self, write: &Write) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Sets the status of an IPAddressPool.
    fn pool(
        &self,
        pool: &ObjectKey,
        status: &PoolStatus,
    ) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Sets the status of the ConfigurationState, and creates it if it is missing.
    fn verdict(&self, verdict: &Verdict) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Whether the ConfigurationState exists and its status matches `verdict`.
    fn shows_verdict(
        &self,
        verdict: &Verdict,
    ) -> impl Future<Output = Result<bool, Refusal>> + Send;

    /// Reads the IP counts in each IPAddressPool's status, as in [`PoolStatus::counts`]. Skips pools with a missing count.
    fn counts(&self)
    -> impl Future<Output = Result<BTreeMap<ObjectKey, [i64; 4]>, Refusal>> + Send;

    /// Publishes a Kubernetes event.
    fn event(&self, event: &Event) -> impl Future<Output = Result<(), Refusal>> + Send;
}
