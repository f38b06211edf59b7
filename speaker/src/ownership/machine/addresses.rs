//! The decisions about VIPs: merges the claims of others, issues this node's, and says which VIPs it answers for (rules 1, 2 and 5 in
//! docs/design/protocol.md).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::balancer::{self, Balancer};
use super::event::{Action, Moved, Tally};
use super::grants::Grants;
use super::latecomers::Latecomers;
use super::loans::Loans;
use super::outbox::Outbox;
use super::placer::{Placement, Placer};
use super::preferences::Preferences;
use super::view::View;
use super::votes::Votes;
use crate::ownership::claim::own::Own;
use crate::ownership::claim::rules::{self, Claim};
use crate::ownership::member::table::Member;
use crate::ownership::message::{ClaimEntry, NodeName};

/// The maximum number of VIPs whose ownership is rechecked in one tick, and also of VIPs that get a new owner in one tick.
pub(super) const MAX_ADDRESSES_PER_TICK: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Addresses {
    own: Own,
    placer: Placer,
    balancer: Balancer,
    loans: Loans,
    grants: Grants,
    votes: Votes,
    takeovers: Tally,
}

impl Addresses {
    /// Whether this node answers for a VIP, disregarding any process pause.
    pub(super) fn announces(&self, addr: &IpAddr) -> bool {
        self.own.contains(addr)
    }

    /// Counts the VIPs that this node took over.
    pub(super) fn takeovers(&self) -> Tally {
        self.takeovers
    }

    /// Withdraws every VIP, and drops all pending owner changes and votes.
    pub(super) fn restart(&mut self, out: &mut Outbox) {
        for addr in self.own.stop_all() {
            out.push(Action::Withdraw(addr));
        }
        self.placer.clear();
        self.grants = Grants::default();
        self.votes = Votes::default();
    }

    pub(super) fn slept(&mut self, stall: Duration, now: Duration) {
        self.placer.slept(stall, now);
    }

    pub(super) fn carrier_changed(&mut self, view: &View, has_carrier: bool) {
        self.placer.carrier_changed(view, has_carrier);
    }

    pub(super) fn peers_changed(&mut self) {
        self.votes.requeue_all();
    }

    /// Records a member's acknowledgement of VIPs assigned to it, or its vote for this node's claims.
    pub(super) fn acknowledged(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        by: &NodeName,
        seq: u64,
    ) {
        for claim in self.grants.acknowledged(by, seq) {
            // The VIP's new owner has acknowledged the handover, so this node stops announcing the VIP now. It does not wait for the new
            // owner's broadcast of the move, which is sent only once and may be lost.
            if view.holds(&claim) && view.members().get(by).is_some_and(Member::candidate) {
                self.withdraw(view, out, claim.addr);
            }
        }
        self.votes.acknowledged(view, by, seq);
    }

    /// Adds new VIPs to the claim table, and withdraws and removes deleted ones.
    pub(super) fn update(&mut self, view: &mut View, out: &mut Outbox, moved: Moved) {
        for addr in moved.removed {
            if view.claims().get(&addr).is_none() {
                continue;
            }
            self.withdraw(view, out, addr);
            view.claims_mut().remove(addr);
            self.placer.remove(&addr);
            view.mark_changed();
        }
        let me = view.me().clone();
        for addr in moved.added {
            if view.claims().get(&addr).is_some() {
                continue;
            }
            if let Some(early) = view.claims_mut().add(addr) {
                self.merge(view, out, &me, &early);
            }
            view.mark_dirty(addr);
            view.mark_changed();
        }
        view.request_tick();
    }

    /// When the next VIP withdrawal, owner change, retransmission or vote request is due.
    pub(super) fn due(&self, view: &View) -> Option<Duration> {
        let times = [
            self.own.next(),
            self.placer.due(view),
            self.balancer.due(view),
            self.grants.due(),
            self.votes.due(view),
        ];
        times.into_iter().flatten().min()
    }

    /// Makes the VIP ownership decisions that are due. Returns whether VIPs are left for the next tick.
    pub(super) fn tick(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        preferences: &Preferences,
    ) -> bool {
        let mut are_left = false;
        if view.is_settled() {
            are_left = self.review_dirty(view, out, preferences);
            self.place(view, out, preferences);
            self.votes.tick(view, out);
            self.grants.resend(view, out);
        }
        for addr in self.own.over(view.now()) {
            self.withdraw(view, out, addr);
        }
        are_left
    }

