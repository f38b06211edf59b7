//! `ferrolb control-plane`: one address for the API servers of a cluster (docs/control-plane.md). Internal to ferrolb.
//!
//! It is the speaker alone. `api_server` asks this machine's server with the credentials of `login`, `preference` turns the answers of all members into the objects that
//! the speaker reads, and `run` carries both. `status` and `metrics` report.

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

/// The default of the state folder.
pub const DEFAULT_STATE: &str = "/var/lib/ferrolb-control-plane";
/// The default of the socket for `ferrolb status`.
pub const DEFAULT_SOCKET: &str = "/run/ferrolb-control-plane/node.sock";
