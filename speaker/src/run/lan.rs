//! What the node sends and answers on the LAN: ARP for IPv4 addresses, neighbour discovery for IPv6 addresses.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::reason::Reason;

use super::node::Node;
use crate::digest::Few;
use crate::layer2::apply::probe::Verdict;
use crate::layer2::apply::real::Heard;
use crate::layer2::apply::schedule::{Place, Round};
use crate::layer2::apply::{announce, answer, ask_member, probe};
use crate::layer2::diff::{Announced, Interfaces, diff};
use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::Mac;
use crate::ownership::machine::{Event, Moved};
use crate::state::Dirty;

/// How long this node leaves an address to a member that it does not hear, before it asks whether that member still has it.
const AGAIN: Duration = Duration::from_secs(10);
/// The same for the one of the two with the lower name. If both gave an address up, this one takes it.
const AGAIN_FIRST: Duration = Duration::from_secs(3);
/// How long a member that is not heard must claim an address before it has the better claim.
const INSISTS: Duration = Duration::from_secs(1);

impl Node {
    /// Handles a frame: answers a question if the machine allows it, and records a foreign claim to our address.
    pub(super) fn frame(&mut self, heard: Heard) {
        let (interface, frame) = match heard {
            Heard::Frame(interface, frame) => (interface, frame),
            Heard::Closed(interface) => {
                self.sockets.closed(interface);
                self.dirty = Dirty::All;
                return;
            }
        };
        let now = super::clock().now;
        self.overheard(interface, &frame, now);
        if let Some((address, mac)) = frame.claims() {
            self.claimed((address, interface), mac, now);
        }
        if self.is_announced(&frame.target(), interface) {
            self.answer(interface, &frame, now);
        }
    }

    /// A station says that it has an address.
    fn claimed(&mut self, place: Place, mac: Mac, now: Duration) {
        let (address, interface) = place;
        if self.neighbours.heard(address, mac) {
            self.dirty.add(self.probes.excuse(mac));
        }
        if self.links.owns(mac) {
            return;
        }
        self.owner_answered(address, mac);
        if self.neighbours.member(mac).is_none() && !self.state.has(address) {
            self.stations.heard(place, now);
        }
        let member = self.neighbours.member(mac);
        let unheard = member.is_some_and(|member| !self.machine.hears_from(member));
        match (self.probes.asks(address), member) {
            (true, None) => self.probes.heard(address, mac),
            (true, Some(_)) if unheard => self.probes.heard_member(address, mac),
            _ => {}
        }
        if !self.is_announced(&address, interface) {
            return;
        }
        if !unheard {
            return self.conflicts.foreign(place, mac, now);
        }
        let first = member.is_some_and(|member| self.me < *member);
        let lasted = self.conflicts.unheard(place, mac, now);
        // A member that is in the wrong yields at once. One that insists has a majority on its side.
        let insists = lasted >= INSISTS && self.machine.is_minority();
        if insists || self.machine.yields(&address) {
            self.yield_to(place, mac, now + if first { AGAIN_FIRST } else { AGAIN });
        }
    }

    /// Leaves an address to a member that this node does not hear: that member may have a majority on its side, and this node has
    /// none.
    fn yield_to(&mut self, (address, _): Place, mac: Mac, again: Duration) {
        let Some(on) = self.announced.get(&address).cloned() else {
            return;
        };
        self.probes.yield_to(mac, address, on, again);
        self.contested.add(mac, address);
        self.dirty.add([address]);
        self.desired.insert(address, Err(Reason::MemberUnheard));
        self.event(Event::EligibleMoved(Moved {
            removed: [address].into(),
            ..Moved::default()
        }));
    }

    /// Members that are heard again have a say in who announces an address, so their answers are no obstacle any more.
    pub(super) fn excuse_members(&mut self) {
        let heard = |mac: &Mac| {
            let member = self.neighbours.member(*mac);
            member.is_none_or(|member| self.machine.hears_from(member))
        };
        let heard: Vec<Mac> = self.probes.members().filter(heard).collect();
        for mac in heard {
            self.dirty.add(self.probes.excuse(mac));
        }
    }

