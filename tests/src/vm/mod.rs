//! Runs a command on a kernel that has the datapath: natively if this one has it, otherwise in a VM. That is User Mode Linux where
//! `hack/setup vm` built it. `hack/setup demo` does not, because building a kernel takes longer than an emulated machine needs
//! for the demo. The oldest supported kernel always runs in an emulated machine.
//!
//! A guest sees the host's files read-only; `/tmp` and `/run` are its own. One folder is shared, for the output and the exit code.

mod emulated;
mod error;
mod guest;
mod script;
mod user_mode;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

pub use self::error::VmError;
use self::error::io;
use self::script::Job;
use crate::need::Need;
use crate::plane::Shared;

/// The kernel features that a command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Tier {
    /// nftables, and IPVS unless FERROLB_PROXY is nftables.
    Kernel,
    /// Namespaces alone.
    Lab,
}

/// Whether the command can run on this machine.
pub fn native(tier: Tier) -> bool {
    let forced = std::env::var_os("FERROLB_FORCE_VM").is_some();
    !forced && Need::Root.met() && (tier == Tier::Lab || Need::Datapath.met())
}

/// Runs the command, passes its output through and returns its exit code. If there is a plane, the command gets its location.
pub fn run(
    tier: Tier,
    command: &[String],
    timeout: Duration,
    plane: Option<&Shared>,
) -> Result<i32, VmError> {
    if native(tier) {
        let variables = plane.map(|plane| plane.variables(Ipv4Addr::LOCALHOST));
        let mut child = Command::new(&command[0])
            .args(&command[1..])
            .envs(variables.into_iter().flatten())
            .spawn()
            .map_err(io(&command[0]))?;
        return Ok(child.wait().map_err(io(&command[0]))?.code().unwrap_or(128));
    }
    let variables = plane.map(|plane| plane.variables(user_mode::HOST));
    let job = Job {
        command,
        variables: variables.unwrap_or_default(),
    };
    match (user_mode::kernel(), plane) {
        (Some(kernel), _) => user_mode::run(&kernel, &job, timeout, plane),
        (None, Some(_)) => Err(VmError::Missing("target/lab/linux".to_owned())),
        (None, None) => emulated::run(&emulated::CURRENT, &job, timeout),
    }
}

/// The same on the oldest supported kernel, which has loaded none of the modules that a node needs.
pub fn run_on_oldest_kernel(command: &[String], timeout: Duration) -> Result<i32, VmError> {
    let job = Job {
        command,
        variables: Vec::new(),
    };
    emulated::run(&emulated::OLDEST, &job, timeout)
}

/// Runs the command on Debian 12's kernel, in an emulated machine where a nanosecond of CPU time is one instruction.
pub fn run_counting_instructions(command: &[String], timeout: Duration) -> Result<i32, VmError> {
    let job = Job {
        command,
        variables: Vec::new(),
    };
    emulated::run_counting(&job, timeout)
}
