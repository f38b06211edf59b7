//! When this node may choose a VIP's owner, by its name order among the synchronised members, and which node gets the VIP. See rules 3 and
//! 21 in docs/design/protocol.md.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::time::Duration;

use super::rules::score;
use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;

/// Nodes take turns, in name order, to choose an owner for an unowned VIP. This is the last position in that order that gets a turn.
pub(crate) const LAST_RANK: u32 = 5;

/// A VIP that needs a new owner, or that another node may suit better than its current owner.
#[derive(Clone, Debug)]
pub(crate) struct Orphan {
    /// Since when some node has been able to take the VIP.
    placeable: Option<Duration>,
    /// The VIP never had an owner, or no node could take it for a while. Choosing an owner may then wait until all nodes know the VIP.
    /// Otherwise the first node to learn of such VIPs would get them all.
    fresh: bool,
    /// Every alive node is already eligible for the VIP, so choosing its owner need not wait for more candidates.
    everyone: bool,
    /// Set if the current owner still announces the VIP: how long a better node must be available before the VIP moves.
    moves_after: Option<Duration>,
    /// All nodes, including the VIP's owner, were draining at once. Moving the VIP is then delayed, so that the first node to stop draining
    /// does not get every VIP.
    stranded: bool,
    /// The VIP's owner is alive but rejoining the cluster. Choosing a new owner is delayed briefly, because rejoining is usually quick.
    claimant_has_reset: bool,
}

/// The cluster state that affects when this node chooses a VIP's owner.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outlook {
    /// This node's position among the members that have synchronised VIP ownership, lowest name first.
    pub(crate) rank: u32,
    /// Some alive member has not synchronised VIP ownership yet.
    pub(crate) unsettled: bool,
}

/// Which of the alive members could take a VIP that needs a new owner.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Availability {
    pub(crate) some: bool,
    pub(crate) everyone: bool,
    /// All alive members are draining.
    pub(crate) all_drained: bool,
    /// The VIP's owner is alive but has not synchronised VIP ownership yet.
    pub(crate) claimant_has_reset: bool,
}

impl Orphan {
    /// Starts tracking a VIP that needs an owner. `fresh` means that the VIP was never claimed.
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

    /// Whether the current owner still announces the VIP.
    pub(crate) fn is_owned(&self) -> bool {
        self.moves_after.is_some()
    }

    /// Sets how long a better node must be available before the VIP moves from its working owner. A changed value restarts the wait.
    pub(crate) fn set_moves_after(&mut self, wait: Option<Duration>) {
        if self.moves_after != wait {
            self.moves_after = wait;
            self.placeable = None;
            self.stranded = false;
        }
    }

    /// Records whether any or all nodes can take the VIP. The wait before choosing its owner restarts whenever no node can.
    pub(crate) fn update(&mut self, takers: Availability, now: Duration) {
        self.everyone = takers.everyone;
        self.claimant_has_reset = takers.claimant_has_reset;
        self.fresh |= !takers.some;
        self.stranded |= takers.all_drained && self.is_owned();
        self.placeable = takers.some.then(|| self.placeable.unwrap_or(now));
    }

    /// Excludes a pause of this process from the wait before the VIP gets a new owner.
    pub(crate) fn postpone(&mut self, stall: Duration, now: Duration) {
        self.placeable = self.placeable.map(|at| (at + stall).min(now));
    }

    /// When this node may choose a new owner for the VIP, if ever.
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

/// The candidate node with the lowest cost for a VIP. Rendezvous hashing breaks ties.
pub(crate) fn choose<'a, Cost: Ord + Copy>(
    addr: &IpAddr,
    candidates: &[(&'a NodeName, Cost)],
) -> Option<&'a NodeName> {
    candidates
        .iter()
        .min_by_key(|(node, cost)| (*cost, Reverse(score(addr, node))))
        .map(|(node, _)| *node)
}
