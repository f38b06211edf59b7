//! The addresses in `spec.externalIPs` for which an announcing node is elected. Pure.
//!
//! kube-proxy in ipvs mode without `strictARP` lets every node answer ARP for them, and users rely on that. Here one node answers. Whether
//! an address may be served at all is the proxy's decision, and a node announces only what its proxy has programmed. But the proxy also
//! programs the IPs assigned to Services, so those are excluded here: listing one as an externalIP must change nothing about it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{IpAddressPool, L2Advertisement};
use ferrolb_api::ownership::{Owner, Ownership, Place};
use ferrolb_api::view::Service;
use ipnet::IpNet;

/// The externalIPs of all Services.
#[derive(Clone, Debug, Default)]
pub(super) struct ExternalIps {
    /// Whether ferrolb's proxy serves externalIPs on this node. If not, no externalIP is tracked.
    are_served: bool,
    /// With the current KubeProxyConfiguration, kube-proxy would not answer ARP for externalIPs.
    is_arp_strict: bool,
    services: BTreeMap<ObjectKey, Arc<Service>>,
    ownership: Ownership,
    /// The externalIPs for which an announcing node is elected.
    current: BTreeSet<IpAddr>,
    /// The subnets of the interfaces that lead to a LAN.
    subnets: BTreeSet<IpNet>,
    /// The implicit L2Advertisement, for all nodes and interfaces, that applies to externalIPs in this node's LAN subnets.
    everywhere: L2Advertisement,
}

/// An IP that has started (true) or stopped (false) needing an announcing node.
pub(super) type Transition = (IpAddr, bool);

impl ExternalIps {
    /// An empty set for a node whose own proxy serves externalIPs.
    pub(super) fn served() -> Self {
        Self {
            are_served: true,
            ..Self::default()
        }
    }

    /// Applies a new, changed or deleted Service. Returns the externalIPs that started or stopped needing an announcer.
    pub(super) fn set_service(
        &mut self,
        key: &ObjectKey,
        new: Option<&Arc<Service>>,
    ) -> Vec<Transition> {
        if !self.are_served {
            return Vec::new();
        }
        let old = match new {
            Some(new) => self.services.insert(key.clone(), Arc::clone(new)),
            None => self.services.remove(key),
        };
        let (old, new) = (old.as_deref(), new.map(AsRef::as_ref));
        let given = self.ownership.set_service(old, new).into_iter();
        let given = given.filter_map(|place| match place {
            Place::Address(address) => Some(address),
            Place::Range(_) => None,
        });
        let named = old.into_iter().chain(new);
        self.review(given.chain(named.flat_map(|service| service.announceable_external_ips())))
    }

    /// Records whether kube-proxy would answer ARP for externalIPs. Returns the IPs that started or stopped needing an announcing node.
    pub(super) fn set_announced(&mut self, are_announced: bool) -> Vec<Transition> {
        self.is_arp_strict = !are_announced;
        let all: Vec<IpAddr> = self.ownership.externals().collect();
        self.review(all.into_iter())
    }

    fn review(&mut self, addresses: impl Iterator<Item = IpAddr>) -> Vec<Transition> {
        let transition = |address| {
            let is_named = |owner| matches!(owner, Owner::External(_));
            let takes_part = !self.is_arp_strict
                && self.users(address).next().is_some()
                && self.ownership.owners(address).all(is_named);
            let has_changed = if takes_part {
                self.current.insert(address)
            } else {
                self.current.remove(&address)
            };
            has_changed.then_some((address, takes_part))
        };
        addresses.filter_map(transition).collect()
    }

    /// Sets the subnets of the interfaces that lead to a LAN. Returns true if they changed and any externalIP needs an announcer.
    pub(super) fn set_subnets(&mut self, subnets: BTreeSet<IpNet>) -> bool {
        let has_changed = self.subnets != subnets;
        self.subnets = subnets;
        has_changed && !self.current.is_empty()
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.current.contains(&address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.current.iter().copied()
    }

    /// The Service's externalIPs for which an announcing node is elected.
    pub(super) fn of(&self, key: &ObjectKey) -> impl Iterator<Item = IpAddr> {
        let service = self.services.get(key).into_iter();
        let named = service.flat_map(|service| service.announceable_external_ips());
        named.filter(|address| self.contains(*address))
    }

    /// The Services that list `address` in `spec.externalIPs`. Empty if the IP is not one that ferrolb announces as an externalIP.
    pub(super) fn services(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        let users = self.contains(address).then(|| self.users(address));
        users.into_iter().flatten()
    }

    fn users(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        let keys = self.ownership.external(address);
        let all = keys.filter_map(|key| self.services.get(key).map(AsRef::as_ref));
        all.filter(move |service| service.announceable_external_ips().any(|a| a == address))
    }

    /// The implicit advertisement for an externalIP outside the pools. `None` if the IP is on none of this node's subnets: it is then
    /// routed to the nodes, or belongs to a remote host.
    pub(super) fn advertisement(&self, address: IpAddr) -> Option<&L2Advertisement> {
        let is_near = || self.subnets.iter().any(|net| net.contains(&address));
        (self.contains(address) && is_near()).then_some(&self.everywhere)
    }
}

/// Whether the pool allows every Service to use this IP. Announcing any other pool IP as an externalIP would bypass the pool's
/// restrictions.
pub(super) fn is_unrestricted(pool: &IpAddressPool, address: IpAddr) -> bool {
    let is_for_all = pool.allocation.as_ref().is_none_or(|only| {
        only.namespaces.is_empty()
            && only.namespace_selectors.is_empty()
            && only.service_selectors.is_empty()
    });
    let is_reserved = pool
        .reserved
        .iter()
        .any(|(reserved, _)| *reserved == address);
    is_for_all
        && !is_reserved
        && !pool.closed
        && pool.quota.is_empty()
        && pool.reuse_delay.is_zero()
}

#[cfg(test)]
mod tests;
