//! Announces addresses on the LAN with ARP and neighbour discovery.

pub(crate) mod apply;
pub mod cleanup;
pub(crate) mod diff;
pub mod frame;
pub mod link;
pub mod meter;
