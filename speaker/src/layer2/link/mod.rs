//! Which interfaces announce a VIP (`choose`, pure), and the sockets on them (`socket`). `ferrolb_host` lists the interfaces.

pub mod choose;
pub mod socket;

#[cfg(test)]
mod tests;

pub use choose::Patterns;

pub use crate::compat::link::{Link, LinkAddress, LinkChange, Links, monitor, reverse, state};

// `api` and `host` do not depend on each other, so both define the route metric that marks lingering VIPs.
const _: () = assert!(ferrolb_api::ownership::LINGER_METRIC == ferrolb_host::LINGER_METRIC);
