//! This node's view of members and claims. Each change marks the state that needs another review.

use std::collections::BTreeSet;
use std::mem::take;
use std::net::IpAddr;
use std::time::Duration;

use super::event::Clock;
use super::leap;
use crate::ownership::claim::rules::{self, Claim};
use crate::ownership::claim::table::Claims;
use crate::ownership::member::eligible::EligibleSet;
use crate::ownership::member::table::{Member, Members, is_same_agent};
use crate::ownership::message::{Asks, ClaimEntry, MemberEntry, NodeName, State, Status};
use crate::ownership::portion::portion;
use crate::ownership::timers::Timers;

/// One node's current view of the members and their VIP ownership claims.
#[derive(Clone, Debug)]
pub(super) struct View {
    timers: Timers,
    waits_for_down: bool,
    me: NodeName,
    clock: Clock,
    members: Members,
    claims: Claims,
    /// The caller has supplied the list of VIPs that this node may announce.
    has_own_list: bool,
    /// VIPs whose claim, claimant or eligibility changed.
    dirty: BTreeSet<IpAddr>,
    /// Members that became alive.
    revived: Vec<NodeName>,
    /// How often a node that was declared dead turned out to be alive, without having restarted.
    survivals: u64,
    /// The set of alive members changed, so the receivers of this node's heartbeats must be chosen again.
    peers_changed: bool,
    /// The set of nodes that could take a VIP changed.
    candidates_changed: bool,
    /// A decision or message is pending, so the next tick is due at once.
    urgent: bool,
    /// Members or VIP owners changed, so the caller must get an `Action::Changed`.
    changed: bool,
}

impl View {
    /// Creates a starting node's view of the cluster. The node's incarnation number (as in SWIM) starts at the wall-clock time.
    pub(super) fn new(
        timers: Timers,
        me: NodeName,
        known: &BTreeSet<NodeName>,
        clock: Clock,
    ) -> Self {
        let clock = clamped(clock);
        let mut members = Members::new(known);
        members.add(&me);
        members.update(&me, |m| {
            m.incarnation = clock.wall;
            m.status = Status::Alive;
        });
        Self {
            timers,
            waits_for_down: true,
            me,
            clock,
            members,
            claims: Claims::default(),
            has_own_list: false,
            dirty: BTreeSet::new(),
            revived: Vec::new(),
            survivals: 0,
            peers_changed: true,
            candidates_changed: true,
            urgent: true,
            changed: false,
        }
    }

    pub(super) fn advance(&mut self, clock: Clock) {
        self.clock = clamped(clock);
    }

    pub(super) fn now(&self) -> Duration {
        self.clock.now
    }

    pub(super) fn wall(&self) -> u64 {
        self.clock.wall
    }

    pub(super) fn timers(&self) -> &Timers {
        &self.timers
    }

    /// Whether an unresponsive node keeps or regains its VIPs until its failure is confirmed (`Down`). If false, every failover is final.
    pub(super) fn waits_for_down(&self) -> bool {
        self.waits_for_down
    }

    pub(super) fn make_failovers_final(&mut self) {
        self.waits_for_down = false;
    }

    pub(super) fn me(&self) -> &NodeName {
        &self.me
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn claims(&self) -> &Claims {
        &self.claims
    }
}

/// This node's own membership state.
impl View {
    fn myself(&self) -> Option<&Member> {
        self.members.get(&self.me)
    }

    pub(super) fn survivals(&self) -> u64 {
        self.survivals
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.myself().map_or(0, |m| m.incarnation)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.myself().is_some_and(|m| m.settled)
    }

    /// This node's requests for longer liveness timeouts, a drain or a rebalance.
    pub(super) fn asks(&self) -> Asks {
        self.myself().map_or(Asks::default(), |m| m.asks)
    }

    pub(super) fn own_entry(&self) -> Option<MemberEntry> {
        self.members.entry(&self.me, self.now())
    }

    pub(super) fn own_list(&self) -> Option<&EligibleSet> {
        self.myself().map(|m| &m.eligible)
    }

    /// Whether this agent has computed the VIPs that it may announce. Until then, other nodes' copy of its list from before a restart is
    /// used.
    pub(super) fn has_own_list(&self) -> bool {
        self.has_own_list
    }

    pub(super) fn own_list_arrived(&mut self) {
        if !std::mem::replace(&mut self.has_own_list, true) {
            self.dirty.extend(self.claims.of(&self.me).copied());
            self.urgent = true;
        }
    }

    /// A `State` message without entries, which only shows that this node is alive.
    pub(super) fn empty_state(&self) -> State {
        State {
            incarnation: self.incarnation(),
            settled: self.is_settled(),
            asks: self.asks(),
            parts: 1,
            ..State::default()
        }
    }