    fn review_dirty(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        preferences: &Preferences,
    ) -> bool {
        let (dirty, are_left) = view.take_dirty(MAX_ADDRESSES_PER_TICK);
        for addr in &dirty {
            self.review(view, out, preferences, *addr);
        }
        let affected = if view.take_candidates_changed() {
            self.placer.addresses().copied().collect()
        } else {
            dirty
        };
        for addr in affected {
            self.placer.find_takers(view, preferences, addr);
        }
        are_left
    }

    /// Decides whether a VIP needs another owner, and whether this node answers for it.
    fn review(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        preferences: &Preferences,
        addr: IpAddr,
    ) {
        let Some(slot) = view.claims().get(&addr) else {
            return self.placer.remove(&addr);
        };
        let claim = slot.claim.as_ref();
        let kept = claim.is_some_and(|c| view.can_keep(&c.node, &addr));
        let mine = claim.is_some_and(|c| c.node == *view.me());
        if mine && claim.is_some_and(|c| c.provisional) {
            self.votes.queue(addr);
        }
        let moves_after = kept.then(|| preferences.moves_after(view, &addr)).flatten();
        if kept && moves_after.is_none() {
            self.placer.remove(&addr);
        } else {
            self.placer.insert(addr, slot.highest == 0, moves_after);
        }
        if mine && kept && view.has_own_list() {
            if self.own.start(addr) {
                out.push(Action::Announce(addr));
                view.mark_changed();
            }
        } else if mine && view.has_own_list() {
            self.own.limit(addr, view.now() + view.timers().grace);
        } else if !mine && !self.own.limited(&addr) {
            self.withdraw(view, out, addr);
        }
    }

    /// Chooses owners for the VIPs that are due, returns failed-over VIPs to recovered nodes, and rebalances.
    fn place(&mut self, view: &mut View, out: &mut Outbox, preferences: &Preferences) {
        let mut claims = Vec::new();
        let returns = self.loans.tick(view, preferences);
        for placement in returns.into_iter().take(MAX_ADDRESSES_PER_TICK) {
            claims.extend(self.issue(view, out, preferences, placement));
        }
        for addr in self.placer.due_addresses(view, MAX_ADDRESSES_PER_TICK) {
            let placement = self.placer.place(view, preferences, addr);
            claims.extend(placement.and_then(|p| self.issue(view, out, preferences, p)));
        }
        let is_busy = !claims.is_empty() || !self.grants.is_empty();
        let placement = self.balancer.tick(view, &self.placer, preferences, is_busy);
        claims.extend(placement.and_then(|p| self.issue(view, out, preferences, p)));
        self.grant(view, out, claims);
    }

    /// Sends new VIP ownership claims to the chosen owners. All other nodes learn of the claims in a later batch of updates.
    fn grant(&mut self, view: &View, out: &mut Outbox, claims: Vec<ClaimEntry>) {
        let mut by_node: BTreeMap<NodeName, Vec<ClaimEntry>> = BTreeMap::new();
        for claim in claims {
            by_node.entry(claim.node.clone()).or_default().push(claim);
        }
        for (to, claims) in by_node {
            self.grants.send(view, out, &to, claims);
        }
    }

    /// Gives some of these VIPs, which have no flows, to members that started late. See rule 30 in docs/design/protocol.md.
    pub(super) fn spread(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        preferences: &Preferences,
        latecomers: &Latecomers,
        idle: Vec<IpAddr>,
    ) {
        let mut claims = Vec::new();
        for addr in idle.into_iter().take(MAX_ADDRESSES_PER_TICK) {
            let is_kept = self.own.contains(&addr) && !self.own.limited(&addr);
            let to = latecomers.takers(view, preferences)(&addr)
                .filter(|_| is_kept)
                .cloned();
            let placement = to.map(|to| Placement {
                addr,
                to,
                owned: true,
            });
            claims.extend(placement.and_then(|p| self.issue(view, out, preferences, p)));
        }
        self.grant(view, out, claims);
    }

