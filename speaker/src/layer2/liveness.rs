//! Gathers [`Evidence`] for ownership: whether anything arrives at this node, and whether a silent member still answers on the LAN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::hello::Hellos;
use super::lan::Lan;
use super::link::choose::without_carrier;
use super::responder::Responder;
use crate::ownership::interface::{Evidence, View};
use crate::ownership::message::NodeName;

/// Tracks pending liveness checks of VIP owners, and whether this node has received any frame.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// For each VIP, the member that was last asked whether it still announces the VIP.
    asked: BTreeMap<IpAddr, NodeName>,
    /// A frame of another host has arrived since the start.
    has_received: bool,
}

impl Liveness {
    /// Whether a frame or a datagram from another host has arrived since the start.
    pub(super) fn has_received(&self, ownership: View<'_>) -> bool {
        self.has_received || ownership.has_received()
    }

    /// Records a frame from another host. Returns traffic evidence if the ownership protocol needs proof that this node can receive.
    pub(super) fn received(
        &mut self,
        interface: u32,
        lan: &Lan,
        ownership: View<'_>,
        now: Duration,
    ) -> Option<Evidence> {
        self.has_received = true;
        let is_news =
            ownership.needs_traffic(now) && members_interface(lan, ownership) == Some(interface);
        is_news.then_some(Evidence::Traffic)
    }

    /// Handles a frame in which another node answers for a VIP. Returns proof that the node is alive, if this node had probed it for the
    /// VIP.
    pub(super) fn handle_member_claim(
        &mut self,
        member: &NodeName,
        address: IpAddr,
    ) -> Option<Evidence> {
        self.asked.get(&address).filter(|asked| *asked == member)?;
        self.asked.remove(&address).map(Evidence::OwnerAnswered)
    }

    /// Probes on these interfaces whether a node with missing heartbeats still answers for one of its VIPs. Uses an authenticated hello
    /// frame, or ARP where the node's hello frames never arrived.
    pub(super) fn check_owner(
        &mut self,
        (member, address): (&NodeName, IpAddr),
        interfaces: &BTreeSet<u32>,
        (lan, hellos): (&mut Lan, &mut Hellos),
        ownership: View<'_>,
        now: Duration,
    ) {
        for &interface in interfaces {
            if !hellos.probe_owner(member, (address, interface), lan, ownership.keys(), now) {
                lan.probe(interface, address);
            }
        }
        self.asked.retain(|_, asked| asked != member);
        self.asked.insert(address, member.clone());
    }
}

/// Probes LAN hosts by ARP or NDP to test whether this node can receive. Silence from other nodes proves nothing, because they may all be
/// down.
pub(super) fn check_reception(
    lan: &mut Lan,
    hellos: &Hellos,
    responder: &Responder,
    ownership: View<'_>,
    now: Duration,
) -> Option<Evidence> {
    if !has_carrier(lan, ownership) {
        // A node that receives nothing normally withdraws its VIPs, because it would wrongly report other nodes as dead. Without carrier on
        // the node-to-node interface it cannot send such reports, so it may keep announcing VIPs on its other LANs.
        let goes_on = hellos.has_lan(|net| responder.is_used(net)) && responder.could_announce();
        return goes_on.then_some(Evidence::Traffic);
    }
    let interface = members_interface(lan, ownership);
    let asked = interface.is_some_and(|interface| hellos.probe_hosts(interface, lan, now));
    (!asked).then_some(Evidence::NoStation)
}

/// Handles another node's probe for a VIP that this node announces. If the VIP is not on the node-to-node interface, returns proof that
/// this node can receive: the VIP's LAN works, even if the node-to-node network has failed.
pub(super) fn handle_owner_check(
    address: IpAddr,
    lan: &Lan,
    responder: &Responder,
    ownership: View<'_>,
) -> Option<Evidence> {
    let on = responder.announcements().interfaces(address)?;
    (!on.contains(&members_interface(lan, ownership)?)).then_some(Evidence::Traffic)
}

/// Whether the interface for node-to-node UDP traffic is up.
pub(super) fn has_carrier(lan: &Lan, ownership: View<'_>) -> bool {
    without_carrier(lan.links(), ownership.members().own_address()).is_none()
}

/// The index of the interface for node-to-node UDP traffic, if its packet sockets are open.
fn members_interface(lan: &Lan, ownership: View<'_>) -> Option<u32> {
    let own = ownership.members().own_address()?;
    let mut open = lan.open_interfaces().into_iter();
    open.find(|on| lan.has_address(*on, own))
}
