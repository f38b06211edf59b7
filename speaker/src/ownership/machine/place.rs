//! The decisions about addresses: which are orphans, when this node places them, and which this node answers for.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::{Action, Machine};
use crate::ownership::claim::placer::{Grant, LAST_RANK, Orphan, Outlook, choose};
use crate::ownership::claim::rules::Claim;
use crate::ownership::member::hash;
use crate::ownership::message::{ClaimEntry, Message, NodeName, Status};
use crate::ownership::portion::portion;

/// How often a grant is sent before the placer leaves it to the digests.
const GRANT_TRIES: u8 = 25;
/// The most addresses that one tick reviews, and the most that it places.
pub(super) const MOST: usize = 512;

impl Machine {
    /// Reviews what changed: orphans, and the addresses that this node answers for. Returns whether some are left for the next tick.
    pub(super) fn settle_dirty(&mut self, out: &mut Vec<Action>) -> bool {
        let all = std::mem::take(&mut self.candidates_changed);
        let dirty = portion(&mut self.dirty, MOST);
        let are_left = !self.dirty.is_empty();
        for addr in &dirty {
            self.review(*addr, out);
        }
        let review: Vec<IpAddr> = if all {
            self.placer.orphans.keys().copied().collect()
        } else {
            dirty
                .into_iter()
                .filter(|a| self.placer.orphans.contains_key(a))
                .collect()
        };
        for addr in review {
            self.placeable(addr);
        }
        are_left
    }

    /// Rule 2: an address is an orphan only if its claimant is not live or not eligible.
    fn review(&mut self, addr: IpAddr, out: &mut Vec<Action>) {
        let Some(slot) = self.claims.get(&addr) else {
            self.placer.orphans.remove(&addr);
            return;
        };
        let kept = slot
            .claim
            .as_ref()
            .is_some_and(|c| self.members.live(&c.node) && self.eligible_for(&c.node, &addr));
        let mine = slot.claim.as_ref().is_some_and(|c| c.node == self.me);
        let fresh = slot.highest == 0;
        if mine && slot.claim.as_ref().is_some_and(|c| c.provisional) {
            self.must_confirm(addr);
        }
        let moves_after = kept.then(|| self.moves_after(&addr)).flatten();
        if kept && moves_after.is_none() {
            self.placer.orphans.remove(&addr);
        } else {
            let orphan = self.placer.orphans.entry(addr).or_insert(Orphan {
                placeable: None,
                fresh,
                everyone: false,
                moves_after,
                stranded: false,
            });
            if orphan.moves_after != moves_after {
                (orphan.moves_after, orphan.placeable, orphan.stranded) =
                    (moves_after, None, false);
            }
        }
        if mine && kept && self.eligible_given {
            if self.own.start(addr) {
                out.push(Action::Announce(addr));
                self.changed = true;
            }
        } else if mine && self.eligible_given {
            self.own.limit(addr, self.now() + self.config.grace);
        } else if !mine && !self.own.limited(&addr) {
            self.cease(addr, out);
        }
    }

    /// A node whose list is unknown (it is restarting) counts as eligible for what it claims.
    pub(super) fn eligible_for(&self, node: &NodeName, addr: &IpAddr) -> bool {
        self.members
            .get(node)
            .is_some_and(|m| m.eligible.version() == 0 || m.eligible.contains(addr))
    }

    /// Records whether some node could take an orphan. The orphan's clock restarts whenever no node can.
    fn placeable(&mut self, addr: IpAddr) {
        let now = self.now();
        let takers = self.takers(&addr);
        let (mut some, mut everyone, mut all_drained) = (false, true, true);
        for (name, m) in self
            .members
            .iter()
            .filter(|(_, m)| m.status == Status::Alive)
        {
            let can =
                m.candidate() && m.eligible.contains(&addr) && takers.allow(self.rank(name, &addr));
            some |= can;
            everyone &= can;
            all_drained &= m.asks.relief;
        }
        if let Some(orphan) = self.placer.orphans.get_mut(&addr) {
            orphan.everyone = everyone;
            orphan.fresh |= !some;
            orphan.stranded |= all_drained && orphan.moves_after.is_some();
            orphan.placeable = if some {
                orphan.placeable.or(Some(now))
            } else {
                None
            };
        }
    }

    /// Whether the messages between this node and most of the others are lost, in one direction or both, though they are alive.
    pub(super) fn is_apart(&self) -> bool {
        let now = self.now();
        // A member that comes back sees this node on the LAN a moment before it hears it, and says so. That must not count for long.
        let recent = |(since, last): (Duration, Duration)| {
            let lasted = last.saturating_sub(since) + self.config.declare_unanswered;
            now < last + lasted.min(self.config.silence)
        };
        let others = || {
            self.members
                .iter()
                .filter(|(n, m)| m.live() && **n != self.me)
        };
        let lost = others().filter(|(_, m)| !m.speaks() || m.misses_me.is_some_and(recent));
        let lost = lost.count();
        lost * 2 > others().count()
    }

    pub(super) fn outlook(&self) -> Outlook {
        let rank = if self.is_apart() {
            // Others may place an address, and this node would not hear of it, or they of what it does. It waits until it would see
            // their frames.
            let mut live = self.members.iter().filter(|(_, m)| m.live());
            let first = live.next().is_some_and(|(n, _)| *n == self.me);
            LAST_RANK - u32::from(first)
        } else {
            let rank = self.members.candidates().position(|(n, _)| *n == self.me);
            rank.map_or(u32::MAX, |at| u32::try_from(at).unwrap_or(u32::MAX))
        };
        let unsettled = self
            .members
            .iter()
            .any(|(_, m)| m.status == Status::Alive && !m.settled);
        Outlook { rank, unsettled }
    }