    fn is_announced(&self, address: &IpAddr, interface: u32) -> bool {
        let on = self.announced.get(address);
        on.is_some_and(|on| on.contains(&interface))
    }

    fn answer(&mut self, interface: u32, question: &Frame, now: Duration) {
        let (target, meter) = (question.target(), &self.config.meter);
        if question.is_question() {
            meter.count(&target, |counts| counts.requests += 1);
        }
        if self.desired.get(&question.target()) == Some(&Err(Reason::MemberUnheard)) {
            return;
        }
        if !self.machine.may_answer(&question.target(), now) {
            self.counters.withheld += 1;
            return;
        }
        match answer(&mut self.sockets, interface, question) {
            Ok(true) => {
                self.counters.answered += 1;
                meter.count(&target, |counts| counts.responses += 1);
            }
            Ok(false) => {}
            Err(e) => self.failed(interface, &e),
        }
    }

    pub(super) fn failed(&mut self, interface: u32, e: &io::Error) {
        self.counters.failed += 1;
        tracing::debug!(interface, "a frame was not sent: {e}");
    }

    /// Adjusts which of these addresses are announced, and where, to the machine and the interfaces.
    pub(super) fn announce(&mut self, addresses: &BTreeSet<IpAddr>) {
        if addresses.is_empty() {
            return;
        }
        let at = super::clock().now;
        let (mut then, mut now) = (Announced::new(), Announced::new());
        for address in addresses {
            let before = self.announced.remove(address);
            let place = match self.desired.get(address) {
                _ if !self.machine.announces(address) => None,
                Some(Ok(interfaces)) => Some(interfaces.clone()),
                // No longer eligible, but it answers where it did before, until the successor speaks.
                _ => before.clone(),
            };
            then.extend(before.map(|on| (*address, on)));
            now.extend(place.map(|on| (*address, on)));
        }
        let change = diff(&then, &now);
        let moved = change.start.keys().chain(change.stop.keys());
        self.touched.extend(moved.copied());
        for place in places(&change.stop) {
            self.schedule.stop(place);
            self.groups.leave(place);
        }
        for place in places(&change.start) {
            self.schedule.start(place, at);
            if let Err(e) = self.groups.join(place) {
                self.unjoined.add(e.to_string(), place.0);
            }
        }
        self.announced.extend(now);
    }

    /// Announces everything on these interfaces as if it were new: their Ethernet addresses or their ports changed, and neighbours
    /// and switches still use the old ones.
    pub(super) fn announce_again(&mut self, interfaces: &BTreeSet<u32>) {
        if interfaces.is_empty() {
            return;
        }
        let now = super::clock().now;
        for place in self.places() {
            if interfaces.contains(&place.1) {
                self.schedule.start(place, now);
            }
        }
    }

    /// Begins to ask whether hosts have these addresses, each on its interfaces. The answers of members whose Ethernet addresses
    /// are not known would look like those of hosts, so this asks for those members too.
    pub(super) fn ask(&mut self, addresses: Vec<(IpAddr, Interfaces)>) {
        let now = super::clock().now;
        let mut interfaces = BTreeSet::new();
        for (address, on) in addresses {
            interfaces.extend(on.iter().copied());
            self.probes.begin(address, on, now);
        }
        let own = self.members.get(&self.me).copied().flatten();
        let unheard: Vec<IpAddr> = self.neighbours.unheard().collect();
        for member in unheard.into_iter().filter(|m| Some(*m) != own) {
            for interface in &interfaces {
                let here = |own: &IpAddr| {
                    let mut here = self.links.addresses(*interface);
                    here.any(|a| a.net.addr() == *own)
                };
                let own = own.filter(here);
                if let Err(e) = ask_member(&mut self.sockets, *interface, member, own) {
                    self.failed(*interface, &e);
                }
            }
        }
    }

