//! Announces VIPs on the LAN: ARP for IPv4, neighbour discovery for IPv6. It does not decide which node announces a VIP;
//! [`ownership`](crate::ownership) does.
//!
//! Begin with `announcer`, which joins these parts:
//!
//! | module | job |
//! |---|---|
//! | `responder` | probes, announces and answers for each address, with the next four |
//! | `desired` | on which interfaces this node could announce an address, or why it cannot |
//! | `announcements` | what it announces, and when that is repeated |
//! | `detection` | probes and defence (RFC 5227) |
//! | `external_ips` | who else answers for an externalIP |
//! | [`hello`] | which members are on the LAN of each interface |
//! | `liveness` | evidence for ownership |
//! | `lan` | the interfaces with their sockets and queues |
//! | `strict_arp` | whether the kernel answers for another proxy's addresses |
//!
//! The lower layers are `apply` (sending), [`link`] (choice of interfaces, packet sockets) and [`frame`] (encoding).

mod announcements;
mod announcer;
mod apply;
pub mod cleanup;
mod context;
mod desired;
mod detection;
mod diff;
mod external_ips;
pub mod frame;
pub mod hello;
mod lan;
pub mod link;
mod liveness;
pub(crate) mod loopback_vip;
pub mod meter;
mod responder;
mod strict_arp;

pub use apply::schedule::Pace;

#[doc(hidden)]
pub use crate::compat::loopback;

// The items that the main loop uses.
pub(crate) use announcer::Layer2;
pub(crate) use apply::sockets::SocketEvent;
pub(crate) use context::{Context, Settings};
pub(crate) use desired::{advertised, allowed, covering};
pub(crate) use lan::Impact;