    /// A node without a carrier cannot announce, but must not give its addresses to members that it cannot reach: if the switch has
    /// failed, each would do so. Afterwards it waits until the others, too, may have their carriers back.
    pub(super) fn plugged(&mut self, is: bool) {
        if !is {
            self.placer.rests_until = Duration::MAX;
        } else if self.placer.rests_until == Duration::MAX {
            self.placer.rests_until = self.now() + self.config.grace;
        }
    }

    /// Rule 3: places the addresses that are due. The chosen nodes learn first, everyone else with the next flush.
    pub(super) fn place(&mut self, out: &mut Vec<Action>) {
        if self.placer.orphans.is_empty() || self.now() < self.placer.rests_until {
            return;
        }
        let (now, outlook) = (self.now(), self.outlook());
        let due = |o: &Orphan| o.due(&self.config, outlook).is_some_and(|at| at <= now);
        let mut addrs: Vec<IpAddr> = self
            .placer
            .orphans
            .iter()
            // One that waits for its review may have an owner by now.
            .filter(|(a, o)| due(o) && !self.dirty.contains(a))
            .take(MOST)
            .map(|(a, _)| *a)
            .collect();
        addrs.sort_by_key(|a| (hash::addr(a), *a));
        let mut grants: BTreeMap<NodeName, Vec<ClaimEntry>> = BTreeMap::new();
        for addr in addrs {
            // The best nodes, and among those the one with the fewest addresses.
            let cost = |n| (Reverse(self.rank(n, &addr)), self.claims.load(n));
            let takers = self.takers(&addr);
            let able: Vec<(&NodeName, _)> = self
                .members
                .candidates()
                .filter(|(n, m)| m.eligible.contains(&addr) && takers.allow(self.rank(n, &addr)))
                .map(|(n, _)| (n, cost(n)))
                .collect();
            let Some(node) = choose(&addr, &able).cloned() else {
                continue;
            };
            let orphan = self.placer.orphans.remove(&addr);
            let owned = orphan.is_some_and(|o| o.moves_after.is_some());
            if let Some(claim) = self.give(addr, &node, owned, out) {
                grants.entry(node).or_default().push(claim);
            }
        }
        for (to, claims) in grants {
            self.grant(to, claims, out);
        }
    }

    /// Gives an address to a node. `owned`: its owner could go on. Returns the claim that another node must learn of.
    pub(super) fn give(
        &mut self,
        addr: IpAddr,
        node: &NodeName,
        owned: bool,
        out: &mut Vec<Action>,
    ) -> Option<ClaimEntry> {
        let slot = self.claims.get(&addr)?;
        // What this node would have heard from the owner is unknown if only frames on the LAN show that it is alive.
        let planned = slot.claim.as_ref().filter(|c| self.members.heard(&c.node));
        let claim = Claim {
            epoch: self.next_epoch(slot.highest),
            provisional: planned.is_none_or(|c| c.provisional),
            node: node.clone(),
        };
        let before = slot.claim.clone();
        self.claims.set(addr, Some(claim.clone()));
        // An owner that could go on learns of its successor from the successor itself, and answers until then.
        if !owned || *node == self.me {
            self.outbox.statements.insert(addr);
        }
        self.changed = true;
        if *node == self.me {
            self.count_takeover(&addr, before.as_ref());
            self.review(addr, out);
            if self.placer.orphans.contains_key(&addr) {
                self.placeable(addr);
            }
            return None;
        }
        self.own
            .limit(addr, self.now() + self.waits_for(node, owned));
        // Another node may suit it even better, as soon as that is available.
        self.dirty.insert(addr);
        Some(claim.entry(addr))
    }

    pub(super) fn grant(&mut self, to: NodeName, claims: Vec<ClaimEntry>, out: &mut Vec<Action>) {
        let resend = self.now() + self.config.grant_resend;
        for mut state in self.split(self.blank(), Vec::new(), claims, Vec::new(), Vec::new()) {
            // Each part is acknowledged separately.
            self.seq += 1;
            (state.seq, state.part, state.parts, state.ack) = (self.seq, 0, 1, true);
            let grant = Grant {
                to: to.clone(),
                claims: state.claims.clone(),
                resend,
                tries: 1,
            };
            self.placer.grants.insert(self.seq, grant);
            out.push(Action::Send {
                to: vec![to.clone()],
                message: Message::State(state),
            });
        }
    }

    /// Resends grants that the chosen nodes have not acknowledged.
    pub(super) fn resend_grants(&mut self, out: &mut Vec<Action>) {
        let now = self.now();
        let blank = self.blank();
        let again = now + self.config.grant_resend;
        let (members, claims) = (&self.members, &self.claims);
        self.placer.grants.retain(|seq, g| {
            if g.resend > now {
                return true;
            }
            g.tries += 1;
            g.resend = again;
            g.claims
                .retain(|c| claims.claim(&c.addr) == Some(&Claim::from(c)));
            let speaks = members
                .get(&g.to)
                .is_some_and(|m| m.status == Status::Alive);
            if !speaks || g.claims.is_empty() || g.tries > GRANT_TRIES {
                return false;
            }
            let state = crate::ownership::message::State {
                seq: *seq,
                ack: true,
                claims: g.claims.clone(),
                ..blank.clone()
            };
            out.push(Action::Send {
                to: vec![g.to.clone()],
                message: Message::State(state),
            });
            true
        });
    }

    /// Stops answering when the grace period or the tail is over.
    pub(super) fn end_limits(&mut self, out: &mut Vec<Action>) {
        for addr in self.own.over(self.now()) {
            self.cease(addr, out);
        }
    }
}
