//! The agent's open file limit. Each Service's `healthCheckNodePort` takes a file descriptor, so tenants determine how many are needed.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// systemd's default soft `RLIMIT_NOFILE`, assumed if the limit cannot be read.
const DEFAULT_SOFT_LIMIT: u64 = 1024;
/// The file descriptors that are reserved for the agent's own sockets and runtimes.
const RESERVED_FILES: usize = 64;

/// Raises the soft `RLIMIT_NOFILE` to the hard limit. The default is low only for the sake of select(2).
pub(crate) fn raise() {
    let limits = getrlimit(Resource::RLIMIT_NOFILE);
    if let Err(error) = limits.and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
    {
        warn!(%error, "cannot raise the open file limit, so fewer health check ports can be opened");
    }
}

/// How many file descriptors the soft limit allows beyond the reserved ones.
pub(crate) fn spare_files() -> usize {
    let soft = getrlimit(Resource::RLIMIT_NOFILE).map_or(DEFAULT_SOFT_LIMIT, |(soft, _)| soft);
    usize::try_from(soft)
        .unwrap_or(usize::MAX)
        .saturating_sub(RESERVED_FILES)
}
