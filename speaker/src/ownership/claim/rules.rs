//! Which of two claims to a VIP is better, and which epoch a new claim gets. See rules 1 and 6 in docs/design/protocol.md.
//!
//! Pure comparisons. The order depends on which members the caller sees as live, so all nodes share it only once their views
//! agree. For one view the order is total and merging claims is commutative.

use std::cmp::Ordering;
use std::net::IpAddr;

use crate::ownership::member::hash;
use crate::ownership::message::{ClaimEntry, NodeName};

/// A node's claim to announce a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The node that claims the VIP.
    pub node: NodeName,
    /// The generation number of the VIP ownership claim. Later claims have higher epochs.
    pub epoch: u64,
    /// No majority of the known nodes has confirmed the VIP ownership claim.
    pub provisional: bool,
}

impl From<&ClaimEntry> for Claim {
    fn from(entry: &ClaimEntry) -> Self {
        Self {
            node: entry.node.clone(),
            epoch: entry.epoch,
            provisional: entry.provisional,
        }
    }
}

impl Claim {
    /// Converts the VIP ownership claim to its wire form.
    pub fn entry(&self, addr: IpAddr) -> ClaimEntry {
        ClaimEntry {
            addr,
            node: self.node.clone(),
            epoch: self.epoch,
            provisional: self.provisional,
        }
    }

    pub(crate) fn digest(&self, addr: &IpAddr) -> u64 {
        let id = hash::pair(hash::addr(addr), hash::bytes(self.node.as_str().as_bytes()));
        hash::pair(id, hash::pair(self.epoch, u64::from(self.provisional)))
    }
}

/// The rendezvous hash score of a node for a VIP. The higher score wins a tie.
pub fn score(addr: &IpAddr, node: &NodeName) -> u64 {
    hash::pair(hash::addr(addr), hash::bytes(node.as_str().as_bytes()))
}

/// Compares two claims to a VIP. The claimant with the better `standing` (liveness) wins, then a confirmed claim, the higher epoch, the
/// rendezvous hash score, and finally the name. `Greater` means that `a` is the better claim. See rule 1 in docs/design/protocol.md.
pub fn order<Standing: Ord>(
    addr: &IpAddr,
    a: &Claim,
    b: &Claim,
    standing: impl Fn(&NodeName) -> Standing,
) -> Ordering {
    standing(&a.node)
        .cmp(&standing(&b.node))
        .then_with(|| b.provisional.cmp(&a.provisional))
        .then_with(|| a.epoch.cmp(&b.epoch))
        .then_with(|| score(addr, &a.node).cmp(&score(addr, &b.node)))
        .then_with(|| a.node.cmp(&b.node))
}

/// The epoch (generation number) of a new VIP ownership claim. Higher than every epoch seen for this VIP, and rising even when all nodes
/// have restarted. `wall` is Unix time in milliseconds. A wrong clock does no harm. See rule 6 in docs/design/protocol.md.
pub fn next_epoch(highest: u64, wall: u64) -> u64 {
    highest.saturating_add(1).max(wall)
}
