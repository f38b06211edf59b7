//! The service proxy: forwards Service traffic with IPVS or DNAT, one nftables table, local routes and sysctls.
//!
//! ```text
//! changes ──> planner ──plans──> Datapath ──what is programmed──> report
//!             (state, plan)      (ipvs, nftables: lower, diff, apply, audit)
//!                                   └──> linux (nftables, IPVS, conntrack, links)
//! ```
//!
//! [`planner`] decides how each Service is treated, without kernel access. A [`datapath::Datapath`] programs the plans. [`sync_loop`]
//! schedules the work, and [`run`] connects the parts. This crate neither announces nor allocates IPs.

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
mod localhost;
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
