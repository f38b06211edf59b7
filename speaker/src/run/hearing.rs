//! Whether this node hears the LAN at all: the questions behind [`Action::Call`](crate::ownership::machine::Action::Call), and their answers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::Family;

use super::node::Node;
use crate::layer2::apply::{ask_member, probe};
use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::Mac;
use crate::ownership::machine::Event;
use crate::ownership::member::table::MemberView;
use crate::ownership::message::NodeName;

/// How long a member may be alive without being heard here before this is reported: some messages are lost on any network.
const LOST: Duration = Duration::from_secs(5);

impl Node {
    /// Notes which members are alive, although nothing that they send arrives here, or nothing that this node sends arrives there.
    pub(super) fn watch_members(&mut self) {
        let now = super::clock().now;
        let lost = |since: Duration| now.saturating_sub(since) >= LOST;
        let members = self.machine.members();
        let named = |since: fn(&MemberView) -> Option<Duration>| -> BTreeSet<NodeName> {
            let lost = members.iter().filter(|m| since(m).is_some_and(lost));
            lost.map(|m| m.node.clone()).collect()
        };
        let apart = [named(|m| m.unheard), named(|m| m.misses_me)];
        if apart != [&self.unheard_members, &self.missed_by].map(Clone::clone) {
            [self.unheard_members, self.missed_by] = apart;
            self.changed = true;
        }
    }

    /// The interface through which the members talk, with this node's address there, if frames can be sent on it.
    fn members_link(&self) -> Option<(u32, IpAddr)> {
        let own = self.bound?.ip();
        let has = |i: &u32| self.links.addresses(*i).any(|a| a.net.addr() == own);
        let open = self.sockets.interfaces();
        Some((open.into_iter().find(has)?, own))
    }

    /// Whether the interface through which the members talk is down. Then nothing can arrive, and silence needs no other proof.
    pub(super) fn is_unplugged(&self) -> bool {
        let own = self.bound.map(|at| at.ip());
        let has = |i: u32| self.links.addresses(i).any(|a| Some(a.net.addr()) == own);
        self.links.iter().any(|link| !link.up && has(link.index))
    }

    /// Asks some stations for their Ethernet addresses.
    pub(super) fn call(&mut self) {
        if self.is_unplugged() {
            return;
        }
        let mut asked = 0;
        if let Some((interface, own)) = self.members_link() {
            let stations = self.stations.on(interface, super::clock().now);
            for station in stations
                .into_iter()
                .filter(|s| Family::of(*s) == Family::of(own))
            {
                match ask_member(&mut self.sockets, interface, station, Some(own)) {
                    Ok(()) => asked += 1,
                    Err(e) => self.failed(interface, &e),
                }
            }
        }
        if asked == 0 {
            self.event(Event::Nobody);
        }
    }

    /// Asks on the LAN whether a silent member still answers for one of its addresses.
    pub(super) fn ask_owner(&mut self, member: NodeName, address: IpAddr) {
        let on = self.desired.get(&address).and_then(|on| on.as_ref().ok());
        let on: Vec<u32> = match on {
            Some(on) => on.iter().copied().collect(),
            None => self.sockets.interfaces().into_iter().collect(),
        };
        for interface in on {
            if let Err(e) = probe(&mut self.sockets, interface, address) {
                self.failed(interface, &e);
            }
        }
        self.asked_owner.retain(|_, asked| *asked != member);
        self.asked_owner.insert(address, member);
    }

    /// A station says that it has this address. If it is the member that was asked for it, that member is alive.
    pub(super) fn owner_answered(&mut self, address: IpAddr, mac: Mac) {
        let asked = self.asked_owner.get(&address);
        if asked.is_some() && asked == self.neighbours.member(mac) {
            let member = self.asked_owner.remove(&address);
            member
                .into_iter()
                .for_each(|member| self.event(Event::OwnerAnswered(member)));
        }
    }

    /// A frame arrived.
    pub(super) fn overheard(&mut self, interface: u32, frame: &Frame, now: Duration) {
        let from_here = frame.claims().is_some_and(|(_, mac)| self.links.owns(mac));
        self.has_heard |= !from_here;
        if !self.machine.listens(now) && !self.machine.is_deaf() {
            return;
        }
        if !from_here && self.members_link().is_some_and(|(at, _)| at == interface) {
            self.event(Event::Overheard);
        }
    }

    /// Announces what had to wait until this node heard something, or until it had settled with its rivals.
    pub(super) fn say_at_last(&mut self, now: Duration) {
        if self.say_again.take_if(|at| *at <= now).is_some() || self.unsaid && self.has_heard {
            self.unsaid = false;
            self.announce_again(&self.sockets.interfaces());
        }
    }
}
