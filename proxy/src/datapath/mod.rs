//! The boundary between deciding and forwarding. A [`Datapath`] takes plans, makes the kernel forward by them, and reports what is
//! programmed. It keeps no timer: [`crate::sync_loop`] says when.
//!
//! ```text
//! prepare ──> adopt ──> program ... ──> reconcile ──┬──> program ...              for each change
//!                                                   ├──> check                    every 750 ms
//!                                                   ├──> audit ... ──> reconcile  every 30 s, or after a failure
//!                                                   └──> inspect                  when somebody asks for the status
//! ```
//!
//! [`ipvs`] and [`nftables`] are the implementations, which [`crate::run`] puts to use inside of [`direct`]. The other modules serve both.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::forwarding::DirectStatus;
use ferrolb_api::problem::Problem;
use ferrolb_api::{Family, ObjectKey};

pub use crate::config::Kind;
use crate::plan::{FrontKey, Planned, Update};
use crate::planner::Planner;
use crate::snapshot::Loss;
use crate::surroundings::Surroundings;

pub mod apply;
mod backend;
pub mod direct;
pub mod elements;
mod flows;
mod hash;
mod inspector;
pub(crate) mod inventory;
pub mod ipvs;
pub(crate) mod kernel;
pub mod kube_proxy;
pub mod nftables;
pub(crate) mod preflight;
pub(crate) mod rules;
mod source_ranges;
pub(crate) mod support;
pub(crate) mod sysctl;
mod usage;

/// The error of a failed datapath operation.
pub type Error = crate::kernel::KernelError;

/// Forwards the traffic of Services on one node.
///
/// The [`Planner`] that methods get has the settings, and the plan of any Service that the datapath must program again for reasons of
/// its own. When a datapath is dropped, everything stays in the kernel for the next one.
pub trait Datapath: Send {
    /// Sets this node's IPs, at most one per family: the source IPs of its own connections to Services. It is called before
    /// [`Datapath::prepare`], and when they change.
    fn set_node(&mut self, addresses: &[IpAddr]);

    /// Creates the kernel objects that all Services need. Removes nothing, because no Service is known yet.
    fn prepare(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Prepares the kernel for IPv6. Called before the first IPv6 address is programmed, and at each later audit. The error explains why
    /// IPv6 cannot be served.
    fn prepare_ipv6(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Applies changed timeouts and limits from the KubeProxyConfiguration.
    fn tune(&mut self, planner: &Planner) -> impl Future<Output = ()> + Send;

    /// Reads the state that the previous agent left, so that only the difference is programmed and open connections survive.
    fn adopt(&mut self, planner: &Planner) -> impl Future<Output = Result<(), Error>> + Send;

    /// Programs changed Services, and runs the timed work that is due by [`Datapath::next_deadline`]. The cost is
    /// proportional to these changes.
    fn program(&mut self, update: Update, planner: &Planner) -> impl Future<Output = Pass> + Send;

    /// Completes startup or an audit: programs new plans, retries refused operations, repairs the damage that the audit found, and removes
    /// objects that no Service needs. Every Service has been planned by then.
    fn reconcile(&mut self, update: Update, planner: &Planner)
    -> impl Future<Output = Pass> + Send;

    /// Whether the datapath was flushed or replaced. If so, an audit follows at once. The cost does not grow with the number of Services.
    fn check(&mut self) -> impl Future<Output = bool> + Send;

    /// Runs one short step of an audit, which compares the kernel's state with what was programmed. Service changes are programmed between
    /// steps. If the datapath was flushed or [needs a resync](Datapath::needs_resync), one call runs the whole audit.
    fn audit(&mut self, planner: &Planner) -> impl Future<Output = Result<Audit, Error>> + Send;

    /// Reads counters, settings and third-party rules, so that the node's next status report is current.
    fn inspect(&mut self, planner: &Planner) -> impl Future<Output = ()> + Send;

    /// Removes everything that this kind of datapath creates, and nothing else. Returns the errors of failed removals.
    fn cleanup(&mut self) -> impl Future<Output = Vec<Error>> + Send;

    /// Whether the kernel's state is unknown, so that an audit must come before the next change.
    fn needs_resync(&self) -> bool;

    /// When [`Datapath::program`] must next run even if no Service changes, for example to end an endpoint's drain.
    fn next_deadline(&self) -> Option<Instant>;

    /// Reads the node's network environment, excluding the datapath's own additions. May probe for hosts that use the IPs in `ask`.
    fn surroundings(
        &mut self,
        ask: &[IpAddr],
    ) -> impl Future<Output = Result<Surroundings, Error>> + Send;

    /// The virtual servers that have had a new connection through this node in the last minutes. Internal.
    #[doc(hidden)]
    fn active_servers(&mut self) -> impl Future<Output = Vec<FrontKey>> + Send {
        async { Vec::new() }
    }

    /// The Service IPs that currently have a local route on this node.
    fn local_addresses(&self) -> &BTreeSet<IpAddr>;

    /// The Services for which direct forwarding has fallen back to NAT, so that their own traffic policy applies again.
    fn unsteered(&self) -> &BTreeSet<ObjectKey> {
        const { &BTreeSet::new() }
    }

    /// Returns the Service IPs and Services that changed since the last call, and the current problems.
    fn take_report(&mut self, planner: &Planner) -> Report;

    /// Reports whether a Service is programmed, with its problems and DSR targets.
    fn service(&self, key: &ObjectKey) -> ServiceReport;
}

/// The result of one sync of the desired state to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pass {
    /// How many operations were sent to the kernel.
    pub operations: usize,
    /// Whether every kernel operation of the sync succeeded. If not, an audit of the kernel's state soon retries the failed ones.
    pub is_complete: bool,
    /// True if kernel errors prevent this node from serving any Service.
    pub is_failing: bool,
    /// How many Services are not completely programmed.
    pub unprogrammed: usize,
    /// How many virtual servers (address, port and protocol) an audit has to compare.
    pub virtual_servers: usize,
}

/// The progress of an audit: the periodic, stepwise comparison of the kernel's state with what was programmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    /// The audit of the kernel's state needs more steps.
    Unfinished,
    /// The audit of the kernel's state is complete, and [`Datapath::reconcile`] must follow.
    Finished,
}

/// A datapath's node-wide changes and problems.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The initial programming has not finished, so no VIP may be announced or withdrawn yet.
    pub is_waiting: bool,
    /// The Service IPs that may have changed, and whether all Services on each are programmed in its family.
    pub addresses: BTreeMap<IpAddr, bool>,
    /// The Services whose status may have changed, each with its plan if available.
    pub services: Planned,
    /// The current problems, most severe first.
    pub problems: Vec<Problem>,
    /// Warnings about firewall chains that may drop clients, by IP family. See [`crate::snapshot::Snapshot::firewall`].
    pub firewall: Vec<(Family, String)>,
    /// The Services that have recently lost new connections. See [`crate::snapshot::Snapshot::losses`].
    pub losses: Arc<BTreeMap<ObjectKey, Loss>>,
}

/// The datapath's status for one Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceReport {
    /// Everything that was planned for the Service is in the kernel.
    pub is_programmed: bool,
    /// The Service uses a substitute for the scheduler that it requests.
    pub lacks_scheduler: bool,
    /// One problem for each feature that the Service requests and this datapath does not provide.
    pub problems: Vec<Problem>,
    /// The nodes to which direct forwarding steers the Service's packets.
    pub direct: Vec<DirectStatus>,
}
