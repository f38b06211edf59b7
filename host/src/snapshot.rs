//! What the kernel reports about the interfaces, updated change by change. No sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::mac::Mac;

/// Marks an address that a stopping agent leaves on an interface for a few seconds (`IFA_RT_PRIORITY`; `metric` in ip-address(8)). It
/// belongs to a Service, and not to the machine.
pub const LINGER_METRIC: u32 = 7947;

/// The index of the loopback interface in every network namespace.
#[doc(hidden)]
pub const LOOPBACK: u32 = 1;

/// How many interfaces the kernel stacks on each other (`MAX_NEST_DEV`).
const MAX_STACKED_INTERFACES: usize = 8;

/// An interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Interface index, unique in the network namespace.
    pub index: u32,
    /// Name, as [`name::text`](crate::name::text) writes it.
    pub name: String,
    /// Ethernet address; `None` on links that have none.
    pub mac: Option<Mac>,
    /// Administratively up, and the carrier is there (`IFF_UP` and `IFF_LOWER_UP`).
    pub up: bool,
    /// `IFF_LOOPBACK`.
    pub loopback: bool,
    /// `IFF_BROADCAST` without `IFF_NOARP`: ARP works on it.
    pub arp: bool,
    /// Index of the bridge, bond or the like whose port it is. A VRF does not count.
    pub master: Option<u32>,
    /// Index of the interface that it is on top of, as a VLAN is.
    pub lower: Option<u32>,
    /// For a bond: index of the port that carries its traffic.
    pub active_port: Option<u32>,
    /// It is a bridge.
    pub is_bridge: bool,
    /// It is a bridge with `nf_call_iptables`, so br_netfilter applies whatever the sysctls say.
    pub calls_netfilter: bool,
    /// The longest packet that it carries, in bytes.
    pub mtu: u32,
}

/// An address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkAddress {
    /// Address and length of its on-link prefix.
    pub net: IpNet,
    /// It is what an agent leaves behind when it stops.
    pub lingers: bool,
    /// The other end of a point-to-point link.
    pub peer: Option<IpAddr>,
    /// The broadcast address, if one is set.
    pub broadcast: Option<IpAddr>,
}

/// A change that the kernel reports. Repeated changes do no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// New or changed.
    Link(Link),
    /// Removed, with its addresses.
    LinkGone(u32),
    /// New or changed.
    Address(u32, LinkAddress),
    /// Removed.
    AddressGone(u32, IpNet),
    /// A next hop of a route.
    Gateway(IpAddr),
    /// The full state, from a resync that makes up for lost notifications.
    All(HostSnapshot),
}

/// One address may be on an interface several times, each time with another peer.
type AddressKey = (IpNet, Option<IpAddr>);

/// All interfaces, their addresses, and the gateways of the routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostSnapshot {
    links: BTreeMap<u32, Link>,
    addresses: BTreeMap<u32, BTreeMap<AddressKey, LinkAddress>>,
    /// The addresses that linger, by interface. There may be thousands, and they say nothing about this machine.
    leftovers: BTreeSet<(u32, IpNet)>,
    gateways: BTreeSet<IpAddr>,
    /// The subnets that interfaces lost while they were down, as those of DHCP and IPv6 do.
    lost: BTreeSet<(u32, IpNet)>,
}

impl HostSnapshot {
    /// Applies a change. Returns true if it made a difference to more than the [leftovers](HostSnapshot::leftovers).
    pub fn apply(&mut self, change: LinkChange) -> bool {
        match change {
            LinkChange::Link(link) => {
                self.lost.retain(|(on, _)| !link.up || *on != link.index);
                self.links.insert(link.index, link.clone()).as_ref() != Some(&link)
            }
            LinkChange::LinkGone(index) => {
                self.leftovers.retain(|(on, _)| *on != index);
                self.lost.retain(|(on, _)| *on != index);
                let addresses = self.addresses.remove(&index).is_some();
                self.links.remove(&index).is_some() || addresses
            }
            LinkChange::Address(index, address) if address.lingers && index != LOOPBACK => {
                let was_own = self.apply(LinkChange::AddressGone(index, address.net));
                self.leftovers.insert((index, address.net));
                was_own
            }
            LinkChange::Address(index, address) => {
                self.leftovers.remove(&(index, address.net));
                let old = self
                    .addresses
                    .entry(index)
                    .or_default()
                    .insert((address.net, address.peer), address);
                old != Some(address)
            }
            LinkChange::AddressGone(index, net) => {
                self.leftovers.remove(&(index, net));
                let Some(addresses) = self.addresses.get_mut(&index) else {
                    return false;
                };
                let last = Some(IpAddr::from([u8::MAX; 16]));
                let gone = addresses.extract_if((net, None)..=(net, last), |_, _| true);
                let gone = gone.count() > 0;
                if addresses.is_empty() {
                    self.addresses.remove(&index);
                }
                if gone && self.is_down(index) {
                    self.lost.insert((index, net.trunc()));
                }
                gone
            }
            LinkChange::Gateway(address) => self.gateways.insert(address),
            LinkChange::All(mut links) => {
                let lost = self.lost.iter().filter(|(on, _)| links.is_down(*on));
                links.lost = lost.copied().collect();
                let news = *self != links;
                *self = links;
                news
            }
        }
    }

