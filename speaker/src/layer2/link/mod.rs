//! Which interfaces announce an address (`choose`, pure), and the sockets on them (`socket`). `ferrolb_host` tells which exist.

pub mod choose;
pub mod socket;

#[cfg(test)]
mod tests;

pub use choose::Patterns;

pub use crate::compat::link::{Link, LinkAddress, LinkChange, Links, monitor, reverse, state};

// `api` and `host` do not depend on each other, so both define this metric.
const _: () = assert!(ferrolb_api::ownership::LINGER_METRIC == ferrolb_host::LINGER_METRIC);
