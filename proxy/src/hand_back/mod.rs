//! Hand-back: the owner of an address sends the TCP segments that it does not know to the former owners, so a move breaks no connection.
//! It needs nothing of a datapath, and works beside another proxy too. docs/design/hand-back.md has the design. Internal.
//!
//! `neighbours` knows who can be asked, and `desired` gives them their `slots`. `table` programs that for one family. `kept` says which
//! former addresses this node reports to the others, from the counts of [`flows`]. `task` is the loop.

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

/// What hand-back adds to a node's status.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Status {
    /// Other nodes can hand connections back to this one.
    pub is_on: bool,
    /// How many connections still pass this node. `None`: it announces an address, or has not counted since.
    pub connections: Option<usize>,
    /// Why some moves reset connections.
    pub notes: Vec<String>,
}

/// The status of a node on which hand-back is off.
impl Default for Status {
    fn default() -> Self {
        Self {
            is_on: false,
            connections: Some(0),
            notes: Vec::new(),
        }
    }
}

/// Removes the tables of an earlier agent. An agent without the right to do that has none of its own.
pub async fn switch_off() {
    if let Err(error) = kernel::remove().await {
        tracing::debug!(%error, "the tables of hand-back were not removed");
    }
}
