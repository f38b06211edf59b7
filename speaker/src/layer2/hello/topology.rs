//! The LAN topology derived from hellos and link states, which decides where VIPs are announced. Pure.
//!
//! The LAN of a VIP is the one on which some member has its subnet. If no member has the subnet, it may be any LAN: pools outside every
//! node's subnet are common.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::database::Database;
use super::interface::Interface;
use super::standby::standbys;
use crate::ownership::message::NodeName;

/// The names of interfaces that the advertisements allow; `None` allows all.
pub(crate) type Allowed<'a> = Option<&'a BTreeSet<String>>;

/// Maps interfaces to LANs. Changes only when cabling, an interface IP or a switch changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    /// Maps each subnet in which at least one node has an IP to the names of the interfaces, on any node, with an IP in that subnet.
    pub subnets: BTreeMap<IpNet, BTreeSet<String>>,
    /// Maps each local interface index to the subnets on that interface's LAN.
    pub lans: BTreeMap<u32, Vec<IpNet>>,
    /// The interfaces of this node that are cut off from their LAN.
    pub cut_off: BTreeSet<u32>,
    /// The index pairs of local interfaces that share a LAN. The first of each pair is preferred for announcing VIPs.
    pub siblings: BTreeSet<(u32, u32)>,
    /// The members, including this node, that are cut off from a LAN that another member reaches, each with the interface name.
    pub lost: BTreeSet<(NodeName, String)>,
    /// The nodes whose interfaces in a subnet are all cut off from the LAN, each with that subnet.
    pub lost_subnets: BTreeSet<(NodeName, IpNet)>,
    /// This node's interfaces without an IP that announce VIPs in place of a failed interface, each with the subnet that it covers.
    pub standbys: BTreeSet<(u32, IpNet)>,
}

impl Topology {
    /// The standby interfaces that announce a VIP in place of the failed interfaces in its subnet.
    pub(crate) fn standbys_for(&self, address: IpAddr) -> impl Iterator<Item = u32> {
        let all = self.standbys.iter();
        all.filter_map(move |(index, net)| net.contains(&address).then_some(*index))
    }

    /// Restricts `on` to the interfaces on the VIP's LAN, keeping one interface per LAN.
    pub(crate) fn restrict(&self, on: &mut BTreeSet<u32>, address: IpAddr, allowed: Allowed<'_>) {
        let has_it = |index: &u32| {
            let mut subnets = self.lans.get(index).into_iter().flatten();
            subnets.any(|net| net.contains(&address))
                || self.standbys_for(address).any(|i| i == *index)
        };
        if !on.iter().all(has_it) && self.knows_lan(address, allowed) {
            on.retain(has_it);
        }
        on.retain(|index| !self.cut_off.contains(index));
        let pairs = self.siblings.iter();
        let pairs: Vec<_> = pairs.filter(|(better, _)| on.contains(better)).collect();
        on.retain(|index| pairs.iter().all(|(_, worse)| worse != index));
    }

    /// The members that are cut off from a VIP's subnet or, if the VIP's LAN is unknown, from any allowed LAN.
    pub(crate) fn may_have_lost(
        &self,
        address: IpAddr,
        allowed: Allowed<'_>,
    ) -> BTreeSet<&NodeName> {
        if self.knows_lan(address, allowed) {
            let lost = self
                .lost_subnets
                .iter()
                .filter(|(_, net)| net.contains(&address));
            return lost.map(|(member, _)| member).collect();
        }
        let lost = self.lost.iter().filter(|(_, name)| allows(allowed, name));
        lost.map(|(member, _)| member).collect()
    }

    fn knows_lan(&self, address: IpAddr, allowed: Allowed<'_>) -> bool {
        let mut all = self.subnets.iter();
        all.any(|(net, names)| net.contains(&address) && names.iter().any(|n| allows(allowed, n)))
    }
}

/// Computes which interfaces lead to which LAN. `primary` is the interface for node-to-node traffic. Discovery frames from before interval
/// `oldest_round` are ignored.
pub(super) fn topology(
    me: &NodeName,
    interfaces: &BTreeMap<u32, Interface>,
    primary: Option<u32>,
    all: &Database,
    oldest_round: u64,
) -> Topology {
    let mut topology = Topology {
        standbys: standbys(interfaces, all, oldest_round),
        ..Topology::default()
    };
    let own = all.own().iter().map(|link| (me, link));
    let links = own.chain(all.links().map(|r| (r.member, r.link)));
    for (member, link) in links.clone() {
        for net in &link.addresses {
            let names = topology.subnets.entry(net.trunc()).or_default();
            names.insert(link.name.clone());
        }
        if link.cut_off && (member == me || all.is_alive(member)) {
            topology.lost.insert((member.clone(), link.name.clone()));
            let subnets = link
                .addresses
                .iter()
                .map(|net| (member.clone(), net.trunc()));
            topology.lost_subnets.extend(subnets);
        }
    }
    for (member, link) in links.filter(|(_, link)| !link.cut_off) {
        for net in &link.addresses {
            topology.lost_subnets.remove(&(member.clone(), net.trunc()));
        }
    }
    let rank = |index: u32| (Some(index) != primary, index);
    for (&index, interface) in interfaces {
        let subnets = interface.subnets(all);
        if !subnets.is_empty() {
            topology.lans.insert(index, subnets);
        }
        if interface.is_cut_off() {
            topology.cut_off.insert(index);
        }
        let is_worse = |(other, its): &(&u32, &Interface)| {
            rank(index) < rank(**other) && interface.is_sibling_of(its)
        };
        let worse = interfaces.iter().filter(is_worse);
        topology
            .siblings
            .extend(worse.map(|(other, _)| (index, *other)));
    }
    topology
}

fn allows(allowed: Allowed<'_>, name: &str) -> bool {
    allowed.is_none_or(|names| names.contains(name))
}