    /// Starts rejoining with a new incarnation number, and forgets the last contact with each member.
    pub(super) fn restart(&mut self) {
        self.dirty.clear();
        self.change_me(|m| {
            m.incarnation = m.incarnation.saturating_add(1);
            m.settled = false;
        });
        let now = self.now();
        for (_, m) in self.members.all_local_state_mut() {
            m.contact.forget();
            m.watch.reset(now);
            m.anti_entropy.forget_mismatches();
            m.hold_until = m.hold_until.max(now + self.timers.suspect);
        }
        self.urgent = true;
        self.changed = true;
    }

    /// Marks this node as synchronised, and queues every VIP's ownership for review.
    pub(super) fn settle(&mut self) {
        self.change_me(|m| m.settled = true);
        self.dirty.extend(self.claims.addresses().copied());
        self.candidates_changed = true;
        self.urgent = true;
    }
}

/// Queries and updates of member state.
impl View {
    /// The other members whose agents are running.
    pub(super) fn peers(&self) -> Vec<NodeName> {
        self.members.peers(&self.me)
    }

    /// The other members whose agents are responding or briefly away.
    pub(super) fn live_others(&self) -> impl Iterator<Item = (&NodeName, &Member)> {
        let all = self.members.iter();
        all.filter(|(n, m)| m.live() && **n != self.me)
    }

    /// The leader: the alive, synchronised member with the lowest name.
    pub(super) fn placer(&self) -> Option<&NodeName> {
        self.members.candidates().next().map(|(n, _)| n)
    }

    /// How many nodes this node reaches, counting itself and nodes whose agents are briefly away.
    fn heard(&self) -> usize {
        self.members
            .iter()
            .filter(|(_, m)| m.is_reachable())
            .count()
    }

    pub(super) fn hears_majority(&self) -> bool {
        self.heard() * 2 > self.members.known()
    }

    pub(super) fn is_minority(&self) -> bool {
        self.heard() * 2 < self.members.known()
    }

    /// Whether the messages between this node and most of the others are lost, in one direction or both, though they are alive.
    pub(super) fn is_partitioned(&self) -> bool {
        let is_lost =
            |m: &Member| !m.is_reachable() || m.contact.misses_me(&self.timers, self.now());
        let lost = self.live_others().filter(|(_, m)| is_lost(m)).count();
        lost * 2 > self.live_others().count()
    }

    /// Mutable access to a member's local-only state: timers and suspicion.
    pub(super) fn local_state_mut(&mut self, node: &NodeName) -> Option<&mut Member> {
        self.members.local_state_mut(node)
    }

    /// Mutable access to every member's local-only state.
    pub(super) fn all_local_state_mut(&mut self) -> impl Iterator<Item = (&NodeName, &mut Member)> {
        self.members.all_local_state_mut()
    }

    /// Changes a member and records the effect on VIP ownership claims and heartbeat receivers.
    pub(super) fn change_member<R>(
        &mut self,
        node: &NodeName,
        change: impl FnOnce(&mut Member) -> R,
    ) -> Option<R> {
        let before = Summary::of(self.members.get(node)?);
        let result = self.members.update(node, change);
        let after = Summary::of(self.members.get(node)?);
        if before != after {
            self.changed = true;
            self.urgent = true;
        }
        if before.status != after.status {
            self.candidates_changed = true;
            self.peers_changed = true;
            if after.status == Status::Alive {
                self.revived.push(node.clone());
                if before.status == Status::Dead
                    && is_same_agent(before.incarnation, after.incarnation)
                {
                    self.survivals += 1;
                }
            }
        }
        if before.live != after.live {
            self.dirty.extend(self.claims.of(node).copied());
            self.claims.mark_node_claims_touched(node);
        }
        if before.requests != after.requests {
            self.dirty.extend(self.claims.of(node).copied());
            self.candidates_changed = true;
        }
        self.candidates_changed |= before.candidate != after.candidate;
        result
    }

    pub(super) fn change_me(&mut self, change: impl FnOnce(&mut Member)) {
        self.change_member(&self.me.clone(), change);
    }

    /// Records a message from this member.
    pub(super) fn heard_from(&mut self, node: &NodeName) {
        if let Some(m) = self.members.local_state_mut(node) {
            self.candidates_changed |= m.contact.is_lan_only();
            m.contact.heard_directly(self.clock.now);
            m.watch.reset(self.clock.now);
        }
    }

    /// Records that a member answered on the LAN although its messages do not arrive. Returns true if that is new.
    pub(super) fn seen_on_lan(&mut self, node: &NodeName) -> bool {
        let Some(m) = self.members.local_state_mut(node) else {
            return false;
        };
        let is_new = !m.contact.is_lan_only();
        m.contact.seen_on_lan(self.clock.now);
        self.changed |= is_new;
        self.candidates_changed |= is_new;
        is_new
    }

    /// Replaces the set of known nodes. See rule 26 in docs/design/protocol.md.
    pub(super) fn set_members(&mut self, all: &BTreeSet<NodeName>) {
        let names = self.members.iter().map(|(n, _)| n);
        let gone = names.filter(|n| **n != self.me && !all.contains(*n));
        for node in gone.cloned().collect::<Vec<_>>() {
            self.dirty.extend(self.claims.of(&node).copied());
            self.claims.mark_node_claims_touched(&node);
            self.members.remove(&node);
        }
        for node in all {
            self.members.add(node);
        }
        self.peers_changed = true;
        self.candidates_changed = true;
        self.urgent = true;
        self.changed = true;
    }

