//! The speaker's clocks.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

/// `CLOCK_BOOTTIME`, which also runs while the host is suspended: a node that slept must notice it.
pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::CLOCK_BOOTTIME)
        .map(Duration::from)
        .unwrap_or_default()
}

/// Unix time in milliseconds.
pub(crate) fn wall() -> u64 {
    let wall = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(wall.as_millis()).unwrap_or(u64::MAX)
}
