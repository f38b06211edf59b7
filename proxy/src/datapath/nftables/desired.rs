//! The desired kernel state for all Services. Pure.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Protocol;

use super::lower::{LoweredService, VirtualServer};
use super::rules::name;
use crate::datapath::ServiceReport;
use crate::datapath::elements::{Item, globals, item};
use crate::linux::nft::rule::{Family, Key};
use crate::plan::FrontKey;
use crate::plan::ranges::FamilyRanges;

/// A part of the kernel's state that is compared and changed as a whole. The variants are in dependency order, prerequisites first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    /// The CIDRs and interfaces that belong to no Service.
    Ranges,
    /// The hairpin element of a local pod that may reach itself through a Service.
    Hairpin(IpAddr),
    /// A virtual server: all nftables elements whose key begins with this IP, protocol and port.
    Server(FrontKey),
    /// A Service IP: its nftables elements and its local route.
    Address(IpAddr),
}

#[derive(Debug, Default)]
pub(super) struct Desired {
    services: BTreeMap<ObjectKey, (Box<[Object]>, ServiceReport)>,
    servers: BTreeMap<FrontKey, VirtualServer>,
    /// The local pod IPs that need a hairpin element, each with the number of Services that need it.
    hairpins: BTreeMap<IpAddr, usize>,
    ranges: BTreeSet<Item>,
    /// The schedulers that this datapath does not support, each with the Services that request it.
    missing_schedulers: BTreeMap<&'static str, BTreeSet<ObjectKey>>,
}

impl Desired {
    pub(super) fn set_ranges(&mut self, ranges: &[FamilyRanges; 2]) {
        let routed = ranges
            .iter()
            .filter(|of| of.bridged.is_empty())
            .flat_map(|of| &of.pods);
        let routed =
            routed.map(|net| item(name::routed(Family::of(net.addr())), [Key::net(net)], None));
        self.ranges = ranges.iter().flat_map(globals).chain(routed).collect();
    }

    /// Replaces or removes a Service. Returns the virtual servers that were replaced or removed.
    pub(super) fn set(
        &mut self,
        key: &ObjectKey,
        service: Option<LoweredService>,
    ) -> Vec<(FrontKey, VirtualServer)> {
        let mut before = Vec::new();
        for object in self.services.remove(key).unwrap_or_default().0 {
            match object {
                // Another Service may have taken over the virtual server already.
                Object::Server(front) if self.server(&front).is_some_and(|s| s.service == *key) => {
                    before.extend(self.servers.remove_entry(&front));
                }
                Object::Hairpin(pod) => match self.hairpins.entry(pod) {
                    Entry::Occupied(users) if *users.get() == 1 => _ = users.remove(),
                    users => _ = users.and_modify(|users| *users -= 1),
                },
                _ => {}
            }
        }
        self.missing_schedulers
            .retain(|_, users| !(users.remove(key) && users.is_empty()));
        let Some(service) = service else {
            return before;
        };
        if let Some(name) = service.missing_scheduler {
            let users = self.missing_schedulers.entry(name).or_default();
            users.insert(key.clone());
        }
        let mut objects = BTreeSet::new();
        for pod in service.hairpins {
            *self.hairpins.entry(pod).or_default() += 1;
            objects.insert(Object::Hairpin(pod));
        }
        for (front, server) in service.servers {
            objects.insert(Object::Server(front));
            if server.served.bind {
                objects.insert(Object::Address(front.0));
            }
            before.extend(self.servers.insert(front, server).map(|old| (front, old)));
        }
        self.services
            .insert(key.clone(), (objects.into_iter().collect(), service.report));
        before
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &ObjectKey> {
        self.services.keys()
    }

    /// The kernel objects that a Service needs.
    pub(super) fn objects_of(&self, key: &ObjectKey) -> &[Object] {
        self.services.get(key).map_or(&[], |(objects, _)| objects)
    }

    /// All desired kernel objects, possibly with duplicates.
    pub(super) fn objects(&self) -> impl Iterator<Item = Object> {
        let of_services = self.services.values().flat_map(|(objects, _)| objects);
        of_services.copied().chain([Object::Ranges])
    }

    pub(super) fn report(&self, key: &ObjectKey) -> Option<&ServiceReport> {
        self.services.get(key).map(|(_, report)| report)
    }

    pub(super) fn server(&self, front: &FrontKey) -> Option<&VirtualServer> {
        self.servers.get(front)
    }

    pub(super) fn fronts(&self) -> impl ExactSizeIterator<Item = FrontKey> {
        self.servers.keys().copied()
    }

    /// The virtual server after `front`, wrapping around.
    pub(super) fn front_after(&self, front: Option<FrontKey>) -> Option<FrontKey> {
        let later = self
            .servers
            .range((front.map_or(Unbounded, Excluded), Unbounded));
        later.chain(&self.servers).next().map(|(front, _)| *front)
    }

    pub(super) fn servers_on(
        &self,
        addr: IpAddr,
    ) -> impl Iterator<Item = (&FrontKey, &VirtualServer)> {
        let from = self.servers.range((addr, 0, Protocol::Tcp)..);
        from.take_while(move |(front, _)| front.0 == addr)
    }

    pub(super) fn has_address(&self, addr: IpAddr) -> bool {
        self.servers_on(addr).any(|(_, server)| server.served.bind)
    }

    /// Whether clients may reach a Service IP from outside of the cluster.
    pub(super) fn is_external(&self, addr: IpAddr) -> bool {
        self.servers_on(addr)
            .any(|(_, server)| server.served.bind && !server.is_cluster_ip)
    }

    pub(super) fn has_hairpin(&self, pod: IpAddr) -> bool {
        self.hairpins.contains_key(&pod)
    }

    pub(super) fn missing_schedulers(&self) -> BTreeSet<&'static str> {
        self.missing_schedulers.keys().copied().collect()
    }

    pub(super) fn ranges(&self) -> &BTreeSet<Item> {
        &self.ranges
    }
}
