//! The VIPs that this node announces, with their interfaces, announcement schedule and multicast groups.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::apply::groups::Groups;
use super::apply::schedule::{Binding, Pace, Round, Schedule};
use super::desired::Eligibility;
use super::diff::{Announced, Interfaces, diff};
use crate::log::{Abridged, AddressLog};
use crate::ownership::interface::View;

/// The announced VIPs.
#[derive(Debug)]
pub(super) struct Announcements {
    announced: Announced,
    schedule: Schedule,
    groups: Groups,
    /// VIPs whose multicast group could not be joined, by the kernel's error.
    unjoined: AddressLog<String>,
}

impl Announcements {
    pub(super) fn new(pace: Pace) -> Self {
        Self {
            announced: Announced::new(),
            schedule: Schedule::new(pace),
            groups: Groups::default(),
            unjoined: AddressLog::default(),
        }
    }

    /// How many VIPs are announced.
    pub(super) fn count(&self) -> usize {
        self.announced.len()
    }

    /// The interfaces on which a VIP is announced.
    pub(super) fn interfaces(&self, address: IpAddr) -> Option<&Interfaces> {
        self.announced.get(&address)
    }

    pub(super) fn contains(&self, (address, interface): Binding) -> bool {
        let on = self.interfaces(address);
        on.is_some_and(|on| on.contains(&interface))
    }

    /// Every announced pair of VIP and interface.
    pub(super) fn bindings(&self) -> impl Iterator<Item = Binding> {
        bindings(&self.announced)
    }

    /// Updates the interfaces on which these VIPs are announced. Returns the VIPs whose announcements changed.
    pub(super) fn update(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        desired: &BTreeMap<IpAddr, Eligibility>,
        ownership: View<'_>,
        now: Duration,
    ) -> Vec<IpAddr> {
        let (mut old, mut new) = (Announced::new(), Announced::new());
        for &address in addresses {
            let before = self.announced.remove(&address);
            let after = match desired.get(&address) {
                _ if !ownership.announces(address) => None,
                Some(Ok(interfaces)) => Some(interfaces.clone()),
                // This node may no longer announce the VIP, but keeps answering ARP and NDP on the same interfaces until the new owner
                // takes over.
                _ => before.clone(),
            };
            old.extend(before.map(|on| (address, on)));
            new.extend(after.map(|on| (address, on)));
        }
        let change = diff(&old, &new);
        for binding in bindings(&change.stop) {
            self.schedule.stop(binding);
            self.groups.leave(binding);
        }
        for binding in bindings(&change.start) {
            self.schedule.start(binding, now);
            if let Err(e) = self.groups.join(binding) {
                self.unjoined.add(e.to_string(), binding.0);
            }
        }
        self.announced.extend(new);
        let changed = change.start.into_keys().chain(change.stop.into_keys());
        changed.collect()
    }

    /// Restarts the announcement burst for every VIP on these interfaces, because neighbours and switches may have stale entries.
    pub(super) fn restart(&mut self, interfaces: &BTreeSet<u32>, now: Duration) {
        if interfaces.is_empty() {
            return;
        }
        for binding in bindings(&self.announced).filter(|(_, on)| interfaces.contains(on)) {
            self.schedule.start(binding, now);
        }
    }

    /// Restarts the announcements of one VIP, if this node announces it.
    pub(super) fn repeat(&mut self, address: IpAddr, now: Duration) {
        for interface in self
            .announced
            .get(&address)
            .into_iter()
            .flat_map(|on| on.iter())
        {
            self.schedule.start((address, *interface), now);
        }
    }

    /// Leaves and rejoins the IPv6 solicited-node multicast groups on `interface`.
    pub(super) fn rejoin(&mut self, interface: u32) {
        for (error, address) in self.groups.renew(interface) {
            self.unjoined.add(error.to_string(), address);
        }
    }

    /// When the next gratuitous ARP or unsolicited neighbour advertisement is due.
    pub(super) fn next(&self) -> Option<Duration> {
        self.schedule.next()
    }

    /// The gratuitous ARP and NDP announcements that are due. Also logs the multicast groups that could not be joined.
    pub(super) fn due(&mut self, now: Duration) -> Vec<(Binding, Round)> {
        for (error, all) in self.unjoined.due(now) {
            tracing::warn!(addresses = %Abridged(&all), "cannot join the multicast groups of these VIPs, so neighbour discovery may fail: {error}");
        }
        self.schedule.due(now)
    }
}

fn bindings(announced: &Announced) -> impl Iterator<Item = Binding> {
    let all = announced.iter();
    all.flat_map(|(address, on)| on.iter().map(move |interface| (*address, *interface)))
}
