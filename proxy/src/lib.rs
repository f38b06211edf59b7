//! Where a packet to a service address goes: IPVS or destination NAT, one nftables table, local routes, sysctls.
//!
//! ```text
//! changes ──> planner ──plans──> Datapath ──what is programmed──> report
//!             (state, plan)      (ipvs, nftables: lower, diff, apply, audit)
//!                                   └──> kernel
//! ```
//!
//! [`planner`] decides how each Service is treated, and knows no kernel. A [`datapath::Datapath`] programs the plans. [`sync_loop`]
//! says when, and [`run`] puts them together. Nothing here knows about announcing or allocation.

pub mod config;
pub mod datapath;
pub mod filtered;
#[doc(hidden)]
pub mod hand_back;
pub mod inspections;
pub mod kernel;
mod losses;
pub mod meter;
pub mod plan;
pub mod planner;
pub mod report;
pub mod run;
mod server_id;
pub mod snapshot;
pub mod state;
pub mod surroundings;
pub mod sync_loop;
pub mod traffic;

// Earlier paths.
#[doc(hidden)]
pub use datapath::ipvs::{apply, desired, diff, lower};

#[cfg(test)]
mod testing;
