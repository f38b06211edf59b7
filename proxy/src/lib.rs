//! Where a packet to a service address goes: IPVS or destination NAT, one nftables table, local routes, sysctls.
//!
//! ```text
//! changes ──> planner ──plans──> Datapath ──what is programmed──> report
//!             (state, plan)      (ipvs, nftables: lower, diff, apply, audit)
//!                                   └──> linux (nftables, IPVS, conntrack, links)
//! ```
//!
//! [`planner`] decides how each Service is treated, and knows no kernel. A [`datapath::Datapath`] programs the plans. [`sync_loop`]
//! says when, and [`run`] puts them together. Nothing here knows about announcing or allocation.

mod accounting;
mod compat;
pub mod config;
pub mod datapath;
mod flush_guard;
#[doc(hidden)]
pub mod hand_back;
pub mod inspections;
#[doc(hidden)]
pub mod internal;
mod kube_proxy;
mod linux;
mod losses;
pub mod meter;
pub mod plan;
pub mod planner;
mod reconciler;
pub mod report;
pub mod run;
pub mod snapshot;
pub mod state;
pub mod surroundings;
pub mod sync_loop;

#[doc(hidden)]
pub use crate::compat::aliases::{apply, desired, diff, lower};
pub use crate::compat::{filtered, kernel, traffic};

#[cfg(test)]
mod testing;
