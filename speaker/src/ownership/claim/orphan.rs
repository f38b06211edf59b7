//! Rules 3 and 21: when this node may place an address, by its rank among the settled members, and which node gets it.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::time::Duration;

use super::rules::score;
use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;

/// Higher ranks never act, because they would all act at the same time.
pub(crate) const LAST_RANK: u32 = 5;

/// An address that needs a (new) claimant, or that another node may suit better than its claimant.
#[derive(Clone, Debug)]
pub(crate) struct Orphan {
    /// Since when some node could take it.
    placeable: Option<Duration>,
    /// Nobody has ever claimed it, or for a while no node could take it. Placing it is not a failover, so it may wait until the
    /// nodes know of it: otherwise the first one that does would get all such addresses.
    fresh: bool,
    /// All settled members could take it, so there is nobody to wait for.
    everyone: bool,
    /// Its claimant announces it. It moves if a better node was available for this long.
    moves_after: Option<Duration>,
    /// Its claimant is being drained, and so was every other node. Whatever drained all of them may end for all
    /// of them, so the first one that is back does not get every address.
    stranded: bool,
    /// The claimant is alive but has reset. Placement waits a moment, because the claimant settles again if the cause was a short network
    /// break.
    claimant_has_reset: bool,
}

/// What else the time of a placement depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outlook {
    /// This node's rank among the settled members, lowest name first.
    pub(crate) rank: u32,
    /// Some live member is not settled.
    pub(crate) unsettled: bool,
}

/// Which of the alive members could take an orphan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Availability {
    pub(crate) some: bool,
    pub(crate) everyone: bool,
    /// All of them are being drained.
    pub(crate) all_drained: bool,
    /// The address's claimant is alive but unsettled.
    pub(crate) claimant_has_reset: bool,
}

impl Orphan {
    /// `fresh`: it was never claimed.
    pub(crate) fn new(fresh: bool) -> Self {
        Self {
            placeable: None,
            fresh,
            everyone: false,
            moves_after: None,
            stranded: false,
            claimant_has_reset: false,
        }
    }

    /// Whether its claimant announces it.
    pub(crate) fn is_owned(&self) -> bool {
        self.moves_after.is_some()
    }

    /// Another reason to move restarts its clock.
    pub(crate) fn set_moves_after(&mut self, wait: Option<Duration>) {
        if self.moves_after != wait {
            self.moves_after = wait;
            self.placeable = None;
            self.stranded = false;
        }
    }

    /// Its clock restarts whenever no node can take it.
    pub(crate) fn update(&mut self, takers: Availability, now: Duration) {
        self.everyone = takers.everyone;
        self.claimant_has_reset = takers.claimant_has_reset;
        self.fresh |= !takers.some;
        self.stranded |= takers.all_drained && self.is_owned();
        self.placeable = takers.some.then(|| self.placeable.unwrap_or(now));
    }

    /// A stall of this node does not count as time that it waited.
    pub(crate) fn postpone(&mut self, stall: Duration, now: Duration) {
        self.placeable = self.placeable.map(|at| (at + stall).min(now));
    }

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
            _ if self.claimant_has_reset => config.verdict,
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
