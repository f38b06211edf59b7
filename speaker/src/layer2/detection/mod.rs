//! Address conflict detection (RFC 5227): probes before the first announcement of an address, and its defence afterwards.
//!
//! The RFC covers only hosts, but here the other party may be a member. The ownership protocol resolves conflicts with a reachable
//! member. With an unreachable member, frames on the LAN are the only way to agree.

mod conflict;
mod neighbour;
pub(super) mod probe;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::apply::outgoing::Outgoing;
use super::apply::queue::{Outcome, Turn};
use super::apply::schedule::Binding;
use super::diff::Interfaces;
use super::frame::arp::Mac;
use super::lan::Lan;
use crate::log::{Abridged, AddressLog};
use crate::ownership::directory::Directory;
use crate::ownership::interface::View;
use crate::ownership::message::NodeName;
use crate::snapshot::Conflict;
use crate::stale::{Dirty, Stale};
use conflict::Conflicts;
use neighbour::Neighbours;
use probe::{Probes, Verdict};

/// How long this node yields a VIP to an unreachable member before probing whether that member still has it.
const YIELD_TIME: Duration = Duration::from_secs(10);
/// If two nodes that cannot reach each other announce one VIP, both may withdraw it. The node whose name sorts first retries after this
/// time, sooner than the other node, so that only one of them retakes the VIP.
const YIELD_TIME_OF_LOWER_NAME: Duration = Duration::from_secs(3);
/// How long an unreachable member must claim a VIP before a node in the minority yields it.
const MINORITY_YIELD_DELAY: Duration = Duration::from_secs(1);

/// Detects other hosts and members that use a VIP.
#[derive(Debug)]
pub(super) struct ConflictDetection {
    /// The UDP port for node-to-node messages, shown in IP conflict reports.
    port: u16,
    neighbours: Neighbours,
    probes: Probes,
    conflicts: Conflicts,
    /// The nodes that would be a better owner for a VIP than this node: maps (node's MAC address, VIP) to (first seen, expiry time).
    better: BTreeMap<(Mac, IpAddr), (Duration, Duration)>,
    defences: u64,
    /// VIPs that a probe found in use, by the host's MAC address, waiting to be logged.
    taken: AddressLog<Mac>,
    /// This node's VIPs that another host also claims, by that host's MAC address, waiting to be logged.
    contested: AddressLog<Mac>,
}

impl ConflictDetection {
    pub(super) fn new(port: u16) -> Self {
        Self {
            port,
            neighbours: Neighbours::default(),
            probes: Probes::default(),
            conflicts: Conflicts::default(),
            better: BTreeMap::new(),
            defences: 0,
            taken: AddressLog::default(),
            contested: AddressLog::default(),
        }
    }

    /// The ARP and NDP probes for IP conflicts, and their result for each VIP.
    pub(super) fn probes(&self) -> &Probes {
        &self.probes
    }

    /// How many announcements were queued to defend a VIP against a conflicting host.
    pub(super) fn defences(&self) -> u64 {
        self.defences
    }

    pub(super) fn set_members(&mut self, members: &Directory) {
        self.neighbours.set_members(members.all());
    }

    /// Records the members' MAC addresses learned from hello (LAN discovery) frames and interface reports.
    pub(super) fn set_macs(&mut self, macs: BTreeMap<Mac, NodeName>, dirty: &mut Dirty) {
        let new = self.neighbours.set_sealed(macs);
        dirty.add(self.probes.identified(&new));
    }

    /// Records that `mac` claims `address`. Returns the member with that MAC address, if any.
    pub(super) fn identify(
        &mut self,
        address: IpAddr,
        mac: Mac,
        dirty: &mut Dirty,
    ) -> Option<&NodeName> {
        if self.neighbours.heard(address, mac) {
            dirty.add(self.probes.identified(&[mac].into()));
        }
        self.neighbours.member(mac)
    }

    /// The known member with this MAC address, if any.
    pub(super) fn member(&self, mac: Mac) -> Option<&NodeName> {
        self.neighbours.member(mac)
    }

