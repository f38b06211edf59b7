//! The `--timer-scale` of the lab's agents.
//!
//! With the default timers, an agent that gets no CPU for half a second rightly loses its VIPs. Tests therefore run with longer timers,
//! unless timing is their subject: such a test calls [`crate::node::AgentSetup::use_default_timers`].

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::wait;

/// A node that stays away for this long, times the timer scale, does not get its VIPs back.
pub const FINAL_FAILOVER: Duration = Duration::from_secs(6);

/// Stays below [`wait::BUSY`], so that deadlines grow more than the timers do.
static FACTOR: AtomicU32 = AtomicU32::new(2);

/// The timer scale of a new topology.
pub fn scale() -> u32 {
    FACTOR.load(Ordering::Relaxed) * wait::slowness()
}

/// Gives every later topology of this process the default timers. Benchmarks and the demo call it first, because they publish times.
pub fn use_defaults() {
    FACTOR.store(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_timed_benchmark_uses_the_default_timers() {
        let benches = crate::paths::workspace().join("tests/benches");
        for entry in std::fs::read_dir(benches).unwrap() {
            let mut path = entry.unwrap().path();
            // `bench-packets` counts kernel instructions while the agents are stopped, so their timers cannot affect its figures.
            if path.ends_with("packets") {
                continue;
            }
            if path.is_dir() {
                path.push("main.rs");
            }
            let source = std::fs::read_to_string(&path).unwrap();
            assert!(source.contains("timers::use_defaults();"), "{path:?}");
        }
    }
}
