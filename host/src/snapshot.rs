//! An in-memory copy of the host's interfaces, addresses and gateways, updated incrementally. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::mac::Mac;

/// The metric that marks a VIP which a stopping agent leaves on an interface for a few seconds (`IFA_RT_PRIORITY`; `metric` in
/// ip-address(8)). Such an IP belongs to a Service, not to the host.
pub const LINGER_METRIC: u32 = 7947;

/// The index of the loopback interface in every network namespace.
#[doc(hidden)]
pub const LOOPBACK: u32 = 1;

/// The kernel's maximum depth of stacked interfaces (`MAX_NEST_DEV`).
const MAX_STACKED_INTERFACES: usize = 8;

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Interface index, unique in the network namespace.
    pub index: u32,
    /// The interface name, escaped by [`name::text`](crate::name::text).
    pub name: String,
    /// Ethernet address; `None` on links that have none.
    pub mac: Option<Mac>,
    /// Whether the interface is administratively up and has carrier (`IFF_UP` and `IFF_LOWER_UP`).
    pub up: bool,
    /// `IFF_LOOPBACK`.
    pub loopback: bool,
    /// Whether the interface supports ARP: `IFF_BROADCAST` without `IFF_NOARP`.
    pub arp: bool,
    /// The index of the master device, such as a bridge or bond. A VRF master is ignored.
    pub master: Option<u32>,
    /// The index of the lower device, such as a VLAN's parent.
    pub lower: Option<u32>,
    /// For a bond: index of the port that carries its traffic.
    pub active_port: Option<u32>,
    /// Whether the interface is a bridge.
    pub is_bridge: bool,
    /// Whether the interface is a bridge with `nf_call_iptables`, so that br_netfilter applies regardless of the sysctls.
    pub calls_netfilter: bool,
    /// The MTU in bytes.
    pub mtu: u32,
}

/// An address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkAddress {
    /// Address and length of its on-link prefix.
    pub net: IpNet,
    /// Whether this is a /32 or /128 with `LINGER_METRIC`, such as a VIP that a stopping agent left behind.
    pub lingers: bool,
    /// The other end of a point-to-point link.
    pub peer: Option<IpAddr>,
    /// The broadcast address, if one is set.
    pub broadcast: Option<IpAddr>,
}

/// A network change reported by the kernel. Applying a change twice is harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// An interface was added or changed.
    Link(Link),
    /// The interface with this index was removed, along with its addresses.
    LinkGone(u32),
    /// An address was added or changed on the interface with this index.
    Address(u32, LinkAddress),
    /// An address was removed from the interface with this index.
    AddressGone(u32, IpNet),
    /// A route or nexthop object uses this gateway IP.
    Gateway(IpAddr),
    /// A full snapshot of interfaces, addresses and gateways, dumped again to make up for lost netlink notifications.
    All(HostSnapshot),
}

/// An address and its point-to-point peer. An interface may have the same address several times, with different peers.
type AddressKey = (IpNet, Option<IpAddr>);

/// All interfaces, their addresses, and the gateways of the routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostSnapshot {
    links: BTreeMap<u32, Link>,
    addresses: BTreeMap<u32, BTreeMap<AddressKey, LinkAddress>>,
    /// The VIPs that a stopping agent left behind, by interface. Stored separately, because there may be thousands and
    /// they are not host IPs.
    leftovers: BTreeSet<(u32, IpNet)>,
    gateways: BTreeSet<IpAddr>,
    /// The subnets that interfaces lost while down, as happens with DHCP and IPv6 addresses.
    lost: BTreeSet<(u32, IpNet)>,
}

impl HostSnapshot {
    /// Applies a network change. Returns true if anything changed other than a stopped agent's [leftover VIPs](HostSnapshot::leftovers).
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

    /// Looks up an interface by index.
    pub fn get(&self, index: u32) -> Option<&Link> {
        self.links.get(&index)
    }

    /// Iterates over all interfaces in ascending order of interface index.
    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    /// An interface's addresses, excluding VIPs that a stopping agent left behind.
    pub fn addresses(&self, index: u32) -> impl Iterator<Item = &LinkAddress> {
        self.addresses
            .get(&index)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// The IPs of all interfaces, excluding VIPs that a stopping agent left behind.
    pub fn ips(&self) -> BTreeSet<IpAddr> {
        let all = self.iter().flat_map(|link| self.addresses(link.index));
        all.map(|address| address.net.addr()).collect()
    }

    /// The interfaces whose path to the LAN changes if `new` is applied: a bridge or bond that gains or loses a working port, a bond whose
    /// active port changes, and all interfaces stacked on those.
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

    /// The lowest device under an interface, found by following the parent of a VLAN or macvlan and the first port of a bridge or bond.
    pub fn device(&self, index: u32) -> u32 {
        let below = |index: &u32| {
            let port = || self.iter().find(|link| link.master == Some(*index));
            self.get(*index)?.lower.or_else(|| Some(port()?.index))
        };
        // Limit the depth, because the two ends of a veth pair name each other as lower device.
        let all = std::iter::successors(Some(index), below).take(MAX_STACKED_INTERFACES);
        all.last().unwrap_or(index)
    }

    /// An interface's subnets, including those that it has lost since going down.
    pub fn subnets(&self, index: u32) -> impl Iterator<Item = IpNet> {
        let lost = self.lost.iter().filter(move |(on, _)| *on == index);
        let has = self.addresses(index).map(|address| address.net);
        has.chain(lost.map(|(_, net)| *net))
    }

    fn is_down(&self, index: u32) -> bool {
        self.get(index).is_some_and(|link| !link.up)
    }

    /// The next hops of this host's routes, including any removed since the last resync.
    pub fn gateways(&self) -> &BTreeSet<IpAddr> {
        &self.gateways
    }

    /// Whether a local interface has this MAC address.
    pub fn owns(&self, mac: Mac) -> bool {
        self.links.values().any(|l| l.mac == Some(mac))
    }

    /// Whether `address` is a VIP that a stopping agent left on an interface.
    pub fn is_leftover(&self, address: IpAddr) -> bool {
        let is_on = |index: &u32| self.leftovers.contains(&(*index, address.into()));
        !self.leftovers.is_empty() && self.links.keys().any(is_on)
    }

    /// The VIPs that a stopping agent left behind, each with its interface index.
    pub fn leftovers(&self) -> impl Iterator<Item = (IpAddr, u32)> + '_ {
        self.leftovers
            .iter()
            .map(|(index, net)| (net.addr(), *index))
    }

    /// The control-plane VIPs that `ferrolb control-plane` has assigned to loopback. They belong to this host, although they have
    /// [`LINGER_METRIC`], which otherwise marks the VIPs that a stopping agent left behind.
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
