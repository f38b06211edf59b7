//! `ferrolb control-plane`: a highly available VIP for the API servers of a cluster (docs/control-plane.md). Internal to ferrolb.
//!
//! Only the speaker runs. `api_server` probes the local API server with the credentials from `login`, `preference` turns all members'
//! results into objects for the speaker, and `run` connects them. `status` and `metrics` do the reporting.

mod api_server;
pub(crate) mod config;
mod login;
mod metrics;
mod preference;
pub(crate) mod run;
mod status;
#[cfg(test)]
mod tests;

pub use login::kubelet_folder;

pub use crate::compat::control_plane::{Config, run, run_with};

/// The default state directory of `ferrolb control-plane`.
pub const DEFAULT_STATE: &str = "/var/lib/ferrolb-control-plane";
/// The default path of a control-plane member's socket for `ferrolb status`.
pub const DEFAULT_SOCKET: &str = "/run/ferrolb-control-plane/node.sock";
