//! Which interfaces announce a VIP (`choose`, pure), and the sockets on them (`socket`). `ferrolb_host` lists the interfaces.

pub mod choose;
pub mod socket;

#[cfg(test)]
mod tests;

pub use choose::Patterns;

pub use crate::compat::link::{Link, LinkAddress, LinkChange, Links, monitor, reverse, state};

// Two independent crates define the metric that marks VIPs left on an interface during an agent restart. The values must match.
const _: () = assert!(ferrolb_api::ownership::LINGER_METRIC == ferrolb_host::LINGER_METRIC);
