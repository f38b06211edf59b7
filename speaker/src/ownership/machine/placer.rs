//! Which VIPs need a new owner, when this node may place them, and on which node. See rule 3 in docs/design/protocol.md.
//!
//! The leader also moves a VIP to a better node while its owner announces it (rule 19). Only one member does this, with its own view of the
//! preferences: two views would move VIPs back and forth.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::preferences::{Preferences, Rank};
use super::view::View;
use crate::ownership::claim::orphan::{Availability, LAST_RANK, Orphan, Outlook, choose};
use crate::ownership::member::hash;
use crate::ownership::message::{NodeName, Status};

#[derive(Clone, Debug, Default)]
pub(super) struct Placer {
    orphans: BTreeMap<IpAddr, Orphan>,
    /// This node chooses no VIP owners before this time.
    suspended_until: Duration,
}

/// The node chosen for a VIP.
pub(super) struct Placement {
    pub(super) addr: IpAddr,
    pub(super) to: NodeName,
    /// The current owner could keep announcing the VIP.
    pub(super) owned: bool,
}

/// Which nodes may take a VIP.
enum Takers {
    All,
    /// Only nodes that rank above the VIP's current owner.
    Above(Rank),
    None,
}

impl Takers {
    fn allow(&self, rank: Rank) -> bool {
        match self {
            Self::All => true,
            Self::Above(least) => rank > *least,
            Self::None => false,
        }
    }
}

impl Placer {
    pub(super) fn contains(&self, addr: &IpAddr) -> bool {
        self.orphans.contains_key(addr)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.orphans.keys()
    }

    /// Records that a VIP needs a new owner, or a better one after `moves_after`. `fresh`: it was never claimed.
    pub(super) fn insert(&mut self, addr: IpAddr, fresh: bool, moves_after: Option<Duration>) {
        let orphan = self.orphans.entry(addr).or_insert(Orphan::new(fresh));
        orphan.set_moves_after(moves_after);
    }

    pub(super) fn remove(&mut self, addr: &IpAddr) {
        self.orphans.remove(addr);
    }

    pub(super) fn clear(&mut self) {
        self.orphans.clear();
    }

    /// Delays choosing VIP owners by `stall`, the length of a process pause, because other nodes may have chosen owners meanwhile.
    pub(super) fn slept(&mut self, stall: Duration, now: Duration) {
        for orphan in self.orphans.values_mut() {
            orphan.postpone(stall, now);
        }
    }

    /// Suspends choosing VIP owners while this node has no carrier: after a switch failure, every node would give its VIPs to nodes that it
    /// cannot reach. Resumes a grace period after the carrier returns, so that other nodes can recover too. See rule 22 in
    /// docs/design/protocol.md.
    pub(super) fn carrier_changed(&mut self, view: &View, has_carrier: bool) {
        if !has_carrier {
            self.suspended_until = Duration::MAX;
        } else if self.suspended_until == Duration::MAX {
            self.suspended_until = view.now() + view.timers().grace;
        }
    }

    /// When this node resumes choosing VIP owners. A node without a carrier resumes once it knows that it reaches no member, because it can
    /// then place VIPs only on itself, for its other LANs.
    fn resumes_at(&self, view: &View) -> Duration {
        let is_alone = || view.members().candidates().all(|(n, _)| n == view.me());
        match self.suspended_until {
            Duration::MAX if is_alone() => Duration::ZERO,
            until => until,
        }
    }

    /// Records which nodes could take a VIP, if the VIP needs a new owner.
    pub(super) fn find_takers(&mut self, view: &View, preferences: &Preferences, addr: IpAddr) {
        if !self.contains(&addr) {
            return;
        }
        let takers = self.takers(view, preferences, &addr);
        let (mut some, mut everyone, mut all_drained) = (false, true, true);
        let members = view.members().iter();
        for (name, m) in members.filter(|(_, m)| m.status == Status::Alive) {
            let rank = preferences.rank(view, name, &addr);
            let can = m.candidate() && m.eligible.contains(&addr) && takers.allow(rank);
            some |= can;
            everyone &= can;
            all_drained &= rank.is_drained();
        }
        let claim = view.claims().claim(&addr);
        let claimant = claim.and_then(|claim| view.members().get(&claim.node));
        let availability = Availability {
            some,
            everyone,
            all_drained,
            claimant_has_reset: claimant.is_some_and(|m| m.status == Status::Alive && !m.settled),
        };
        if let Some(orphan) = self.orphans.get_mut(&addr) {
            orphan.update(availability, view.now());
        }
    }

