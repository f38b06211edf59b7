//! Makes this node's [`MemberReport`] from the endpoints that it reaches, and compares it with other members' reports to rank the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hand_back::{View, bucket};
use ferrolb_api::hash::fnv1a;

use super::maintenance::is_cordoned;
use crate::member_report::{Cordon, MemberReport, Reports};
use crate::ownership::Machine;
use crate::ownership::message::NodeName;
use crate::peers::{PeerTable, Reach};
use crate::ranking::Unserved;
use crate::serving;
use crate::state::State;

#[derive(Debug, Default)]
pub(super) struct MemberReports {
    own: MemberReport,
    others: Reports,
    /// The nodes whose pods do not answer this node.
    unreached: BTreeMap<String, Reach>,
    newly_excluded: BTreeSet<String>,
    /// This node is assumed to reach no remote pods: none replies, and the node has no carrier or has not been Ready yet.
    is_isolated: bool,
    /// This node's Node has been Ready at some time since the agent started. A kubelet is not ready before its CNI plugin is.
    was_ready: bool,
    /// The VIPs whose endpoints this node does not reach.
    addresses: BTreeSet<IpAddr>,
    /// The nodes that rank lower as a VIP's layer-2 owner because they cannot reach its endpoints. Takes effect sooner than for BGP,
    /// because a layer-2 move can be undone.
    unserved: Unserved,
    /// The failures to reach endpoints that have lasted long enough to withdraw a BGP route, which rehashes the router's connections.
    long_unserved: Unserved,
    cordons: BTreeMap<NodeName, Cordon>,
    is_stale: bool,
}

impl MemberReports {
    pub(super) fn new(boot_id: Option<Vec<u8>>) -> Self {
        let mut reports = Self::default();
        reports.own.boot = boot_id.map(fnv1a);
        reports
    }

    pub(super) fn own(&self) -> &MemberReport {
        &self.own
    }

    pub(super) fn unserved(&self) -> &Unserved {
        &self.unserved
    }

    pub(super) fn long_unserved(&self) -> &Unserved {
        &self.long_unserved
    }

    /// The live members that are cordoned, including this node.
    pub(super) fn cordons(&self) -> &BTreeMap<NodeName, Cordon> {
        &self.cordons
    }

    /// Whether this node cannot reach some endpoints, and may soon leave their BGP routes to better nodes. A restarted agent waits for that
    /// decision, so that it does not briefly announce the routes.
    pub(super) fn may_yield_soon(&self) -> bool {
        !self.addresses.is_empty() && self.long_unserved.deadline().is_some()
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

    /// Records which nodes' pods this node cannot reach. Returns true if all VIPs must be re-evaluated.
    pub(super) fn set_peers(&mut self, peers: &PeerTable) -> bool {
        self.own.pods = peers.pod_report();
        let unreached = peers.unreached();
        let is_news = unreached != self.unreached;
        for (node, reach) in &unreached {
            if *reach == Reach::LeftOut && self.unreached.get(node) != Some(reach) {
                self.newly_excluded.insert(node.clone());
            }
        }
        self.unreached = unreached;
        is_news
    }

    /// Records this node's cordon, readiness and carrier. Returns true if all VIPs must be re-evaluated.
    pub(super) fn set_conditions(
        &mut self,
        state: &State,
        has_carrier: bool,
        peers: Option<&PeerTable>,
        hand_back: Option<&View>,
    ) -> bool {
        let cordon = state.own_node().is_some_and(is_cordoned).then(|| Cordon {
            can_hand_back: peers
                .zip(hand_back)
                .is_some_and(|(peers, view)| peers.can_hand_back(view)),
        });
        if cordon != self.own.cordon {
            tracing::info!(
                cordoned = cordon.is_some(),
                "this node's cordon changed; a cordon moves only VIPs whose sessions survive"
            );
            self.own.cordon = cordon;
            self.is_stale = true;
        }
        self.was_ready |= state.own_node().is_none_or(|node| !node.unready);
        let seems_connected = self.was_ready && has_carrier;
        let is_isolated = !seems_connected && !peers.is_some_and(PeerTable::reaches_others);
        let is_news = is_isolated != self.is_isolated;
        self.is_isolated = is_isolated;
        is_news
    }

    /// Takes the VIPs whose endpoints have changed such that a node with outdated forwarding rules would fail client connections.
    pub(super) fn take_changed(&self, state: &mut State) -> BTreeSet<IpAddr> {
        let mut changed = state.take_outdated();
        // An added endpoint also counts as a change if this node reaches none of the VIP's other endpoints.
        let extended = state.take_extended().into_iter();
        changed.extend(extended.filter(|vip| self.addresses.contains(vip)));
        changed
    }

    /// The VIPs with an endpoint on a node that was excluded as unreachable since the last call.
    pub(super) fn take_outdated(&mut self, state: &State) -> BTreeSet<IpAddr> {
        let nodes = std::mem::take(&mut self.newly_excluded);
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

    /// Compares the members' endpoint reachability and cordons, and returns whether any node's rank has changed. `is_bgp_starting`: this
    /// agent has announced no route yet.
    pub(super) fn compare(
        &mut self,
        machine: &Machine,
        is_bgp_starting: bool,
        now: Duration,
    ) -> bool {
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
            let (short, down) = (machine.timers().declare, machine.timers().down());
            let [layer2, bgp] = if !self.was_ready {
                // While this node has never been Ready, unreachable endpoints lower its rank for VIPs without delay: it has no connections
                // to lose, and must not attract any.
                [Duration::ZERO; 2]
            } else if is_bgp_starting {
                [short; 2]
            } else {
                [short, short + down]
            };
            let are_all = machine.live_majority();
            has_changed |= self.unserved.set(&members, are_all, now + layer2);
            has_changed |= self.long_unserved.set(&members, are_all, now + bgp);

            let all = self.others.iter().chain([(machine.me(), &self.own)]);
            let cordons = all
                .filter_map(|(name, report)| report.cordon.map(|c| (name.clone(), c)))
                .collect();
            has_changed |= cordons != self.cordons;
            self.cordons = cordons;
        }
        has_changed |= self.unserved.tick(now);
        self.long_unserved.tick(now) || has_changed
    }
}
