//! The single source of truth for who owns an IP. The proxy checks it before programming an external IP, the allocator before assigning an
//! IP, and the speaker before announcing a VIP.
//!
//! The module does no I/O. Each update returns the IPs and CIDRs whose owners may have changed, so the work is proportional to the change.
//! The caller decides which owners prevent it from using an IP.
//!
//! Exclusive owners are actively using the IP, so a Service that has the same IP loses it. Other owners only block future allocations,
//! because an IP in a CIDR may never be used, and any tenant can write an endpoint or an external IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::counts::uncount;
use crate::crd::{AddressRange, IpAddressPool};
use crate::status_manager::FOREIGN_CLASS;
use crate::view::service::Balancer;
use crate::view::{EndpointSlice, Node, Pod, Service};
use crate::{Family, ObjectKey};

mod connected;
mod holders;
mod local;
pub mod neighbour;
mod objects;
mod owner;
pub mod ranges;
#[cfg(test)]
mod tests;

pub use connected::Connected;
use holders::Holders;
use local::LocalNetwork;
use neighbour::LinkAddress;
pub use objects::is_api;
use objects::{Use, api_servers, node_addresses, pod_endpoints, uses};
pub use owner::{Owner, Place};
use ranges::Ranges;

/// The metric that marks a VIP which a stopping agent leaves on an interface for a few seconds (`IFA_RT_PRIORITY`; `metric` in
/// ip-address(8)). Such an IP belongs to a Service, not to the host.
pub const LINGER_METRIC: u32 = 7947;

/// An index of all known IP owners: nodes, Services, pods, API servers and LAN hosts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ownership {
    services: Holders<(Use, ObjectKey)>,
    service_ranges: Ranges,
    /// The CIDRs of each ServiceCIDR object, by object name.
    service_cidrs: BTreeMap<String, BTreeSet<IpNet>>,
    nodes: Holders<String>,
    members: BTreeMap<IpAddr, String>,
    /// Pods by IP. Only a manifest directory supplies these; in a cluster, pod IPs come from EndpointSlices.
    pods: Holders<ObjectKey>,
    /// The EndpointSlices that list each pod IP.
    endpoints: Holders<ObjectKey>,
    node_ranges: Ranges,
    cluster_ranges: Ranges,
    api_servers: BTreeMap<(IpAddr, u16), usize>,
    local: LocalNetwork,
    hosts: BTreeMap<IpAddr, LinkAddress>,
    /// The IP conflicts that nodes have detected, each with the IP's other user, such as a LAN host.
    reported: BTreeMap<IpAddr, Owner>,
    /// Addresses listed in any Service's `spec.externalIPs`.
    externals: BTreeSet<IpAddr>,
}

impl Ownership {
    /// Creates an index that holds only the API server addresses and the Service CIDRs.
    pub fn new(api_servers: &[SocketAddr], service_ranges: &[IpNet]) -> Self {
        let mut new = Self::default();
        for server in api_servers {
            count(
                &mut new.api_servers,
                (server.ip().to_canonical(), server.port()),
            );
        }
        for net in service_ranges {
            new.service_ranges.add(*net);
        }
        new
    }

