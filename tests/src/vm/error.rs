//! The errors of running a command, natively or in a VM.

/// Why a command could not be run. If the command itself fails, that is an exit code and not an error.
#[derive(Debug, thiserror::Error)]
pub enum VmError {
    /// Something that `hack/setup` installs is missing.
    #[error("no {0}: run `hack/setup vm` first")]
    Missing(String),
    /// The VM powered off too early.
    #[error("the VM ended in the middle of the command; its console said:\n{0}")]
    NoResult(String),
    /// The VM never reached the command.
    #[error("the VM did not come up, for {0} s; its console ends with:\n{1}")]
    NotUp(u64, String),
    /// The VM booted and then hung.
    #[error("no sign of life from the VM for {0} s; its console ends with:\n{1}")]
    Silent(u64, String),
    /// The time limit expired.
    #[error("not done after {0} s: the VM was ended; its processes were:\n{1}")]
    TimedOut(u64, String),
    /// An error with a file or a process.
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
}

pub(super) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> VmError {
    let what = what.into();
    move |error| VmError::Io(what, error)
}
