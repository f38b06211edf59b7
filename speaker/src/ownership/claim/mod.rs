//! Which node announces which VIP: claims, their order, and the placing of VIPs that nobody holds (rules 1 to 3, 5 and 6 in
//! docs/design/protocol.md).
//!
//! `rules` compares claims, `table` holds the best claim per VIP, `orphan` says when and where an unowned VIP is placed, and `own` knows
//! which VIPs this node answers for. Frames, sockets and liveness (`member`) are elsewhere.

pub(crate) mod orphan;
pub(crate) mod own;
pub mod rules;
pub(crate) mod table;

pub use rules::Claim;

#[cfg(test)]
mod tests;
