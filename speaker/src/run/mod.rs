//! Runs the speaker: one task that owns ownership, layer 2 and the view of the objects.

mod bgp;
pub(crate) mod config;
mod eligibility;
mod hand_back;
mod intake;
mod local_addresses;
pub(crate) mod main_loop;
mod maintenance;
mod node;
mod problem_log;
mod report;
mod reports;
mod spread;
mod view;

use std::io;
use std::time::Duration;

pub use config::{Check, Orders, Pace, Stop};
#[doc(hidden)]
pub use spread::{FlowCheck, Spreader};

pub use crate::compat::run::{AgentWiring, Config, Wiring, run, run_in_agent};
pub use crate::ownership::driver::clock;
#[doc(hidden)]
pub use crate::peers::Verdicts;

/// How often [`node::Node::housekeep`] runs. It retries sockets that could not be opened: addresses and interfaces may still appear.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);

/// Why the speaker ended.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The kernel's interfaces can't be read.
    #[error("the speaker cannot watch the network interfaces: {0}")]
    Links(io::Error),
    /// Random numbers or the clock are not available.
    #[error("the speaker cannot start: {0}")]
    Start(io::Error),
}
