//! Hand-back: a VIP's owner sends unknown TCP segments to the previous owners, so that connections survive a VIP move.
//! Hand-back is independent of the datapath, and also works alongside another proxy. See docs/design/hand-back.md. Internal.
//!
//! `neighbours` tracks the usable nodes, and `desired` assigns their `slots` (positions in the search order). `table`
//! programs the slots for one IP family. `kept` picks the former VIPs that this node reports to the others, from the
//! counts of [`flows`]. `task` is the event loop.

mod desired;
pub mod flows;
mod kept;
pub(crate) mod kernel;
mod neighbours;
pub(crate) mod rules;
mod slots;
pub(crate) mod table;
pub(crate) mod task;
#[cfg(test)]
mod tests;

pub use crate::compat::hand_back::run;

/// A node's status for hand-back, which keeps connections alive after a VIP move by forwarding their segments to the previous owner.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Status {
    /// Whether a VIP's new owner can forward the segments of this node's existing TCP connections back to this node.
    pub is_on: bool,
    /// How many connections to this node's former VIPs still pass through it. `None`: the node announces a VIP, or has not counted
    /// connections since its last VIP left.
    pub connections: Option<usize>,
    /// Warnings that explain why a VIP move may reset connections.
    pub notes: Vec<String>,
}

/// The status of a node on which hand-back (forwarding existing connections to a VIP's previous owner) is off.
impl Default for Status {
    fn default() -> Self {
        Self {
            is_on: false,
            connections: Some(0),
            notes: Vec::new(),
        }
    }
}

/// Removes the previous agent's nftables tables for hand-back (forwarding connections to a VIP's previous owner). Errors are only logged,
/// because an agent may run without CAP_NET_ADMIN on purpose.
pub async fn switch_off() {
    if let Err(error) = kernel::remove().await {
        tracing::debug!(%error, "cannot remove the hand-back tables");
    }
}
