//! IP allocation for Services: pools, requested IPs, IP sharing and ClusterIPs.
//!
//! Decisions are pure: [`state::State`] holds the inputs; [`desired::desired`] (or [`allocator::Allocator`], incrementally) computes the
//! assignments. In a cluster, [`cluster`] writes them to the Services. Without an API server, the node makes the members agree on them.
//! This crate does not decide which node announces an address, or where its packets go.

pub mod allocator;
pub mod assignment;
pub mod cluster;
mod compat;
pub mod desired;
mod node_ips;
pub mod outcome;
pub mod pool;
pub mod state;

pub use allocator::Allocator;
pub use assignment::{Assignment, Assignments, overlay};
pub use desired::desired;
pub use outcome::{Desired, Outcome};
pub use state::{Settings, State};

#[cfg(any(test, feature = "testing"))]
pub mod testing;

/// Items for ferrolb's other crates. Unstable: they may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::cluster::core::Mandate;
    pub use crate::cluster::foreign::ForeignStatuses;
    pub use crate::cluster::problem_board::{
        ProblemBoard, ProblemSlot, ReportingLease, STARTUP_GRACE,
    };
    pub use crate::cluster::report::{
        REPORT, ReportedProblem, decode_list, decode_report, encode_report,
    };
    pub use crate::cluster::run::run_controller;
    pub use crate::node_ips::scope::{NodeIpScope, shows_node_ips};
    pub use crate::node_ips::{Listing, NodeIps};
}
