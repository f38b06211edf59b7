//! Which interfaces announce an address (`choose`, pure), and the sockets on them (`socket`). `ferrolb_host` tells which exist.

pub mod choose;
pub mod socket;

#[cfg(test)]
mod tests;

pub use choose::Patterns;

// Earlier paths of what is in `ferrolb_host`.
pub use ferrolb_host::{self as monitor, HostSnapshot as Links, Link, LinkAddress, LinkChange};
#[doc(hidden)]
pub mod state {
    pub use ferrolb_host::{HostSnapshot as Links, Link, LinkAddress, LinkChange};
}
#[doc(hidden)]
pub mod reverse {
    pub use ferrolb_host::route::rp_filter_drops as drops;
}

// `api` and `host` do not know each other, and both offer the mark.
const _: () = assert!(ferrolb_api::ownership::LINGER_METRIC == ferrolb_host::LINGER_METRIC);
