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
pub(crate) mod rules;
mod source_ranges;
pub(crate) mod support;
pub(crate) mod sysctl;
mod usage;

/// Why a datapath could not do something.
pub type Error = crate::kernel::KernelError;

/// Forwards the traffic of Services on one node.
///
/// The [`Planner`] that methods get has the settings, and the plan of any Service that the datapath must program again for reasons of
/// its own. When a datapath is dropped, everything stays in the kernel for the next one.
pub trait Datapath: Send {
    /// Takes over this node's addresses, at most one per family: the sources of its own connections to Services. It is called before
    /// [`Datapath::prepare`], and when they change.
    fn set_node(&mut self, addresses: &[IpAddr]);

    /// Creates what all Services need. Removes nothing, because no Service is known yet.
    fn prepare(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Adds what IPv6 needs. It is called before the first IPv6 address is programmed, and with each audit from then on. The error says
    /// why none can be served.
    fn prepare_ipv6(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Puts changed timeouts and limits of the KubeProxyConfiguration into force.
    fn tune(&mut self, planner: &Planner) -> impl Future<Output = ()> + Send;

    /// Reads what a predecessor left, so that only the difference is changed and its connections continue.
    fn adopt(&mut self, planner: &Planner) -> impl Future<Output = Result<(), Error>> + Send;

    /// Programs new plans, and what is due by [`Datapath::next_deadline`]. The work is proportional to these.
    fn program(&mut self, update: Update, planner: &Planner) -> impl Future<Output = Pass> + Send;

    /// Ends the start or an audit. It programs new plans, repeats what the kernel refused, repairs what the audit found, and removes
    /// what no Service needs. Every Service has been planned by then.
    fn reconcile(&mut self, update: Update, planner: &Planner)
    -> impl Future<Output = Pass> + Send;

    /// Whether the datapath was flushed or replaced. If so, an audit follows at once. The cost does not grow with the Services.
    fn check(&mut self) -> impl Future<Output = bool> + Send;

    /// Takes one short step in comparing all of the kernel with what was programmed. Changes are programmed between the steps. If the
    /// datapath is known to be flushed or [needs a resync](Datapath::needs_resync), one step does it all.
    fn audit(&mut self, planner: &Planner) -> impl Future<Output = Result<Audit, Error>> + Send;

    /// Reads counters, settings and the rules of others, so that the next report is about now.
    fn inspect(&mut self, planner: &Planner) -> impl Future<Output = ()> + Send;

    /// Removes everything that this kind of datapath creates, and nothing else. Returns what could not be removed.
    fn cleanup(&mut self) -> impl Future<Output = Vec<Error>> + Send;

    /// Whether it is unknown what the kernel holds, so that an audit must come before the next change.
    fn needs_resync(&self) -> bool;

    /// When [`Datapath::program`] has work without a new plan, such as the end of an endpoint's drain.
    fn next_deadline(&self) -> Option<Instant>;

    /// Reads the node's surroundings, without what the datapath added to them. It may ask the networks who has the addresses in `ask`.
    fn surroundings(
        &mut self,
        ask: &[IpAddr],
    ) -> impl Future<Output = Result<Surroundings, Error>> + Send;

    /// The virtual servers that have had a new connection through this node in the last minutes. Internal.
    #[doc(hidden)]
    fn active_servers(&mut self) -> impl Future<Output = Vec<FrontKey>> + Send {
        async { Vec::new() }
    }

    /// The service addresses whose packets this node takes now.
    fn local_addresses(&self) -> &BTreeSet<IpAddr>;

    /// The Services for which direct forwarding has fallen back to nat, so that their plans must keep their policy.
    fn unsteered(&self) -> &BTreeSet<ObjectKey> {
        const { &BTreeSet::new() }
    }

    /// What has changed since the last call, and what is wrong now.
    fn take_report(&mut self, planner: &Planner) -> Report;

    /// How one Service is programmed.
    fn service(&self, key: &ObjectKey) -> ServiceReport;
}

/// How a pass went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pass {
    /// How many operations were sent to the kernel.
    pub operations: usize,
    /// The kernel did all of them. If not, an audit follows soon.
    pub is_complete: bool,
    /// The node serves nothing although it should.
    pub is_failing: bool,
    /// How many Services are not completely programmed.
    pub unprogrammed: usize,
    /// How many virtual servers (address, port and protocol) an audit has to compare.
    pub virtual_servers: usize,
}

/// How far an audit is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    /// More steps are needed.
    Unfinished,
    /// [`Datapath::reconcile`] must follow.
    Finished,
}

/// What a datapath reports as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The first pass waits for something, so no address may be announced or withdrawn yet.
    pub is_waiting: bool,
    /// The addresses that may have changed, and whether all Services on each are programmed in its family.
    pub addresses: BTreeMap<IpAddr, bool>,
    /// The Services whose status may have changed, each with its plan if that is at hand.
    pub services: Planned,
    /// What is wrong, the worst first.
    pub problems: Vec<Problem>,
    /// See [`crate::snapshot::Snapshot::firewall`].
    pub firewall: Vec<(Family, String)>,
    /// See [`crate::snapshot::Snapshot::losses`].
    pub losses: Arc<BTreeMap<ObjectKey, Loss>>,
}

/// What a datapath reports about one Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceReport {
    /// Everything that was planned for it is in the kernel.
    pub is_programmed: bool,
    /// It has another scheduler than it asks for.
    pub lacks_scheduler: bool,
    /// What it asks for and this datapath does not do.
    pub problems: Vec<Problem>,
    /// Where its packets are steered.
    pub direct: Vec<DirectStatus>,
}
