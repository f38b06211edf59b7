//! Makes this node's [`MemberReport`] from what it reaches, and compares it with those of the others for the ranking.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hand_back::bucket;

use crate::member_report::{MemberReport, Reports, node_bit};
use crate::ownership::Machine;
use crate::ranking::Unserved;
use crate::reachability::{Prober, Reach};
use crate::serving;
use crate::state::State;

#[derive(Debug, Default)]
pub(super) struct MemberReports {
    own: MemberReport,
    others: Reports,
    /// The nodes whose pods do not answer this node.
    unreached: BTreeMap<String, Reach>,
    newly_left_out: BTreeSet<String>,
    /// This node is taken to reach the pods of no other node.
    is_isolated: bool,
    /// Its Node has been ready since this agent started. A kubelet is not ready before its network plugin is.
    was_ready: bool,
    /// The addresses whose endpoints this node does not reach.
    addresses: BTreeSet<IpAddr>,
    unserved: Unserved,
    is_stale: bool,
}

impl MemberReports {
    pub(super) fn own(&self) -> &MemberReport {
        &self.own
    }

    pub(super) fn unserved(&self) -> &Unserved {
        &self.unserved
    }

    /// Whether this node missed the endpoints of an address when it last decided that.
    pub(super) fn is_unserved_here(&self, address: &IpAddr) -> bool {
        self.addresses.contains(address)
    }

    /// Whether this node misses endpoints, and it is not yet clear whether others do better.
    pub(super) fn may_yield_soon(&self) -> bool {
        !self.addresses.is_empty() && self.unserved.deadline().is_some()
    }

    pub(super) fn set_routers(&mut self, routers: BTreeSet<IpAddr>) {
        self.own.routers = routers;
    }

    pub(super) fn set_others(&mut self, others: Reports) {
        self.others = others;
        self.is_stale = true;
    }

    pub(super) fn members_changed(&mut self) {
        self.is_stale = true;
    }

    /// Takes in the verdicts. Returns whether all addresses must be decided again.
    pub(super) fn set_verdicts(&mut self, prober: &Prober, me: &str) -> bool {
        self.own.missed = prober.missed().fold(0, |all, node| all | node_bit(node));
        self.own.misses_own_pods = prober.missed().any(|node| node == me);
        let unreached = prober.unreached();
        let is_news = unreached != self.unreached;
        for (node, reach) in &unreached {
            if *reach == Reach::LeftOut && self.unreached.get(node) != Some(reach) {
                self.newly_left_out.insert(node.clone());
            }
        }
        self.unreached = unreached;
        is_news
    }

    /// The same for the two signs of a missing pod network. An answer from there overrules them.
    pub(super) fn set_hints(
        &mut self,
        state: &State,
        has_carrier: bool,
        prober: Option<&Prober>,
    ) -> bool {
        self.was_ready |= state.own_node().is_none_or(|node| !node.unready);
        let seems_connected = self.was_ready && has_carrier;
        let is_isolated = !seems_connected && !prober.is_some_and(Prober::reaches_others);
        let is_news = is_isolated != self.is_isolated;
        self.is_isolated = is_isolated;
        is_news
    }

    /// The addresses with an endpoint on a node that was left out since the last call.
    pub(super) fn take_outdated(&mut self, state: &State) -> BTreeSet<IpAddr> {
        let nodes = std::mem::take(&mut self.newly_left_out);
        if nodes.is_empty() {
            return BTreeSet::new();
        }
        let is_hit =
            |service| serving::serving_nodes(state, service).any(|node| nodes.contains(node));
        state
            .addresses()
            .filter(|address| state.services(*address).any(is_hit))
            .collect()
    }

    pub(super) fn decide(&mut self, addresses: &BTreeSet<IpAddr>, state: &State) {
        let reach = |node: &str| match self.unreached.get(node) {
            None if self.is_isolated && node != state.me() => Some(Reach::Silent),
            known => known.copied(),
        };
        let mut has_changed = false;
        for &address in addresses {
            has_changed |= if serving::reaches_endpoints(state, address, reach) {
                self.addresses.remove(&address)
            } else {
                self.addresses.insert(address)
            };
        }
        if has_changed {
            self.own.unserved = Buckets::default();
            for address in &self.addresses {
                self.own.unserved.insert(bucket(*address));
            }
            self.is_stale = true;
        }
    }

    /// Returns whether a rank has changed. A difference must last for `delay`.
    pub(super) fn compare(&mut self, machine: &Machine, delay: Duration, now: Duration) -> bool {
        let mut has_changed = false;
        if std::mem::take(&mut self.is_stale) {
            let mut members = vec![(machine.me(), self.own.unserved)];
            members.extend(
                self.others
                    .iter()
                    .map(|(name, report)| (name, report.unserved)),
            );
            let older = machine
                .alive()
                .filter(|name| !self.others.contains_key(*name));
            members.extend(older.map(|name| (name, Buckets::default())));
            // A new node has no connections to lose, and must not attract any.
            let counts_at = if self.was_ready { now + delay } else { now };
            has_changed = self
                .unserved
                .set(&members, machine.live_majority(), counts_at);
        }
        self.unserved.tick(now) || has_changed
    }
}
