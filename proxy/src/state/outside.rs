//! The node's surroundings, as they affect external addresses.
//!
//! The rule for hosts on the networks of this node: the neighbour table decides when a Service first names an address.
//!
//! - If a host that is not a member has the address, the address is refused. If a member has it, that member serves it alone. Both
//!   last until no Service names the address any more, because a host that restarts must find its address free.
//! - Members answer for the addresses of pools without having them. So such an entry says nothing, no matter when the link-layer
//!   address turns out to be a member's.
//! - If no host has it, this node takes it. From then on the kernel does not resolve the address any more. But a host that announces
//!   the address later renews the entry, and gets the address. That does not hold in pools, which this node may announce itself, nor
//!   for IPv6, where any pod can make an entry.
//!
//! An address goes from this node to a host and never back, so the decision does not flap.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ownership::neighbour::{LinkAddress, members};
use ferrolb_api::ownership::{Owner, Place};
use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Service;

use super::State;
use crate::config::NODE_PORTS;
use crate::surroundings::{Link, Listeners, Surroundings};

/// Whether a Service has a node port on which this node itself may listen.
fn has_unusual_port(service: &Service) -> bool {
    let mut ports = service.ports.iter().filter_map(|port| port.node_port);
    service.has_node_ports() && ports.any(|port| !NODE_PORTS.contains(&port))
}

/// What was observed.
#[derive(Debug, Clone, Default)]
pub(super) struct Outside {
    /// `None` before the first reading.
    listeners: Option<Listeners>,
    links: BTreeMap<InterfaceName, Link>,
    /// Addresses that were looked up in the neighbour table, each with its entry if this node had taken it already. Such an entry
    /// may be very old.
    checked: BTreeMap<IpAddr, Option<LinkAddress>>,
    /// Addresses that another member has, although no object says so.
    of_members: BTreeSet<IpAddr>,
    /// Whether a Service changed in a way that depends on the surroundings.
    stale: bool,
}

impl Outside {
    /// Handles a new or changed Service: checks whether it names external addresses or ports that must be looked up.
    pub(super) fn named(&mut self, old: Option<&Service>, new: &Service) {
        let same = old.is_some_and(|old| {
            old.external_ips == new.external_ips
                && old.ports == new.ports
                && old.service_type == new.service_type
                && old.is_proxied() == new.is_proxied()
        });
        let asks = !new.external_ips.is_empty() || has_unusual_port(new);
        self.stale |= !same && new.is_proxied() && asks;
    }

    /// Requests a new reading at the next opportunity.
    pub(super) fn look_again(&mut self) {
        self.stale = true;
    }
}

impl State {
    /// Whether the surroundings must be read before the next decision.
    pub fn must_look(&self) -> bool {
        self.outside.stale && self.looks()
    }

    /// Whether the surroundings matter at all, because a Service names external addresses or has node ports.
    pub fn looks(&self) -> bool {
        self.ownership.names_external() || self.node_ports > 0
    }

    /// Applies a reading of the surroundings. `taken` holds the addresses on `kube-ipvs0`. Affected Services become dirty.
    pub fn see(&mut self, around: &Surroundings, taken: &BTreeSet<IpAddr>) {
        self.outside.stale = false;
        if self.outside.links != around.links {
            self.outside.links.clone_from(&around.links);
            self.dirty.globals = true;
        }
        let before: Vec<IpAddr> = self.node_port_addresses().collect();
        let mut places = self.ownership.set_interfaces(around.interfaces.clone());
        if !self.node_port_addresses().eq(before) {
            let on_nodes = self.services.values().filter(|s| s.has_node_ports());
            let on_nodes = on_nodes.map(|s| s.key.clone());
            self.dirty.services.extend(on_nodes);
        }
        places.extend(self.ownership.set_gateways(around.gateways.clone()));
        places.extend(self.ownership.set_connected(around.connected.clone()));
        places.extend(self.judge(around, taken));
        if self.outside.listeners != around.listeners {
            self.outside.listeners.clone_from(&around.listeners);
            let unusual = self.services.values().filter(|s| has_unusual_port(s));
            self.dirty.services.extend(unusual.map(|s| s.key.clone()));
            let own: Vec<IpAddr> = self.own_addresses().collect();
            places.extend(own.into_iter().map(Place::Address));
            places.extend(around.interfaces.iter().copied().map(Place::Address));
        }
        self.owners_changed(&places);
    }

    /// The addresses in `spec.externalIPs` that were not looked up yet.
    pub fn unchecked(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let named = self.ownership.externals();
        named.filter(|addr| !self.is_checked(*addr))
    }

    /// Whether an address was looked up in the neighbour table.
    pub fn is_checked(&self, addr: IpAddr) -> bool {
        self.outside.checked.contains_key(&addr)
    }

    /// Whether the neighbour table shows that another member has the address.
    pub fn is_seen_on_a_member(&self, addr: IpAddr) -> bool {
        self.outside.of_members.contains(&addr)
    }

    /// Interfaces of this node.
    pub fn links(&self) -> impl Iterator<Item = (&InterfaceName, &Link)> {
        self.outside.links.iter()
    }

    /// Sockets that listen on this node. `None`: unknown.
    pub fn listeners(&self) -> Option<&Listeners> {
        self.outside.listeners.as_ref()
    }

    /// Whether an interface of this node has an address that no stronger owner claims.
    pub fn is_interface_address(&self, addr: IpAddr) -> bool {
        self.ownership.owners(addr).any(|o| o == Owner::Interface)
    }

    fn judge(&mut self, around: &Surroundings, taken: &BTreeSet<IpAddr>) -> Vec<Place> {
        let members = members(&around.neighbours, |addr| {
            self.is_own_address(addr) || self.ownership.is_of_a_node(addr)
        });
        let named = self.ownership.externals();
        let named: Vec<IpAddr> = named
            .filter(|addr| !around.unasked.contains(addr))
            .collect();
        let mut places = Vec::new();
        for addr in named {
            let (entry, is_taken) = (around.neighbours.get(&addr), taken.contains(&addr));
            let old = self.outside.checked.entry(addr).or_insert_with(|| {
                places.push(Place::Address(addr));
                entry.filter(|_| is_taken).cloned()
            });
            let is_new = entry != old.as_ref();
            let in_pool = self.is_in_a_pool(addr);
            let counts = !is_taken || is_new && addr.is_ipv4() && !in_pool;
            let known = self.ownership.host(addr);
            let mut seen = known.into_iter().chain(entry.filter(|_| counts)).peekable();
            let is_seen = seen.peek().is_some();
            let stranger = seen.find(|link| !members.contains(link)).cloned();
            let changed = match in_pool {
                true => self.outside.of_members.remove(&addr),
                false => is_seen && stranger.is_none() && self.outside.of_members.insert(addr),
            };
            if changed && !in_pool {
                tracing::info!(
                    address = %addr,
                    "another member answers for this externalIP, so this node leaves it to that member. If it only answers because \
                     its kube-proxy runs without strictARP, restart this agent when that kube-proxy is gone"
                );
            }
            places.extend(changed.then_some(Place::Address(addr)));
            places.extend(self.ownership.set_host(addr, stranger));
        }
        places
    }

    /// Forgets the findings about addresses that a Service named and that no Service names any more.
    pub(super) fn forget_hosts(&mut self, old: Option<&Service>) {
        for addr in old.into_iter().flat_map(|s| s.external_ips.clone()) {
            if self.ownership.external(addr).next().is_none() {
                self.outside.checked.remove(&addr);
                self.outside.of_members.remove(&addr);
                self.ownership.set_host(addr, None);
            }
        }
    }
}
