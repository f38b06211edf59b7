//! The in-cluster controller: writes the VIPs of Services to `status.loadBalancer.ingress` and reports them in events.
//!
//! ```text
//! source ──> state ──> allocator ──> diff ──> queue ──> writer
//! ```
//!
//! All parts except the last are pure: `adopt` reads earlier assignments, [`diff()`] computes the write for one Service, `queue` decides
//! when, `core` connects them. [`run()`] is the main loop; [`api`] is the [`Writer`] that talks to an API server. [`PoolStatus`] reports
//! each pool's usage, and [`Verdict`] whether the pools are valid. Nodes report IP conflicts in their Leases ([`lease`]). The Services
//! themselves are the persistent state: a controller that starts adopts the VIPs in their status. Only the elected leader writes
//! ([`leader`]).

mod adopt;
pub mod api;
pub(crate) mod core;
mod diff;
mod duplicate;
mod event;
pub(crate) mod foreign;
mod handover;
pub mod key;
pub mod known;
pub mod leader;
pub mod lease;
pub mod meter;
mod pool_status;
pub(crate) mod problem_board;
mod queue;
mod recent;
mod reconcile;
pub(crate) mod report;
pub(crate) mod run;
#[cfg(test)]
mod tests;
pub mod unused;
mod verdict;
mod writer;

pub use adopt::{assignments, shown};
pub use diff::{Write, diff};
pub use event::{Event, EventKind};
pub use pool_status::PoolStatus;
pub use run::{Reports, run};
pub use verdict::{Validity, Verdict};
pub use writer::Writer;
