//! Gathers [`Evidence`] for ownership: whether anything arrives at this node, and whether a silent member still answers on the LAN.

mod stations;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::Family;

use super::apply::schedule::Binding;
use super::lan::Lan;
use crate::ownership::interface::{Evidence, View};
use crate::ownership::message::NodeName;
use stations::Stations;

/// Who was heard, and who was asked.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    stations: Stations,
    /// The member that was last asked whether it still answers for an address.
    asked: BTreeMap<IpAddr, NodeName>,
    /// A frame of another station has arrived since the start.
    has_received: bool,
}

impl Liveness {
    /// Whether a frame or a datagram of somebody else has arrived since the start.
    pub(super) fn has_received(&self, ownership: View<'_>) -> bool {
        self.has_received || ownership.has_received()
    }

    /// A frame of another station arrived.
    pub(super) fn received(
        &mut self,
        interface: u32,
        lan: &Lan,
        ownership: View<'_>,
        now: Duration,
    ) -> Option<Evidence> {
        self.has_received = true;
        let is_news = ownership.needs_traffic(now)
            && members_interface(lan, ownership).is_some_and(|(_, on)| on == interface);
        is_news.then_some(Evidence::Traffic)
    }

    /// A station that is no member spoke from an address of its own, so it can be asked later.
    pub(super) fn station_spoke(&mut self, station: Binding, now: Duration) {
        self.stations.heard(station, now);
    }

    /// A member says that it has this address. If it was asked for it, it is alive.
    pub(super) fn member_spoke(&mut self, member: &NodeName, address: IpAddr) -> Option<Evidence> {
        self.asked.get(&address).filter(|asked| *asked == member)?;
        self.asked.remove(&address).map(Evidence::OwnerAnswered)
    }

    /// Asks some stations for their Ethernet addresses.
    pub(super) fn check_reception(
        &self,
        lan: &mut Lan,
        ownership: View<'_>,
        now: Duration,
    ) -> Option<Evidence> {
        if !has_carrier(lan, ownership) {
            return None;
        }
        let mut asked = false;
        if let Some((own, interface)) = members_interface(lan, ownership) {
            for station in self.stations.on(interface, now) {
                asked |= Family::of(station) == Family::of(own)
                    && lan.resolve(interface, station, Some(own));
            }
        }
        (!asked).then_some(Evidence::NoStation)
    }

    /// Asks on these interfaces whether a silent member still answers for one of its addresses.
    pub(super) fn check_owner(
        &mut self,
        member: &NodeName,
        address: IpAddr,
        interfaces: &BTreeSet<u32>,
        lan: &mut Lan,
    ) {
        for &interface in interfaces {
            lan.probe(interface, address);
        }
        self.asked.retain(|_, asked| asked != member);
        self.asked.insert(address, member.clone());
    }
}

/// False if the interface through which the members talk is down. Then nothing can arrive, and silence needs no other proof.
pub(super) fn has_carrier(lan: &Lan, ownership: View<'_>) -> bool {
    ownership.members().own_address().is_none_or(|own| {
        let mut links = lan.links().iter();
        !links.any(|link| !link.up && lan.has_address(link.index, own))
    })
}

/// This node's address among the members and its interface, if frames can be sent on it.
fn members_interface(lan: &Lan, ownership: View<'_>) -> Option<Binding> {
    let own = ownership.members().own_address()?;
    let mut open = lan.open_interfaces().into_iter();
    Some((own, open.find(|on| lan.has_address(*on, own))?))
}
