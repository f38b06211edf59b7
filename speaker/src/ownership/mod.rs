//! Tracks which members are alive and which member owns each VIP. This module is independent of ARP, NDP and interfaces, and imports
//! nothing from an announcer.
//!
//! [`machine`] is the protocol and [`wire`] its encoding. `driver` runs them on the real clock and socket. `interface` has the
//! updates that an announcer gets, and the evidence that it gives.

pub mod claim;
pub(crate) mod directory;
pub(crate) mod driver;
pub(crate) mod interface;
pub mod machine;
pub(crate) mod member;
pub mod message;
pub(crate) mod portion;
pub mod timers;
pub mod wire;

pub(crate) use machine::event::Event;
pub(crate) use machine::protocol::Machine;