    /// Everything that uses or reserves `addr` (Nodes, Services, pods, LAN hosts), in order of precedence.
    pub fn owners(&self, addr: IpAddr) -> impl Iterator<Item = Owner> + '_ {
        let nodes = self.nodes.of(addr);
        let member = self.members.get(&addr);
        let member = member.filter(|name| nodes.clone().all(|node| node != *name));
        let api = self.api_ports(addr).next().map(|_| Owner::ApiServer);
        let range = self.service_ranges.containing(addr);
        let pods = self.pods.of(addr).cloned();
        let endpoints = self.endpoints.of(addr).cloned();
        let pod_range = self.pod_range(addr);
        let host = self.hosts.get(&addr).cloned().map(Owner::Host);
        let reported = self.reported.get(&addr).cloned();
        let users = |what| self.users(addr, what).cloned();
        nodes
            .chain(member)
            .cloned()
            .map(Owner::Node)
            .chain(api)
            .chain(users(Use::ClusterIp).map(Owner::ClusterIp))
            .chain(range.map(Owner::ServiceRange))
            .chain(users(Use::LoadBalancer).map(Owner::LoadBalancer))
            .chain(pods.map(Owner::Pod))
            .chain(endpoints.map(Owner::Endpoint))
            .chain(pod_range.map(Owner::PodRange))
            .chain(self.local.owners(addr))
            .chain(host)
            .chain(reported)
            .chain(users(Use::External).map(Owner::External))
    }

    /// The pod CIDR that contains `addr`.
    pub fn pod_range(&self, addr: IpAddr) -> Option<IpNet> {
        let of_node = self.node_ranges.containing(addr);
        of_node.or_else(|| self.cluster_ranges.containing(addr))
    }

    /// Whether `addr` belongs to a node other than the one named `own`, according to Node objects or agents' listen addresses.
    pub fn is_of_another_node(&self, addr: IpAddr, own: &str) -> bool {
        let names = self.nodes.of(addr);
        names.chain(self.members.get(&addr)).any(|name| name != own)
    }

    /// Whether `addr` is a node IP, according to Node objects or agents' listen addresses.
    pub fn is_of_a_node(&self, addr: IpAddr) -> bool {
        self.nodes.contains(addr) || self.members.contains_key(&addr)
    }

    /// Whether `addr` is a node or API server IP that `pool` offers as a VIP, by listing it as a single-IP range. Services use the IP's
    /// free ports, and no node announces it. A node IP known only from an IP conflict report does not count, because not all nodes know it.
    #[doc(hidden)]
    pub fn is_lent(&self, addr: IpAddr, pool: &IpAddressPool) -> bool {
        let is_alone = |range: &AddressRange| range.first == addr && range.last == addr;
        let is_known = self.is_of_a_node(addr) || self.api_ports(addr).next().is_some();
        is_known && pool.ranges.iter().any(is_alone)
    }

    /// The ports on which API servers listen at an address.
    pub fn api_ports(&self, addr: IpAddr) -> impl Iterator<Item = u16> + '_ {
        let ports = self.api_servers.range((addr, 0)..=(addr, u16::MAX));
        ports.map(|((_, port), _)| *port)
    }

    /// The Services that list an address in `spec.externalIPs`.
    pub fn external(&self, addr: IpAddr) -> impl Iterator<Item = &ObjectKey> {
        self.users(addr, Use::External)
    }

    /// All addresses listed in `spec.externalIPs`.
    pub fn externals(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.externals.iter().copied()
    }

    /// Whether any Service lists an address in `spec.externalIPs`.
    pub fn names_external(&self) -> bool {
        !self.externals.is_empty()
    }

    /// The MAC address of the LAN host that uses `addr`, as last set with [`Ownership::set_host`].
    pub fn host(&self, addr: IpAddr) -> Option<&LinkAddress> {
        self.hosts.get(&addr)
    }

    /// The external IPs and load-balancer IPs within the IP or CIDR `place`, each paired with every Service that uses it.
    pub fn outside(&self, place: Place) -> impl Iterator<Item = (IpAddr, &ObjectKey)> {
        let (first, last) = match place {
            Place::Address(addr) => (addr, addr),
            Place::Range(net) => (net.network(), net.broadcast()),
        };
        let users = self.services.within(first..=last);
        let outside = users.filter(|(_, (what, _))| *what != Use::ClusterIp);
        outside.map(|(addr, (_, key))| (addr, key))
    }

    /// Records that a Service was added, changed or deleted. Returns a `Place::Address` for each ClusterIP and load-balancer IP that it
    /// gained or lost. External IPs are not returned, because listing one never takes an IP away from its current user.
    pub fn set_service(&mut self, old: Option<&Service>, new: Option<&Service>) -> Vec<Place> {
        let Some(service) = old.or(new) else {
            return Vec::new();
        };
        self.set_uses(&service.key, &uses(old), &uses(new))
    }

    /// Records only a Service's external IPs and the VIPs that another load balancer assigned, for an allocator that tracks all other IPs
    /// itself. Returns the affected IPs, except external IPs.
    pub fn set_foreign(
        &mut self,
        service: &ObjectKey,
        old: Option<&Service>,
        new: Option<&Service>,
        class: Option<&str>,
    ) -> Vec<Place> {
        let foreign = |service: Option<&Service>| {
            // `FOREIGN_CLASS` marks a Service that ferrolb has yet to take over from another controller. Its VIP is expected to be in a
            // ferrolb pool, so the VIP is not a conflict.
            let classed =
                service.filter(|s| s.load_balancer_class.as_deref() != Some(FOREIGN_CLASS));
            let is_others = classed.is_some_and(|s| s.balancer(class) == Balancer::Other);
            let mut all = uses(service);
            all.retain(|(_, what)| match what {
                Use::ClusterIp => false,
                Use::LoadBalancer => is_others,
                Use::External => true,
            });
            all
        };
        self.set_uses(service, &foreign(old), &foreign(new))
    }

    fn set_uses(
        &mut self,
        service: &ObjectKey,
        before: &BTreeSet<(IpAddr, Use)>,
        after: &BTreeSet<(IpAddr, Use)>,
    ) -> Vec<Place> {
        for (addr, what) in before.difference(after) {
            self.services.remove(*addr, &(*what, service.clone()));
            self.note_external(*addr);
        }
        for (addr, what) in after.difference(before) {
            self.services.insert(*addr, (*what, service.clone()));
            self.note_external(*addr);
        }
        let changed = before.symmetric_difference(after);
        let owned = changed.filter(|(_, what)| *what != Use::External);
        owned.map(|(addr, _)| Place::Address(*addr)).collect()
    }

    /// Records that a Node was added, changed or deleted. Returns each affected IP or CIDR as a `Place`.
    pub fn set_node(&mut self, old: Option<&Node>, new: Option<&Node>) -> Vec<Place> {
        let Some(node) = old.or(new) else {
            return Vec::new();
        };
        let (before, after) = (node_addresses(old), node_addresses(new));
        let mut places = self.nodes.update(&node.name, &before, &after);
        let ranges = |node: Option<&Node>| -> BTreeSet<IpNet> {
            let cidrs = node.into_iter().flat_map(|n| &n.pod_cidrs);
            cidrs.copied().collect()
        };
        places.extend(self.node_ranges.update(&ranges(old), &ranges(new)));
        places
    }

    /// Records that an EndpointSlice was added, changed or deleted. Endpoints that name a node are pods; those of the Service
    /// `default/kubernetes` are API servers. All other endpoints are hosts outside of the cluster and are ignored.
    pub fn set_slice(
        &mut self,
        old: Option<&EndpointSlice>,
        new: Option<&EndpointSlice>,
    ) -> Vec<Place> {
        let Some(slice) = old.or(new) else {
            return Vec::new();
        };
        let (before, after) = (pod_endpoints(old), pod_endpoints(new));
        self.endpoints.update(&slice.key, &before, &after);
        let mut changed = &before ^ &after;
        let (before, after) = (api_servers(old), api_servers(new));
        for server in before.difference(&after) {
            if uncount(&mut self.api_servers, server) {
                changed.insert(server.0);
            }
        }
        for server in after.difference(&before) {
            if count(&mut self.api_servers, *server) {
                changed.insert(server.0);
            }
        }
        changed.into_iter().map(Place::Address).collect()
    }

    /// Records that a Pod was added, changed or deleted. A finished Pod releases its IPs. Returns each affected IP as a `Place`.
    pub fn set_pod(&mut self, old: Option<&Pod>, new: Option<&Pod>) -> Vec<Place> {
        let Some(pod) = old.or(new) else {
            return Vec::new();
        };
        let addresses = |pod: Option<&Pod>| -> BTreeSet<IpAddr> {
            let pod = pod.filter(|pod| !pod.finished).into_iter();
            pod.flat_map(|pod| &pod.ips).copied().collect()
        };
        self.pods.update(&pod.key, &addresses(old), &addresses(new))
    }

    /// Sets the cluster-wide pod CIDRs. Returns each added or removed CIDR as a `Place`.
    pub fn set_cluster_ranges(&mut self, nets: &[IpNet]) -> Vec<Place> {
        let before = self.cluster_ranges.nets();
        let after = nets.iter().map(IpNet::trunc).collect();
        self.cluster_ranges.update(&before, &after)
    }

    /// Records that a ServiceCIDR was added, changed or deleted. Returns each affected CIDR as a `Place`.
    pub fn set_service_cidr(&mut self, name: &str, nets: Option<&[IpNet]>) -> Vec<Place> {
        let after: BTreeSet<IpNet> = nets.into_iter().flatten().map(IpNet::trunc).collect();
        let before = if after.is_empty() {
            self.service_cidrs.remove(name)
        } else {
            self.service_cidrs.insert(name.to_owned(), after.clone())
        };
        self.service_ranges
            .update(&before.unwrap_or_default(), &after)
    }

    /// The Service CIDRs, from which ClusterIPs are allocated.
    pub fn service_ranges(&self) -> BTreeSet<IpNet> {
        self.service_ranges.nets()
    }

    /// Sets the gateways in this host's routes. Returns each added or removed IP as a `Place`.
    pub fn set_gateways(&mut self, gateways: BTreeSet<IpAddr>) -> Vec<Place> {
        self.local.set_gateways(gateways)
    }

    /// Sets this host's directly connected networks. Returns each affected IP or CIDR as a `Place`.
    pub fn set_connected(&mut self, connected: Connected) -> Vec<Place> {
        self.local.set_connected(connected)
    }

    /// Sets the IPs on this host's interfaces. Returns each added or removed IP as a `Place`.
    pub fn set_interfaces(&mut self, addresses: BTreeSet<IpAddr>) -> Vec<Place> {
        self.local.set_interfaces(addresses)
    }

    /// The addresses on this machine's interfaces.
    pub fn interfaces(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.local.interfaces()
    }

    /// Whether any Service uses `addr` as a ClusterIP, load-balancer IP or external IP.
    pub fn is_of_a_service(&self, addr: IpAddr) -> bool {
        self.services.contains(addr)
    }

    /// Sets this host's subnets, and returns each changed CIDR as a `Place`. Subnets of one or two IPs reserve no network or broadcast
    /// address (RFC 3021).
    pub fn set_subnets(&mut self, subnets: BTreeSet<IpNet>) -> Vec<Place> {
        self.local.set_subnets(subnets)
    }

    /// Sets the IPs on which agents listen, each with its node name. They count as node IPs even without a Node object. Returns each
    /// affected IP as a `Place`.
    pub fn set_members(&mut self, members: BTreeMap<IpAddr, String>) -> Vec<Place> {
        let old = std::mem::replace(&mut self.members, members);
        let (old, new) = (&old, &self.members);
        let both: BTreeSet<&IpAddr> = old.keys().chain(new.keys()).collect();
        let changed = both.into_iter().filter(|a| old.get(*a) != new.get(*a));
        changed.copied().map(Place::Address).collect()
    }

    /// Sets or clears the MAC address of the LAN host that uses `addr`. Returns `[Place::Address(addr)]` if the MAC changed, else `[]`.
    pub fn set_host(&mut self, addr: IpAddr, host: Option<LinkAddress>) -> Vec<Place> {
        set_entry(&mut self.hosts, addr, host)
    }

    /// Records that a node found `addr` in use by `owner`, such as a LAN host; `None` clears the conflict. Returns `[Place::Address(addr)]`
    /// if that is a change, else `[]`.
    pub fn set_found(&mut self, addr: IpAddr, owner: Option<Owner>) -> Vec<Place> {
        set_entry(&mut self.reported, addr, owner)
    }

    /// The subnet that contains `addr`, among those whose network or broadcast address a node has reported.
    pub fn found_subnet(&self, addr: IpAddr) -> Option<IpNet> {
        self.reported.values().find_map(|owner| match owner {
            Owner::Network(net) | Owner::Broadcast(net) if net.contains(&addr) => Some(*net),
            _ => None,
        })
    }

    /// The existing uses of `addr`, such as a node, pod or LAN host, that prevent allocating it to `service`. Use as another Service's VIP
    /// is not listed, because the allocator checks IP sharing itself.
    pub fn bars(&self, addr: IpAddr, service: &ObjectKey) -> impl Iterator<Item = Owner> {
        self.owners(addr).filter(move |owner| match owner {
            Owner::LoadBalancer(_) => false,
            Owner::External(key) => key != service,
            _ => true,
        })
    }

    /// The active user of `addr` that cannot share it, such as a Node. A Service that has `addr` as its VIP must give it up.
    pub fn evicts(&self, addr: IpAddr) -> Option<Owner> {
        self.owners(addr).find(Owner::is_exclusive)
    }

    /// This host's on-link gateways, network and broadcast addresses and point-to-point peers. `Owner` says which of these each IP is.
    pub fn around(&self) -> impl Iterator<Item = (IpAddr, Owner)> + '_ {
        let all = self.local.on_link();
        let owned = all.into_iter().filter_map(|a| Some((a, self.evicts(a)?)));
        let is_around = |owner: &Owner| {
            matches!(
                owner,
                Owner::Gateway | Owner::Peer | Owner::Network(_) | Owner::Broadcast(_)
            )
        };
        owned.filter(move |(_, owner)| is_around(owner))
    }

    /// The CIDRs and single IPs that overlap the pool range `range` and cannot be allocated, each with what uses it, such as a node. Pods
    /// inside a pod CIDR are not listed separately.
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

        let nodes = self.nodes.within(span.clone()).map(|(addr, _)| addr);
        let single: BTreeSet<IpAddr> = nodes
            .chain(self.services.within(span.clone()).map(|(addr, _)| addr))
            .chain(self.pods.within(span.clone()).map(|(addr, _)| addr))
            .chain(self.endpoints.within(span.clone()).map(|(addr, _)| addr))
            .chain(self.members.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.hosts.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.reported.range(span.clone()).map(|(addr, _)| *addr))
            .chain(self.api_servers.keys().map(|(addr, _)| *addr))
            .chain(self.local.addresses())
            .filter(|addr| span.contains(addr))
            .collect();
        let single = single
            .into_iter()
            .filter_map(|addr| Some((Place::Address(addr), self.holder(addr)?)));
        ranges.into_iter().chain(single)
    }

    /// The node, pod, Service or host to name in a warning that the pool IP `addr` is in use. Skips CIDRs and the pods inside a pod CIDR,
    /// because the warning lists each CIDR as a whole.
    fn holder(&self, addr: IpAddr) -> Option<Owner> {
        let is_listed = self.pod_range(addr).is_some();
        let holds = |owner: &Owner| match owner {
            Owner::LoadBalancer(_) => true,
            Owner::Pod(_) | Owner::Endpoint(_) => !is_listed,
            other => other.is_exclusive(),
        };
        self.owners(addr).find(holds)
    }

    fn note_external(&mut self, addr: IpAddr) {
        if self.external(addr).next().is_some() {
            self.externals.insert(addr);
        } else {
            self.externals.remove(&addr);
        }
    }

    fn users(&self, addr: IpAddr, what: Use) -> impl Iterator<Item = &ObjectKey> {
        let users = self.services.of(addr);
        users.filter(move |(w, _)| *w == what).map(|(_, key)| key)
    }

    #[doc(hidden)]
    #[deprecated = "it only saved memory, and does nothing now"]
    pub fn pack(&mut self, _new: usize) {}
}

/// Increments the count of `key`. Returns whether the key is new.
fn count<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) -> bool {
    let n = counts.entry(key).or_default();
    *n += 1;
    *n == 1
}

/// Sets or removes the map entry for `addr`. Returns `[Place::Address(addr)]` if the entry changed, else `[]`.
fn set_entry<T: PartialEq + Clone>(
    map: &mut BTreeMap<IpAddr, T>,
    addr: IpAddr,
    new: Option<T>,
) -> Vec<Place> {
    let old = match new.clone() {
        Some(value) => map.insert(addr, value),
        None => map.remove(&addr),
    };
    Vec::from_iter((old != new).then_some(Place::Address(addr)))
}
