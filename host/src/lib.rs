//! The network of this machine as its kernel reports it over rtnetlink(7): interfaces, addresses, gateways and neighbours.
//!
//! ```text
//! dumps ---------> decode --> Reader ---> HostSnapshot       for a decision that needs the state of this moment
//!                               |
//! notifications -> decode --> Monitor --> LinkChange         for a loop that reacts to each change, and applies it to its snapshot
//!                               |
//!                             watch ----> a watch channel    for those who need only the latest state
//! ```
//!
//! A [`Monitor`] runs on the runtime that started it, so no other thread can delay a carrier-loss event. This crate is independent of
//! Kubernetes, and only `ping` and `tcp` need privileges. The proxy uses the same netlink client to program the kernel.

pub mod bpf;
mod compat;
mod decode;
mod mac;
mod monitor;
pub mod name;
pub mod neighbour;
mod netlink;
#[doc(hidden)]
pub mod ping;
mod reader;
pub mod route;
mod snapshot;
#[doc(hidden)]
pub mod tcp;
#[doc(hidden)]
pub mod timer;

pub use mac::Mac;
pub use monitor::{Monitor, watch};
pub use reader::{Addresses, Gateways, Reader};
pub use snapshot::{HostSnapshot, LINGER_METRIC, LOOPBACK, Link, LinkAddress, LinkChange};

/// Items for ferrolb's other crates. Unstable: any release may change them.
#[doc(hidden)]
pub mod internal {
    /// The netlink client.
    pub mod netlink {
        pub use crate::netlink::*;
    }
}
