//! After a power cut, the first nodes to start get all VIPs. Each gives its surplus to those that start later. See rule 30 in
//! docs/design/protocol.md.
//!
//! The owner makes these moves, and not the leader, because only the owner can see that a VIP has no flows.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::preferences::Preferences;
use super::view::View;
use crate::ownership::claim::orphan::choose;
use crate::ownership::member::table::Member;
use crate::ownership::message::{NodeName, Status};

#[derive(Clone, Debug, Default)]
pub(super) struct Latecomers {
    /// The members that have not started since this node got its first VIP. `None` before that.
    awaited: Option<BTreeSet<NodeName>>,
    /// The members that started after this node got its first VIP, and have been available ever since.
    arrived: BTreeSet<NodeName>,
    last_arrival: Duration,
}

impl Latecomers {
    /// Records the members that started late. A member that returns from a failure or a drain does not count (rule 2 in
    /// docs/design/protocol.md).
    pub(super) fn tick(&mut self, view: &View) {
        let members = view.members();
        if self.awaited.is_none() && view.claims().load(view.me()) > 0 {
            let is_starting = |m: &Member| m.status != Status::Dead && m.eligible.version() == 0;
            let starting = members.iter().filter(|(_, m)| is_starting(m));
            self.awaited = Some(starting.map(|(name, _)| name.clone()).collect());
        }
        let can_serve = |m: &Member| m.candidate() && m.eligible.version() > 0 && !m.asks.relief;
        let is_available = |name: &NodeName| members.get(name).is_some_and(can_serve);
        for name in self
            .awaited
            .iter_mut()
            .flat_map(|all| all.extract_if(.., is_available))
        {
            self.arrived.insert(name);
            self.last_arrival = view.now();
        }
        // Keep a late member that is resynchronising: on a machine that still boots, an agent may be paused for a moment.
        self.arrived.retain(|name| {
            members
                .get(name)
                .is_some_and(|m| m.live() && !m.asks.relief)
        });
    }

    /// The time since the last late-starting member became available. `None`: there is no such member.
    pub(super) fn available_for(&self, view: &View) -> Option<Duration> {
        (!self.arrived.is_empty()).then(|| view.now().saturating_sub(self.last_arrival))
    }

    /// Stops giving VIPs to the late-starting nodes that are already available.
    pub(super) fn forget_arrived(&mut self) {
        self.arrived.clear();
    }

    /// Returns a function that picks the late-starting member to take one of this node's VIPs. Valid until any node's VIP count changes.
    pub(super) fn takers<'a>(
        &'a self,
        view: &'a View,
        preferences: &'a Preferences,
    ) -> impl Fn(&IpAddr) -> Option<&'a NodeName> {
        let (me, load) = (view.me(), |name: &NodeName| view.claims().load(name));
        let loads = Vec::from_iter(view.members().candidates().map(|(name, _)| load(name)));
        // This node keeps at least the average number of VIPs, because other nodes give VIPs to the late-starting nodes at the same time.
        let share = loads.iter().sum::<usize>().div_ceil(loads.len().max(1));
        let lacks = |name| self.arrived.contains(name) && load(me) > share.max(load(name) + 1);
        let lacking = Vec::from_iter(view.members().candidates().filter(|(name, _)| lacks(*name)));
        move |addr| {
            let rank = |name| preferences.rank(view, name, addr);
            let able = lacking
                .iter()
                .filter(|(name, m)| m.eligible.contains(addr) && rank(*name) >= rank(me));
            choose(
                addr,
                &Vec::from_iter(able.map(|(name, _)| (*name, load(name)))),
            )
        }
    }
}
