//! What the interfaces and routes of this machine say about the addresses of the LAN.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ownership::{Connected, Owner};

use super::node::Node;
use crate::layer2::link::choose::is_candidate;
use crate::snapshot::Reserved;

/// Name prefixes of interfaces on which proxies and DNS caches put the addresses of Services: kube-proxy and ferrolb `kube-ipvs0`,
/// kube-router `kube-dummy-if`.
const OF_SERVICES: [&str; 2] = ["kube-", "nodelocaldns"];

/// A node's report has little room. It names addresses outside the pools, which a new pool may have, only up to this size.
const FEW: usize = 32;

/// An address of an interface of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Carried {
    /// The name of the interface.
    pub(super) interface: String,
    /// The length of the prefix.
    pub(super) prefix: u8,
    /// The interface leads to the LAN.
    pub(super) on_lan: bool,
}

impl Node {
    /// Reads from the interfaces and routes what belongs to this machine, its subnets and its gateways.
    pub(super) fn surroundings(&mut self) {
        let (mut carried, mut connected) = (BTreeMap::new(), Connected::default());
        for link in self.links.iter().filter(|link| is_own(&link.name)) {
            for address in self.links.addresses(link.index) {
                if address.net.addr().is_loopback() {
                    continue;
                }
                connected.add(address.net, address.peer, address.broadcast);
                let place = Carried {
                    interface: link.name.clone(),
                    prefix: address.net.prefix_len(),
                    on_lan: is_candidate(link, &self.config.exclude),
                };
                carried.insert(address.net.addr(), place);
            }
        }
        self.carried = carried;
        self.state.set_connected(connected, &mut self.dirty);
        self.state
            .set_gateways(self.links.gateways(), &mut self.dirty);
        self.reserve();
    }

    /// Renews the list of addresses that no Service may have. An address that a Service had before this node is not on it: it may
    /// be on the interface by mistake, or another load balancer put it there.
    pub(super) fn reserve(&mut self) {
        let is_own = |a: &&IpAddr| self.own.contains(*a) || !self.state.has(**a);
        let own = self.carried.keys().filter(is_own);
        let own = own.map(|a| (*a, Owner::Node(self.me.to_string())));
        let all = self.state.around().chain(own);
        let mut reserved: Reserved = all.filter(|(a, _)| !is_link_local(*a)).collect();
        if reserved.len() > FEW {
            let outside = reserved
                .iter()
                .filter(|(a, _)| self.state.pool(**a).is_none());
            let is_used = |owner: &Owner| !matches!(owner, Owner::Network(_) | Owner::Broadcast(_));
            // The ends of subnets go first, and gateways last.
            let outside: BTreeSet<_> = outside
                .map(|(a, owner)| (is_used(owner), *owner == Owner::Gateway, *a))
                .collect();
            for (.., address) in outside.into_iter().take(reserved.len() - FEW) {
                reserved.remove(&address);
            }
        }
        if *self.reserved != reserved {
            self.reserved = Arc::new(reserved);
            self.changed = true;
        }
    }
}

/// Whether the addresses of the interface with this name are the node's, and not those of Services.
pub(super) fn is_own(interface: &str) -> bool {
    let mut of_services = OF_SERVICES.iter();
    !of_services.any(|prefix| interface.starts_with(prefix))
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}
