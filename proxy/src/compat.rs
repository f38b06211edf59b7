//! Released names and paths that the proxy itself does not use.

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