    /// An interface.
    pub fn get(&self, index: u32) -> Option<&Link> {
        self.links.get(&index)
    }

    /// All interfaces, by index.
    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    /// The addresses of an interface, without those that linger.
    pub fn addresses(&self, index: u32) -> impl Iterator<Item = &LinkAddress> {
        self.addresses
            .get(&index)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The addresses of all interfaces, without those that linger.
    pub fn ips(&self) -> BTreeSet<IpAddr> {
        let all = self.iter().flat_map(|link| self.addresses(link.index));
        all.map(|address| address.net.addr()).collect()
    }

    /// The interfaces whose frames take another way to the LAN if `new` is applied: those on top of a port that comes or goes, and of
    /// a bond that changes its port.
    pub fn rerouted(&self, new: &Link) -> BTreeSet<u32> {
        let old = self.get(new.index);
        let carries = |link: &Link| link.master.filter(|_| link.up);
        let masters = [old.and_then(carries), carries(new)];
        let mut todo: Vec<u32> = match masters {
            [before, now] if before == now => Vec::new(),
            _ => masters.into_iter().flatten().collect(),
        };
        todo.extend(
            old.filter(|old| old.active_port != new.active_port)
                .map(|old| old.index),
        );
        let mut all = BTreeSet::new();
        while let Some(index) = todo.pop() {
            if all.insert(index) {
                todo.extend(self.get(index).and_then(|link| link.master));
                let above = self.iter().filter(|link| link.lower == Some(index));
                todo.extend(above.map(|link| link.index));
            }
        }
        all
    }

    /// The device at the bottom of an interface: the one below a VLAN or macvlan, and the first port of a bridge or bond.
    pub fn device(&self, index: u32) -> u32 {
        let below = |index: &u32| {
            let port = || self.iter().find(|link| link.master == Some(*index));
            self.get(*index)?.lower.or_else(|| Some(port()?.index))
        };
        // The two ends of a veth pair are each below the other.
        let all = std::iter::successors(Some(index), below).take(MAX_STACKED_INTERFACES);
        all.last().unwrap_or(index)
    }

    /// The subnets of an interface. One that is down has those from before too.
    pub fn subnets(&self, index: u32) -> impl Iterator<Item = IpNet> {
        let lost = self.lost.iter().filter(move |(on, _)| *on == index);
        let has = self.addresses(index).map(|address| address.net);
        has.chain(lost.map(|(_, net)| *net))
    }

    fn is_down(&self, index: u32) -> bool {
        self.get(index).is_some_and(|link| !link.up)
    }

    /// The next hops of this machine's routes, and those that they have had since the last full state.
    pub fn gateways(&self) -> &BTreeSet<IpAddr> {
        &self.gateways
    }

    /// Whether this Ethernet address is one of ours.
    pub fn owns(&self, mac: Mac) -> bool {
        self.links.values().any(|l| l.mac == Some(mac))
    }

    /// Whether an agent left this address behind when it stopped.
    pub fn is_leftover(&self, address: IpAddr) -> bool {
        let is_on = |index: &u32| self.leftovers.contains(&(*index, address.into()));
        !self.leftovers.is_empty() && self.links.keys().any(is_on)
    }

    /// The addresses that an agent left behind when it stopped, with their interface.
    pub fn leftovers(&self) -> impl Iterator<Item = (IpAddr, u32)> + '_ {
        self.leftovers
            .iter()
            .map(|(index, net)| (net.addr(), *index))
    }

    /// The addresses that `ferrolb control-plane` holds on loopback. They have [`LINGER_METRIC`] like leftovers, but belong to this
    /// machine.
    #[doc(hidden)]
    pub fn control_planes(&self) -> impl Iterator<Item = (IpAddr, u32)> + '_ {
        self.addresses(LOOPBACK)
            .filter(|address| address.lingers)
            .map(|address| (address.net.addr(), LOOPBACK))
    }
}

impl Extend<LinkChange> for HostSnapshot {
    fn extend<I: IntoIterator<Item = LinkChange>>(&mut self, changes: I) {
        for change in changes {
            self.apply(change);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
