//! Announces addresses on the LAN: ARP for IPv4, neighbour discovery for IPv6. It does not decide which node announces an address;
//! [`ownership`](crate::ownership) does.
//!
//! Begin with `announcer`, which joins these parts:
//!
//! | module | job |
//! |---|---|
//! | `desired` | on which interfaces this node could announce an address, or why it cannot |
//! | `announcements` | what it announces, and when that is repeated |
//! | `detection` | probes and defence (RFC 5227) |
//! | `liveness` | evidence for ownership |
//! | `lan` | the interfaces and their sockets |

mod announcements;
pub(crate) mod announcer;
pub(crate) mod apply;
pub mod cleanup;
pub(crate) mod desired;
mod detection;
mod diff;
pub mod frame;
pub(crate) mod lan;
pub mod link;
mod liveness;
pub mod meter;
mod strict_arp;