    /// Handles another host's ARP or NDP claim to a VIP that this node announces on the interfaces `ours`. Returns whether this node gives
    /// the VIP up, which it does only to an unreachable cluster node. `gives_way`, if set, overrides the decision by majority.
    pub(super) fn claimed(
        &mut self,
        binding: Binding,
        mac: Mac,
        gives_way: Option<bool>,
        ours: Option<&Interfaces>,
        ownership: View<'_>,
        now: Duration,
    ) -> bool {
        let (address, interface) = binding;
        let member = self.neighbours.member(mac);
        let unheard = member.filter(|member| !ownership.hears_from(member));
        match (self.probes.is_probing_on(binding), member) {
            (true, None) => self.probes.heard(address, mac),
            (true, Some(_)) if unheard.is_some() => self.probes.record_member_claim(address, mac),
            _ => {}
        }
        let Some(ours) = ours.filter(|on| on.contains(&interface)) else {
            return false;
        };
        let Some(member) = unheard else {
            self.conflicts.foreign(binding, mac, now);
            return false;
        };
        let lasted = self.conflicts.unheard(binding, mac, now);
        // If an unreachable node keeps announcing the same VIP, a majority must support that node, or it would have withdrawn the VIP at
        // once. So this node gives the VIP up if it is in a minority partition.
        let outvoted = lasted >= MINORITY_YIELD_DELAY && ownership.is_minority();
        if !gives_way.unwrap_or_else(|| outvoted || ownership.yields(address)) {
            return false;
        }
        let time = if ownership.members().me() < member {
            YIELD_TIME_OF_LOWER_NAME
        } else {
            YIELD_TIME
        };
        self.probes.yield_to(mac, address, ours.clone(), now + time);
        self.contested.add(mac, address);
        true
    }

    /// Returns whether this node gives up a VIP because the node at `mac` ranks higher for it. Works without the leader, which normally
    /// moves VIPs. See rule 17 in docs/design/protocol.md.
    pub(super) fn compare_with(
        &mut self,
        mac: Mac,
        (address, interface): Binding,
        ownership: View<'_>,
        now: Duration,
    ) -> bool {
        let Some((member, weights)) = self.neighbours.member(mac).zip(ownership.weights(address))
        else {
            return false;
        };
        let me = ownership.members().me();
        let (its, mine) = (weights.get(member), weights.get(me));
        if its <= mine {
            self.better.remove(&(mac, address));
            // A lower-ranked node that has the VIP is about to give it up, so send the next IP conflict probe early. Only the best-ranked
            // node does so, or several nodes would find the VIP free and take it.
            let best = weights.iter().min_by_key(|(_, weight)| Reverse(**weight));
            if its < mine && best.is_some_and(|(name, _)| name == me) {
                self.probes.hasten(address, mac, now);
            }
            return false;
        }
        // Wait before giving the VIP to a better node: other nodes' health reports arrive late, so a fault that hits all nodes briefly
        // makes the others look healthier.
        let wait = ownership.timers().silence;
        let (since, until) = self.better.entry((mac, address)).or_insert((now, now));
        *until = now + wait;
        let yields = now >= *since + wait;
        if yields {
            let on = BTreeSet::from([interface]).into();
            self.probes.yield_to(mac, address, on, *until);
        }
        yields
    }

    /// Marks a VIP as free of IP conflicts without probing, if it has no probe result yet and `may_skip` allows it.
    pub(super) fn skip_probe(&mut self, address: IpAddr, may_skip: impl FnOnce() -> bool) {
        if self.probes.verdict(address) == Verdict::Unknown && may_skip() {
            self.probes.mark_free(address);
        }
    }

    /// Stops probing the VIPs that now have an owner, because the owner has already probed them.
    pub(super) fn reassigned(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        ownership: View<'_>,
        dirty: &mut Dirty,
    ) {
        for &address in addresses {
            let yielded = matches!(self.probes.verdict(address), Verdict::Member(_));
            if self.probes.is_probing(address) && !yielded && ownership.owner(address).is_some() {
                self.probes.mark_free(address);
                dirty.add([address]);
            }
        }
    }

    /// Forgets a VIP that no Service has any more.
    pub(super) fn forget(&mut self, address: IpAddr) {
        self.probes.forget(address);
    }

    /// Starts conflict probes for each VIP on its interfaces. Also resolves members with unknown MAC addresses, whose replies would
    /// otherwise look like those of foreign hosts.
    pub(super) fn begin_probes(
        &mut self,
        addresses: Vec<(IpAddr, Interfaces)>,
        lan: &mut Lan,
        own: Option<IpAddr>,
        now: Duration,
    ) {
        let mut interfaces = BTreeSet::new();
        for (address, on) in addresses {
            interfaces.extend(on.iter().copied());
            self.probes.begin(address, on, now);
        }
        for member in self.neighbours.unheard().filter(|m| Some(*m) != own) {
            for &interface in &interfaces {
                let own = own.filter(|own| lan.has_address(interface, *own));
                lan.resolve(interface, member, own);
            }
        }
    }