    /// Whether `node` may announce the VIP. A restarting node that has not reported its announceable VIPs yet may keep those that it owns.
    pub(super) fn is_eligible(&self, node: &NodeName, addr: &IpAddr) -> bool {
        let member = self.members.get(node);
        member.is_some_and(|m| m.eligible.version() == 0 || m.eligible.contains(addr))
    }

    /// Whether `node` may keep a VIP that it owns: the node must be live and eligible to announce the VIP. See rule 2 in
    /// docs/design/protocol.md.
    pub(super) fn can_keep(&self, node: &NodeName, addr: &IpAddr) -> bool {
        self.members.live(node) && self.is_eligible(node, addr)
    }

    /// Changes a member's eligibility list. `change` returns the VIPs whose eligibility changed, or `None` if the list stays as it is.
    /// Returns whether the list was changed.
    pub(super) fn change_list(
        &mut self,
        node: &NodeName,
        change: impl FnOnce(&mut EligibleSet) -> Option<Vec<IpAddr>>,
    ) -> bool {
        let changed = self.members.update(node, |m| change(&mut m.eligible));
        let Some(addrs) = changed.flatten() else {
            return false;
        };
        for addr in addrs {
            if *node == self.me || self.claims.claim(&addr).is_some_and(|c| c.node == *node) {
                self.claims.mark_touched([addr]);
                self.changed = true;
            }
            self.dirty.insert(addr);
            self.urgent = true;
        }
        true
    }
}

/// Queries and updates of VIP ownership claims.
impl View {
    /// Mutable access to the VIP ownership claims. The caller marks the VIPs that need a review.
    pub(super) fn claims_mut(&mut self) -> &mut Claims {
        &mut self.claims
    }

    /// Whether `entry` is exactly the best known claim to its VIP.
    pub(super) fn holds(&self, entry: &ClaimEntry) -> bool {
        self.claims.claim(&entry.addr) == Some(&Claim::from(entry))
    }

    /// The epoch (generation number) of a new VIP ownership claim. The wall clock keeps epochs rising after all nodes restart. A minority
    /// partition ignores the clock, so that its claims do not look newer than the majority's. See rule 6 in docs/design/protocol.md.
    pub(super) fn next_epoch(&self, highest: u64) -> u64 {
        let wall = if self.hears_majority() {
            self.clock.wall
        } else {
            0
        };
        rules::next_epoch(highest, wall)
    }
}

/// Tracking of pending work.
impl View {
    pub(super) fn mark_dirty(&mut self, addr: IpAddr) {
        self.dirty.insert(addr);
    }

    pub(super) fn is_dirty(&self, addr: &IpAddr) -> bool {
        self.dirty.contains(addr)
    }

    /// Takes at most `max` VIPs whose ownership needs a review. Also returns whether more are left.
    pub(super) fn take_dirty(&mut self, max: usize) -> (BTreeSet<IpAddr>, bool) {
        (portion(&mut self.dirty, max), !self.dirty.is_empty())
    }

    pub(super) fn take_revived(&mut self) -> Vec<NodeName> {
        take(&mut self.revived)
    }

    pub(super) fn take_peers_changed(&mut self) -> bool {
        take(&mut self.peers_changed)
    }

    pub(super) fn take_candidates_changed(&mut self) -> bool {
        take(&mut self.candidates_changed)
    }

    pub(super) fn mark_changed(&mut self) {
        self.changed = true;
    }

    pub(super) fn take_changed(&mut self) -> bool {
        take(&mut self.changed)
    }

    /// Makes the next tick due at once.
    pub(super) fn request_tick(&mut self) {
        self.urgent = true;
    }

    /// Clears the tick request, unless the tick left work undone.
    pub(super) fn ticked(&mut self, work_is_left: bool) {
        self.urgent = work_is_left;
    }

    pub(super) fn needs_tick(&self) -> bool {
        self.urgent
    }
}

/// Clamps the wall clock, so that other members accept the epochs and incarnation numbers derived from it.
fn clamped(clock: Clock) -> Clock {
    Clock {
        wall: leap::clamp_wall(clock.wall),
        ..clock
    }
}

/// The parts of a node's state that affect VIP ownership and heartbeats, compared before and after an update to detect changes.
#[derive(PartialEq)]
struct Summary {
    status: Status,
    settled: bool,
    incarnation: u64,
    live: bool,
    candidate: bool,
    /// Whether the member requests a drain, and whether it requests a rebalance.
    requests: (bool, bool),
}

impl Summary {
    fn of(m: &Member) -> Self {
        Self {
            status: m.status,
            settled: m.settled,
            incarnation: m.incarnation,
            live: m.live(),
            candidate: m.candidate(),
            requests: (m.asks.relief, m.asks.balance),
        }
    }
}