    /// Records the chosen node as a VIP's owner. Returns the new ownership claim to send to that node, unless it is this node.
    fn issue(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        preferences: &Preferences,
        Placement { addr, to, owned }: Placement,
    ) -> Option<ClaimEntry> {
        let slot = view.claims().get(&addr)?;
        let before = slot.claim.clone();
        // A VIP move is a planned handover, and not a failover, only if this node still receives the previous owner's messages.
        let planned = before.as_ref().filter(|c| view.members().heard(&c.node));
        let claim = Claim {
            epoch: view.next_epoch(slot.highest),
            provisional: planned.is_none_or(|c| c.provisional),
            node: to,
        };
        let mine = claim.node == *view.me();
        self.loans.moved(view, addr, before.as_ref(), &claim);
        view.claims_mut().set(addr, Some(claim.clone()));
        view.mark_changed();
        // Broadcasting a VIP move makes the old owner stop answering ARP and NDP. So if the old owner still works, only the new owner
        // broadcasts the move, once it has taken over.
        if !owned || mine {
            out.broadcast_claim(addr);
        }
        if mine {
            self.count_takeover(view, &addr, before.as_ref());
            self.review(view, out, preferences, addr);
            self.placer.find_takers(view, preferences, addr);
            return None;
        }
        self.own.limit(addr, handover_end(view, &claim.node, owned));
        // An even better node may become available for the VIP.
        view.mark_dirty(addr);
        Some(claim.entry(addr))
    }

    /// Merges one VIP ownership claim received from `from`. See rule 1 in docs/design/protocol.md.
    pub(super) fn merge(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        from: &NodeName,
        entry: &ClaimEntry,
    ) {
        let (addr, now) = (entry.addr, view.now());
        let Some(slot) = view.claims().get(&addr) else {
            return view.claims_mut().keep_early(entry, now);
        };
        let (old, new) = (slot.claim.clone(), Claim::from(entry));
        view.claims_mut().record_epoch(&addr, entry.epoch);
        let from_claimant = *from == new.node && from != view.me();
        let standing = |node: &NodeName| view.members().standing(node);
        if old.as_ref() == Some(&new) {
            if from_claimant {
                self.withdraw(view, out, addr);
            }
        } else if old
            .as_ref()
            .is_none_or(|old| rules::order(&addr, &new, old, standing).is_gt())
        {
            self.adopt(view, out, from, entry, old.as_ref());
        } else if from_claimant && view.is_settled() {
            out.correct(from, addr);
            view.request_tick();
        }
    }

    /// Replaces a VIP's claim with the better claim `new`. If this node loses the VIP, withdraws it now or after the handover.
    fn adopt(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        from: &NodeName,
        new: &ClaimEntry,
        old: Option<&Claim>,
    ) {
        let addr = new.addr;
        self.loans.moved(view, addr, old, &Claim::from(new));
        view.claims_mut().set(addr, Some(Claim::from(new)));
        view.mark_dirty(addr);
        view.mark_changed();
        view.request_tick();
        if new.node == *view.me() {
            self.count_takeover(view, &addr, old);
            if from != view.me() && view.is_settled() {
                out.broadcast_claim(addr);
            }
        } else if *from == new.node {
            self.withdraw(view, out, addr);
        } else if old.is_some_and(|c| c.node == *view.me()) {
            // A third node reports that this node's VIP has moved. In a planned move, keep answering for a while: the new owner may not
            // answer yet.
            let limited = self.own.limited(&addr);
            let moves = self.placer.contains(&addr) || balancer::is_balancing(view, from);
            if (limited || moves) && view.members().live(&new.node) {
                self.own
                    .limit(addr, handover_end(view, &new.node, !limited));
            } else {
                self.withdraw(view, out, addr);
            }
        }
    }

    fn withdraw(&mut self, view: &mut View, out: &mut Outbox, addr: IpAddr) {
        if self.own.stop(&addr) {
            out.push(Action::Withdraw(addr));
            view.mark_changed();
        }
    }

    fn count_takeover(&mut self, view: &View, addr: &IpAddr, before: Option<&Claim>) {
        if let Some(before) = before.filter(|claim| claim.node != *view.me()) {
            if view.can_keep(&before.node, addr) {
                self.takeovers.moves += 1
            } else {
                self.takeovers.failovers += 1
            }
        }
    }
}

/// The deadline until which a VIP's owner answers ARP and NDP while waiting for its successor. An owner that can still serve waits until
/// the successor would be declared dead.
fn handover_end(view: &View, successor: &NodeName, could_go_on: bool) -> Duration {
    let timers = view.timers();
    let multiplier = view.members().get(successor).map_or(1, Member::multiplier);
    if could_go_on {
        view.now() + timers.declare_unanswered * multiplier + timers.tail
    } else {
        view.now() + timers.tail
    }
}
