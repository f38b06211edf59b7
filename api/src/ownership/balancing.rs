//! Which addresses a load balancer must leave to their owners, and which of these a pool contains nevertheless.
//!
//! Some owners use the address now, and nobody else can use it at the same time: a Service that has such an address loses it. All
//! other owners only keep Services from getting the address in future. A range may never use the address, and any tenant can
//! write an endpoint or an external address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Owner, Ownership, Place};
use crate::crd::AddressRange;
use crate::{Family, ObjectKey};

impl Ownership {
    /// The subnet with this address, among those whose ends a node has reported.
    pub fn found_subnet(&self, addr: IpAddr) -> Option<IpNet> {
        self.found.values().find_map(|owner| match owner {
            Owner::Network(net) | Owner::Broadcast(net) if net.contains(&addr) => Some(*net),
            _ => None,
        })
    }

    /// The owners that keep this address from being given to the Service. Load-balancer addresses of other Services are left to the
    /// allocator, which knows who may share them.
    pub fn bars(&self, addr: IpAddr, service: &ObjectKey) -> impl Iterator<Item = Owner> {
        self.owners(addr).filter(move |owner| match owner {
            Owner::LoadBalancer(_) => false,
            Owner::External(key) => key != service,
            _ => true,
        })
    }

    /// The owner that takes this address from any Service that has it.
    pub fn evicts(&self, addr: IpAddr) -> Option<Owner> {
        self.owners(addr).find(Owner::is_exclusive)
    }

    /// The gateways on this machine's subnets, both ends of each subnet and the other ends of point-to-point links, with their owners.
    pub fn around(&self) -> impl Iterator<Item = (IpAddr, Owner)> + '_ {
        let near = |addr: &IpAddr| self.subnets.iter().any(|net| net.contains(addr));
        let gateways = self.gateways.iter().copied().filter(near);
        let all = gateways.chain(self.ends());
        let all: BTreeSet<IpAddr> = all.chain(self.peers.iter().copied()).collect();
        let owned = all.into_iter().filter_map(|a| Some((a, self.evicts(a)?)));
        let is_around = |owner: &Owner| {
            matches!(
                owner,
                Owner::Gateway | Owner::Peer | Owner::Network(_) | Owner::Broadcast(_)
            )
        };
        owned.filter(move |(_, owner)| is_around(owner))
    }

    fn ends(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let subnets = self.subnets.iter();
        let ends = subnets.flat_map(|net| [net.network(), net.broadcast()]);
        ends.chain(self.broadcasts.keys().copied())
    }

    /// What lies in a range of load-balancer addresses and is given to no Service, with its owner: other ranges that overlap it, and
    /// single addresses. Pods in a range of pods are not listed one by one.
    pub fn within(&self, range: &AddressRange) -> impl Iterator<Item = (Place, Owner)> {
        let span = range.first..=range.last;
        let overlaps = |net: &IpNet| {
            let same_family = Family::of(net.addr()) == Family::of(range.first);
            same_family && net.network() <= range.last && net.broadcast() >= range.first
        };
        let services = self.service_ranges.nets().into_iter();
        let pods = self.node_ranges.nets().into_iter();
        let pods = pods.chain(self.cluster_ranges.nets()).filter(overlaps);
        let pods = pods.map(|net| (Place::Range(net), Owner::PodRange(net)));
        let ranges = services.filter(overlaps);
        let ranges = ranges.map(|net| (Place::Range(net), Owner::ServiceRange(net)));
        let ranges: Vec<(Place, Owner)> = ranges.chain(pods).collect();

        let single: BTreeSet<IpAddr> = self
            .nodes
            .range(span.clone())
            .map(|(addr, _)| *addr)
            .chain(self.members.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.services.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.pods.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.endpoints.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.hosts.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.found.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.api_servers.keys().map(|(addr, _)| *addr))
            .chain(self.gateways.iter().chain(&self.interfaces).copied())
            .chain(self.peers.iter().copied())
            .chain(self.ends())
            .filter(|addr| span.contains(addr))
            .collect();
        let single = single
            .into_iter()
            .filter_map(|addr| Some((Place::Address(addr), self.holder(addr)?)));
        ranges.into_iter().chain(single)
    }

    /// The owner that has this single address and keeps it from all Services that do not have it yet.
    fn holder(&self, addr: IpAddr) -> Option<Owner> {
        let is_listed = self.pod_range(addr).is_some();
        let holds = |owner: &Owner| match owner {
            Owner::LoadBalancer(_) => true,
            Owner::Pod(_) | Owner::Endpoint(_) => !is_listed,
            other => other.is_exclusive(),
        };
        self.owners(addr).find(holds)
    }
}

impl Owner {
    /// Whether the owner uses the address now, so that nobody else can use it at the same time.
    fn is_exclusive(&self) -> bool {
        match self {
            Self::Node(_)
            | Self::ApiServer
            | Self::ClusterIp(_)
            | Self::Gateway
            | Self::Peer
            | Self::Interface
            | Self::Network(_)
            | Self::Broadcast(_)
            | Self::Host(_) => true,
            Self::ServiceRange(_)
            | Self::LoadBalancer(_)
            | Self::Pod(_)
            | Self::Endpoint(_)
            | Self::PodRange(_)
            | Self::Reserved(_)
            | Self::Previous
            | Self::External(_) => false,
        }
    }
}
