//! How many files a node may have open. Each health check port of a Service takes one, so tenants decide how many it needs.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// What systemd gives a program at first.
const DEFAULT_SOFT_LIMIT: u64 = 1024;
/// The file descriptors that are reserved for the agent's own sockets and runtimes.
const RESERVED_FILES: usize = 64;

/// Raises the soft limit to the hard one. It is low only for programs that use select(2).
pub(crate) fn raise() {
    let limits = getrlimit(Resource::RLIMIT_NOFILE);
    if let Err(error) = limits.and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
    {
        warn!(%error, "the limit of open files stays as it is, so fewer health check ports can be opened");
    }
}

/// How many file descriptors the soft limit allows beyond the reserved ones.
pub(crate) fn spare() -> usize {
    let soft = getrlimit(Resource::RLIMIT_NOFILE).map_or(DEFAULT_SOFT_LIMIT, |(soft, _)| soft);
    usize::try_from(soft)
        .unwrap_or(usize::MAX)
        .saturating_sub(RESERVED_FILES)
}