    /// Sends the questions that are due, and takes in what was found out.
    pub(super) fn probe(&mut self) {
        self.excuse_members();
        let due = self.probes.due(super::clock().now);
        for (address, interface) in due.ask {
            if let Err(e) = probe(&mut self.sockets, interface, address) {
                self.failed(interface, &e);
            }
        }
        for address in &due.decided {
            if let Verdict::Taken(mac) = self.probes.verdict(*address) {
                self.taken.add(mac, *address);
            }
        }
        for (mac, all) in self.taken.due(super::clock().now) {
            tracing::warn!(addresses = %Few(&all), %mac, "a host on the network already has an address of a Service, so this node does not announce it");
        }
        self.dirty.add(due.decided);
    }

    /// Sends the announcements that are due.
    pub(super) fn say(&mut self, now: Duration) {
        let announced = &self.announced;
        let ours = |(a, i): Place| announced.get(&a).is_some_and(|on| on.contains(&i));
        let mut due = self.schedule.due(now);
        let shown = self.conflicts.addresses();
        let heard = |mac| {
            let member = self.neighbours.member(mac);
            member.is_some_and(|member| self.machine.hears_from(member))
        };
        self.conflicts.end(now, heard);
        let defences = self.conflicts.due(now, ours, heard);
        self.touched
            .extend(shown.symmetric_difference(&self.conflicts.addresses()));
        for defence in defences {
            self.counters.conflicts += 1;
            if defence.report {
                self.contested.add(defence.mac, defence.place.0);
            }
            self.changed = true;
            self.touched.insert(defence.place.0);
            due.push((defence.place, Round::News));
        }
        for (mac, all) in self.contested.due(now) {
            let conflict = self.conflict(mac);
            tracing::warn!(addresses = %Few(&all), "{conflict}");
        }
        for (error, all) in self.unjoined.due(now) {
            tracing::warn!(addresses = %Few(&all), "neighbours may not find these addresses, because their multicast groups could not be joined: {error}");
        }
        for ((address, interface), round) in due {
            if self.desired.get(&address) == Some(&Err(Reason::MemberUnheard)) {
                continue;
            }
            // A loop that was paused announces nothing until it has synchronised again.
            if !self.machine.may_answer(&address, now) {
                continue;
            }
            if !self.has_heard && self.members.len() > 1 {
                self.unsaid = true;
                continue;
            }
            if round == Round::Check
                && self.config.probes
                && let Err(e) = probe(&mut self.sockets, interface, address)
            {
                self.failed(interface, &e);
            }
            match announce(&mut self.sockets, interface, address, round) {
                Ok(frames) => {
                    self.counters.gratuitous += frames;
                    let meter = &self.config.meter;
                    meter.count(&address, |counts| counts.gratuitous += frames);
                }
                Err(e) => self.failed(interface, &e),
            }
        }
    }

    /// What is announced, by address and interface.
    pub(super) fn places(&self) -> Vec<Place> {
        places(&self.announced)
    }

    /// Addresses that were left to the kernel and that another node announces now, each with its interface. They are searched for
    /// when an owner, an address of an interface or a Service changed, or if the caller knows that one did.
    pub(super) fn leftovers(&self, changed: bool) -> Vec<Place> {
        if !((changed || self.changed) && self.config.leave_addresses && self.machine.is_settled())
        {
            return Vec::new();
        }
        let elsewhere = |a: &IpAddr| self.machine.owner(a).is_some_and(|c| c.node != self.me);
        let all = self.links.leftovers();
        all.filter(|(a, _)| self.state.has(*a) && elsewhere(a))
            .collect()
    }
}

fn places(announced: &Announced) -> Vec<Place> {
    announced
        .iter()
        .flat_map(|(a, on)| on.iter().map(move |i| (*a, *i)))
        .collect()
}
