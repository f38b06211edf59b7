//! Rule 3: one node places the addresses that nobody holds.
//!
//! It keeps the addresses without a live and eligible claimant and computes when this node may place each, by its rank among the
//! settled members. It chooses the node with the fewest addresses and remembers grants until they are acknowledged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::rules::score;
use crate::ownership::message::{ClaimEntry, NodeName};
use crate::ownership::timers::Timers;

/// Higher ranks never act, because they would all act at the same time.
pub(crate) const LAST_RANK: u32 = 5;

/// An address that needs a (new) claimant, or that another node may suit better than its claimant.
#[derive(Clone, Debug)]
pub(crate) struct Orphan {
    /// Since when some node could take it.
    pub(crate) placeable: Option<Duration>,
    /// Nobody has ever claimed it, or for a while no node could take it. Placing it is not a failover, so it may wait until the
    /// nodes know of it: otherwise the first one that does would get all such addresses.
    pub(crate) fresh: bool,
    /// All settled members could take it, so there is nobody to wait for.
    pub(crate) everyone: bool,
    /// Its claimant announces it. It moves if a better node was available for this long.
    pub(crate) moves_after: Option<Duration>,
    /// Its claimant is being drained, and so was every other node. Whatever drained all of them may end for all
    /// of them, so the first one that is back does not get every address.
    pub(crate) stranded: bool,
}

/// What else the time of a placement depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outlook {
    /// This node's rank among the settled members, lowest name first.
    pub(crate) rank: u32,
    /// Some live member is not settled.
    pub(crate) unsettled: bool,
}

impl Orphan {
    /// When this node may place it, if ever.
    pub(crate) fn due(&self, config: &Timers, outlook: Outlook) -> Option<Duration> {
        if outlook.rank > LAST_RANK {
            return None;
        }
        if let Some(wait) = self.moves_after {
            let wait = if self.stranded { config.rally } else { wait };
            return (outlook.rank == 0).then_some(self.placeable? + wait);
        }
        let wait = match (self.fresh, outlook.unsettled, self.everyone) {
            (true, true, _) => config.boot_wait,
            (true, false, false) => config.gather,
            _ => Duration::ZERO,
        };
        Some(self.placeable? + wait + config.rank_delay * outlook.rank)
    }
}

/// The candidate with the lowest cost. Rendezvous breaks ties.
pub(crate) fn choose<'a, Cost: Ord + Copy>(
    addr: &IpAddr,
    candidates: &[(&'a NodeName, Cost)],
) -> Option<&'a NodeName> {
    candidates
        .iter()
        .min_by_key(|(node, cost)| (*cost, Reverse(score(addr, node))))
        .map(|(node, _)| *node)
}

/// A grant under way.
#[derive(Clone, Debug)]
pub(crate) struct Grant {
    pub(crate) to: NodeName,
    pub(crate) claims: Vec<ClaimEntry>,
    pub(crate) resend: Duration,
    pub(crate) tries: u8,
}

/// What the placer remembers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Placer {
    pub(crate) orphans: BTreeMap<IpAddr, Orphan>,
    /// By the `seq` of the message that must be acknowledged.
    pub(crate) grants: BTreeMap<u64, Grant>,
    /// Nothing is placed before this time.
    pub(crate) rests_until: Duration,
}

impl Placer {
    /// This node slept for `stall` until `now`. The others had that time to place what it would place now, so it waits again.
    pub(crate) fn slept(&mut self, stall: Duration, now: Duration) {
        for orphan in self.orphans.values_mut() {
            orphan.placeable = orphan.placeable.map(|at| (at + stall).min(now));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.orphans.clear();
        self.grants.clear();
    }
}