    /// Sends the conflict probes that are due, and marks the VIPs whose result changed as `dirty`.
    pub(super) fn probe(
        &mut self,
        lan: &mut Lan,
        ownership: View<'_>,
        lacks_endpoint: impl Fn(&NodeName, IpAddr) -> bool,
        dirty: &mut Dirty,
        now: Duration,
    ) {
        self.better.retain(|_, (_, until)| now < *until);
        // Once a member is reachable again, the ownership protocol decides, so the member's probe replies no longer block a VIP.
        let heard = |mac: &Mac| {
            let member = self.neighbours.member(*mac);
            member.is_none_or(|member| ownership.hears_from(member))
                && self.better.keys().all(|(better, _)| better != mac)
        };
        let heard: Vec<Mac> = self.probes.members().filter(heard).collect();
        for mac in heard {
            dirty.add(self.probes.free_those_of(mac));
        }
        let due = self.probes.due(now);
        for (address, interface) in due.ask {
            let again = self.probes.is_repeat_probe(address);
            lan.push(interface, Outgoing::Probe { address, again });
        }
        for &address in &due.decided {
            let cannot_serve = |mac| {
                self.member(mac)
                    .is_some_and(|member| lacks_endpoint(member, address))
            };
            match self.probes.verdict(address) {
                Verdict::Taken(mac) => self.taken.add(mac, address),
                // The node that answered for the VIP has no local endpoint, so its agent would have released the VIP. Only its kernel is
                // answering, so treat the VIP as free.
                Verdict::Member(mac) if cannot_serve(mac) => self.probes.mark_free(address),
                _ => {}
            }
        }
        for (mac, all) in self.taken.due(now) {
            tracing::warn!(addresses = %Abridged(&all), %mac, "a host on the network already uses a Service's VIP, so this node does not announce the VIP");
        }
        dirty.add(due.decided);
    }

    /// Records the outcome of an attempt to send a probe.
    pub(super) fn probed(&mut self, turn: &Turn, dirty: &mut Dirty, now: Duration) {
        let (interface, probe) = turn.due;
        let binding = (probe.address(), interface);
        match turn.outcome {
            Outcome::Sent => self.probes.sent(binding, now),
            Outcome::Failed(_) if turn.is_late() => self.probes.refused(binding, now),
            // The probe's interface is gone. Restart probing the VIP on the remaining interfaces.
            Outcome::Dropped if self.probes.is_unsent(binding) => {
                self.probes.forget(binding.0);
                dirty.add([binding.0]);
            }
            _ => {}
        }
    }

    /// The pairs of VIP and interface among `ours` that must be defended with an announcement now.
    pub(super) fn defend(
        &mut self,
        ours: impl Fn(Binding) -> bool,
        ownership: View<'_>,
        stale: &mut Stale,
        now: Duration,
    ) -> Vec<Binding> {
        let shown = self.conflicts.addresses();
        let heard = |mac| {
            let member = self.neighbours.member(mac);
            member.is_some_and(|member| ownership.hears_from(member))
        };
        self.conflicts.end(now, heard);
        let defences = self.conflicts.due(now, ours, heard);
        let conflicts = self.conflicts.addresses();
        stale
            .addresses
            .extend(shown.symmetric_difference(&conflicts));
        for defence in &defences {
            self.defences += 1;
            if defence.report {
                self.contested.add(defence.mac, defence.binding.0);
            }
            stale.snapshot = true;
            stale.addresses.insert(defence.binding.0);
        }
        for (mac, all) in self.contested.due(now) {
            let conflict = self.describe(mac, ownership);
            tracing::warn!(addresses = %Abridged(&all), "{conflict}");
        }
        defences.into_iter().map(|d| d.binding).collect()
    }

    /// When the next conflict probe or defensive announcement is due.
    pub(super) fn next(&self) -> Option<Duration> {
        let both = [self.conflicts.next(), self.probes.next()];
        both.into_iter().flatten().min()
    }

    /// The other host or member that claims a VIP, if any.
    pub(super) fn conflict(&self, address: IpAddr, ownership: View<'_>) -> Option<Conflict> {
        let mac = match self.probes.verdict(address) {
            Verdict::Member(mac) => mac,
            _ => self.conflicts.iter().find(|((a, _), _)| *a == address)?.1,
        };
        Some(self.describe(mac, ownership))
    }

    fn describe(&self, mac: Mac, ownership: View<'_>) -> Conflict {
        let member = self.neighbours.member(mac);
        Conflict {
            mac: mac.to_string(),
            member: member.map(ToString::to_string),
            heard: member.is_some_and(|member| ownership.hears_from(member)),
            port: self.port,
        }
    }
}
