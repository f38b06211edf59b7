//! Decides from the node's network environment which externalIPs the node may serve.
//!
//! For IPs on this node's subnets, the neighbour table decides when a Service first lists the IP.
//!
//! - If a host that is not a member has the address, the address is refused. If a member has it, that member serves it alone. Both
//!   last until no Service names the address any more, because a host that restarts must find its address free.
//! - Members answer ARP and NDP for pool IPs that are not their own. So such an entry is ignored, no matter when the link-layer
//!   address turns out to be a member's.
//! - If no host has it, this node takes it. From then on the kernel does not resolve the address any more. But a host that announces
//!   the address later renews the entry, and gets the address. That does not hold in pools, which this node may announce itself, nor
//!   for IPv6, where any pod can make an entry.
//! - Once a member has announced the IP, the neighbour table is ignored for that IP: the entry names one member after another. The
//!   speaker probes the LAN instead.
//!
//! The neighbour table can only move an IP from this node to a host, never back, so the decision does not flap.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::ownership::{Ownership, Place};
use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Service;

use super::pools::Pools;
use crate::config::NODE_PORTS;
use crate::surroundings::{Bridge, Link, Listeners, Surroundings};

/// Whether a Service has a NodePort outside the default range, where a host process may be listening.
pub(super) fn has_unusual_port(service: &Service) -> bool {
    let mut ports = service.ports.iter().filter_map(|port| port.node_port);
    service.has_node_ports() && ports.any(|port| !NODE_PORTS.contains(&port))
}

/// The last reading of the node's sockets and interfaces, and what the neighbour table showed about each externalIP.
#[derive(Debug, Clone, Default)]
pub(super) struct Outside {
    /// The host's listening sockets. `None` before the first reading.
    listeners: Option<Listeners>,
    links: BTreeMap<InterfaceName, Link>,
    bridges: BTreeMap<InterfaceName, Bridge>,
    /// The externalIPs that were looked up in the neighbour table. If this node already served an IP at the first lookup, the value is the
    /// MAC found then, which may be stale and so does not prove that a host has the IP.
    checked: BTreeMap<IpAddr, Option<LinkAddress>>,
    /// The externalIPs that resolve to another ferrolb node's MAC in the neighbour table, although no Node object lists them.
    member_ips: BTreeSet<IpAddr>,
    /// The externalIPs that any ferrolb node announces by ARP or NDP, as last reported by the speaker.
    announced: BTreeSet<IpAddr>,
    /// The externalIPs that a cluster member has announced at any time since a Service first listed them.
    once_announced: BTreeSet<IpAddr>,
    /// Whether the node's network environment must be read again, for example for a new externalIP.
    stale: bool,
}

impl Outside {
    pub(super) fn new(announced: BTreeSet<IpAddr>) -> Self {
        Self {
            announced,
            ..Self::default()
        }
    }

    /// Sets the externalIPs that any ferrolb node announces. Takes effect at the next reading of the neighbour table.
    pub(super) fn set_announced(&mut self, announced: BTreeSet<IpAddr>) {
        self.announced = announced;
    }

    pub(super) fn was_announced(&self, addr: IpAddr) -> bool {
        self.once_announced.contains(&addr)
    }

    /// Requests a reading of the neighbours and sockets if a new or changed Service has externalIPs or a NodePort
    /// outside the default range.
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

    /// Requests a new reading of the node's network environment at the next opportunity.
    pub(super) fn invalidate(&mut self) {
        self.stale = true;
    }

    pub(super) fn is_stale(&self) -> bool {
        self.stale
    }

    /// Stores the node's current interfaces and sockets. Returns whether the interfaces changed, and whether the sockets changed.
    pub(super) fn update(&mut self, around: &Surroundings) -> (bool, bool) {
        let changed = (
            self.links != around.links || self.bridges != around.bridges,
            self.listeners != around.listeners,
        );
        self.links.clone_from(&around.links);
        self.bridges.clone_from(&around.bridges);
        self.listeners.clone_from(&around.listeners);
        self.stale = false;
        changed
    }

    pub(super) fn links(&self) -> &BTreeMap<InterfaceName, Link> {
        &self.links
    }

    pub(super) fn bridges(&self) -> &BTreeMap<InterfaceName, Bridge> {
        &self.bridges
    }

    pub(super) fn listeners(&self) -> Option<&Listeners> {
        self.listeners.as_ref()
    }

    pub(super) fn is_checked(&self, addr: IpAddr) -> bool {
        self.checked.contains_key(&addr)
    }

    pub(super) fn is_seen_on_a_member(&self, addr: IpAddr) -> bool {
        self.member_ips.contains(&addr)
    }

    /// Checks in the ARP/NDP neighbour table whether a LAN host or another cluster node already uses each externalIP. Returns each IP with
    /// a new or changed result as a `Place::Address`.
    pub(super) fn resolve_owners(
        &mut self,
        around: &Surroundings,
        taken: &BTreeSet<IpAddr>,
        is_member: impl Fn(&LinkAddress) -> bool,
        pools: &Pools,
        ownership: &mut Ownership,
    ) -> Vec<Place> {
        let named = ownership.externals();
        let named: Vec<IpAddr> = named
            .filter(|addr| !around.unasked.contains(addr))
            .collect();
        let mut places = Vec::new();
        for addr in named {
            let (entry, is_taken) = (around.neighbours.get(&addr), taken.contains(&addr));
            let old = self.checked.entry(addr).or_insert_with(|| {
                places.push(Place::Address(addr));
                entry.filter(|_| is_taken).cloned()
            });
            if self.announced.contains(&addr) && self.once_announced.insert(addr) {
                self.member_ips.remove(&addr);
                ownership.set_host(addr, None);
                places.push(Place::Address(addr));
            }
            if self.once_announced.contains(&addr) {
                continue;
            }
            let is_new = entry != old.as_ref();
            let in_pool = pools.contains(addr);
            let counts = !is_taken || is_new && addr.is_ipv4() && !in_pool;
            let known = ownership.host(addr);
            let mut seen = known.into_iter().chain(entry.filter(|_| counts)).peekable();
            let is_seen = seen.peek().is_some();
            let stranger = seen.find(|link| !is_member(link)).cloned();
            let changed = if in_pool {
                self.member_ips.remove(&addr)
            } else {
                is_seen && stranger.is_none() && self.member_ips.insert(addr)
            };
            if changed && !in_pool {
                tracing::info!(
                    address = %addr,
                    "another member answers ARP or NDP for this externalIP, so this node does not serve the IP unless that member turns \
                     out to announce it as a VIP"
                );
            }
            if changed {
                places.push(Place::Address(addr));
            }
            places.extend(ownership.set_host(addr, stranger));
        }
        places
    }

    /// Forgets the neighbour table results for the externalIPs of `old` that no Service lists any more.
    pub(super) fn forget_hosts(&mut self, old: Option<&Service>, ownership: &mut Ownership) {
        for addr in old.into_iter().flat_map(|s| s.external_ips.clone()) {
            if ownership.external(addr).next().is_none() {
                self.checked.remove(&addr);
                self.member_ips.remove(&addr);
                self.once_announced.remove(&addr);
                ownership.set_host(addr, None);
            }
        }
    }
}
