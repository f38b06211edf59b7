//! Public names and paths from earlier releases, kept for API compatibility. The proxy itself does not use them.

pub(crate) mod aliases;
pub(crate) mod desired;
pub mod filtered;
pub(crate) mod hand_back;
pub mod kernel;
pub(crate) mod run;
pub(crate) mod sync_loop;
#[cfg(test)]
mod tests;

/// Traffic counters of virtual servers.
pub mod traffic {
    pub use crate::linux::Traffic;
}