    /// Which nodes may take a VIP: all if no node announces it, and otherwise those that rank above its owner. None may while the owner's
    /// agent is away, because that agent cannot hand the VIP over.
    fn takers(&self, view: &View, preferences: &Preferences, addr: &IpAddr) -> Takers {
        if !self.orphans.get(addr).is_some_and(Orphan::is_owned) {
            return Takers::All;
        }
        match view.claims().claim(addr).map(|claim| &claim.node) {
            Some(node) if view.members().is_alive(node) => {
                Takers::Above(preferences.rank_as_owner(view, node, addr))
            }
            _ => Takers::None,
        }
    }

    /// When this node next chooses an owner for a VIP.
    pub(super) fn due(&self, view: &View) -> Option<Duration> {
        if self.orphans.is_empty() || !view.is_settled() {
            return None;
        }
        let (timers, outlook) = (view.timers(), outlook(view));
        let first = self.orphans.values().filter_map(|o| o.due(timers, outlook));
        first.min().map(|at| at.max(self.resumes_at(view)))
    }

    /// At most `max` VIPs that are due for a new owner, in the order in which to place them.
    pub(super) fn due_addresses(&self, view: &View, max: usize) -> Vec<IpAddr> {
        if self.orphans.is_empty() || view.now() < self.resumes_at(view) {
            return Vec::new();
        }
        let (now, timers, outlook) = (view.now(), view.timers(), outlook(view));
        let is_due = |o: &Orphan| o.due(timers, outlook).is_some_and(|at| at <= now);
        let mut addrs: Vec<IpAddr> = self
            .orphans
            .iter()
            // Skip a VIP with unprocessed changes: it may have an owner by now.
            .filter(|(a, o)| is_due(o) && !view.is_dirty(a))
            .take(max)
            .map(|(a, _)| *a)
            .collect();
        addrs.sort_by_key(|a| (hash::addr(a), *a));
        addrs
    }

    /// Chooses a VIP's new owner: among the best-ranked nodes, the one with the fewest VIPs. Removes the VIP from the pending set.
    pub(super) fn place(
        &mut self,
        view: &View,
        preferences: &Preferences,
        addr: IpAddr,
    ) -> Option<Placement> {
        let takers = self.takers(view, preferences, &addr);
        let able: Vec<_> = view
            .members()
            .candidates()
            .filter(|(_, m)| m.eligible.contains(&addr))
            .map(|(n, _)| (n, preferences.rank(view, n, &addr)))
            .filter(|(_, rank)| takers.allow(*rank))
            .map(|(n, rank)| (n, (Reverse(rank), view.claims().load(n))))
            .collect();
        let to = choose(&addr, &able)?.clone();
        let owned = self.orphans.remove(&addr).is_some_and(|o| o.is_owned());
        Some(Placement { addr, to, owned })
    }
}

fn outlook(view: &View) -> Outlook {
    let members = view.members();
    let rank = if view.is_partitioned() {
        // Nodes take turns to choose a VIP's owner. In a partition both sides could choose one, so this node takes a late turn, which gives
        // it time to see the other side's ARP or NDP announcements.
        let first = members.iter().find(|(_, m)| m.live());
        LAST_RANK - u32::from(first.is_some_and(|(n, _)| n == view.me()))
    } else {
        let rank = members.candidates().position(|(n, _)| n == view.me());
        rank.map_or(u32::MAX, |at| u32::try_from(at).unwrap_or(u32::MAX))
    };
    let mut all = members.iter();
    let unsettled = all.any(|(_, m)| m.status == Status::Alive && !m.settled);
    Outlook { rank, unsettled }
}
