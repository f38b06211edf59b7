//! A failover is a loan. The former owner still has the conntrack entries and affinities of the VIP's clients, so it gets the VIP back if
//! it recovers before it is Down. See rule 2 in docs/design/protocol.md.
//!
//! Every node records every loan, so that a VIP also returns after a second failover. Only the current owner gives a VIP back, by an
//! ordinary planned move that agents of every release understand.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::placer::Placement;
use super::preferences::Preferences;
use super::view::View;
use crate::ownership::claim::rules::Claim;
use crate::ownership::message::NodeName;

/// A VIP returns to its former owner after that node passes this many consecutive checks, one heartbeat apart. Meanwhile the node prepares
/// to forward existing connections to the interim owner.
const MIN_FIT_CHECKS: u8 = 4;
/// A node that got VIPs back this often within `Timers::calm` is flapping, and its next failover is final.
const MAX_RETURNS: usize = 3;

#[derive(Clone, Debug)]
struct Loan {
    lender: NodeName,
    since: Duration,
    /// How many consecutive checks found the VIP's former owner able to serve again. `None`: no check has failed yet, because this node can
    /// learn of a failover before it learns of the failure.
    fit_checks: Option<u8>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Loans {
    open: BTreeMap<IpAddr, Loan>,
    /// When each node got VIPs back after a failover, within the last `Timers::calm`.
    returns: Vec<(NodeName, Duration)>,
    next_check: Duration,
}

impl Loans {
    /// Tracks a VIP's change of owner, so that the VIP can return if the former owner recovers.
    pub(super) fn moved(&mut self, view: &View, vip: IpAddr, old: Option<&Claim>, new: &Claim) {
        let (now, timers) = (view.now(), view.timers());
        let returns_within = |node: &NodeName, period| {
            let of_node = self.returns.iter().filter(|(to, _)| to == node);
            of_node.filter(|(_, at)| now < *at + period).count()
        };
        if let Some(loan) = self.open.get(&vip) {
            if loan.lender == new.node {
                // For flap detection, VIPs that return to a recovered node together count as one return.
                if returns_within(&new.node, timers.tail) == 0 {
                    self.returns.retain(|(_, at)| now < *at + timers.calm);
                    self.returns.push((new.node.clone(), now));
                }
                self.open.remove(&vip);
            }
        } else if let Some(old) = old.filter(|old| old.node != new.node)
            && view.waits_for_down()
            && returns_within(&old.node, timers.calm) < MAX_RETURNS
        {
            let is_failover = new.provisional && !old.provisional;
            let loan = Loan {
                lender: old.node.clone(),
                since: now,
                fit_checks: (is_failover || !view.can_keep(&old.node, &vip)).then_some(0),
            };
            self.open.insert(vip, loan);
        }
    }

    /// Forgets the failovers that have become final, and returns the VIPs that this node now gives back to recovered owners.
    pub(super) fn tick(&mut self, view: &View, preferences: &Preferences) -> Vec<Placement> {
        let (now, timers, mut due) = (view.now(), view.timers(), Vec::new());
        if self.open.is_empty() || now < self.next_check {
            return due;
        }
        // The check for recovered owners runs with the heartbeat, which can be a quarter of an interval early.
        self.next_check = now + timers.heartbeat * 3 / 4;
        let may_give = !view.is_partitioned();
        self.open.retain(|vip, loan| {
            let Some((lender, owner)) = view
                .members()
                .get(&loan.lender)
                .zip(view.claims().claim(vip))
            else {
                return false;
            };
            let rank = |node| preferences.rank_as_owner(view, node, vip);
            let is_drained = rank(&loan.lender).is_drained() && !rank(&owner.node).is_drained();
            // The deadline for returning the VIP to its former owner. A node that has already rejoined gets extra time to become ready.
            let end = loan.since + timers.down() + timers.silence * u32::from(lender.live());
            // If a VIP's former owner died only after handing the VIP over, the move was not a failover, so the VIP does not return to that
            // node.
            let has_died_since = loan.fit_checks.is_none() && !lender.live() && !owner.provisional;
            if is_drained || has_died_since || now >= end {
                return false;
            }
            let is_fit = lender.candidate()
                && lender.eligible.contains(vip)
                && rank(&loan.lender) >= rank(&owner.node);
            loan.fit_checks = if is_fit {
                loan.fit_checks.map(|checks| checks.saturating_add(1))
            } else {
                Some(0)
            };
            if may_give && owner.node == *view.me() && loan.fit_checks >= Some(MIN_FIT_CHECKS) {
                due.push(Placement {
                    addr: *vip,
                    to: loan.lender.clone(),
                    owned: true,
                });
            }
            // Stop tracking a VIP whose former owner stayed healthy: the move was deliberate, such as a rebalance, and is not reversed.
            loan.fit_checks.is_some() || now < loan.since + timers.grace
        });
        due
    }
}
