//! The proxy's view of Services, endpoints, Nodes, pools, the KubeProxyConfiguration and the node's network
//! environment, and which Services a change concerns.
//!
//! The state makes no decisions and holds no client and no socket. Services arrive with their addresses already assigned.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::forwarding::{Forwarding, Lans};
use ferrolb_api::internal::{PeerState, Peers};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::neighbour::members;
use ferrolb_api::ownership::{Owner, Ownership, Place};
use ferrolb_api::proxy_config::{InterfaceName, NodePortAddresses, ProxyConfig};
use ferrolb_api::view::{Endpoint, EndpointSlice, Node, Pod, Service};
use ipnet::IpNet;

use crate::config::{Config, ExternalIps, Nodes};
use crate::surroundings::{Link, Listeners, Surroundings, is_link_local};

mod assumed;
mod backlog;
mod failed;
mod outside;
mod pools;
#[cfg(test)]
mod tests;

use assumed::AssumedRange;
use backlog::Backlog;
pub(crate) use failed::FailedEndpoints;
use outside::{Outside, has_unusual_port};
use pools::Pools;

/// The Service plans that must be recomputed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dirty {
    /// The Services to replan.
    pub services: BTreeSet<ObjectKey>,
    /// Whether node-wide state, such as the Service and pod CIDRs, must be recomputed.
    pub globals: bool,
}

impl Dirty {
    /// Whether there is nothing to recompute.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && !self.globals
    }
}

/// All objects, settings and node facts from which plans are computed.
#[derive(Debug, Clone)]
pub struct State {
    services: BTreeMap<ObjectKey, Arc<Service>>,
    endpoints: EndpointIndex,
    nodes: BTreeMap<String, Arc<Node>>,
    /// Pod objects, which only a manifest directory supplies.
    pods: BTreeMap<ObjectKey, Arc<Pod>>,
    proxy: ProxyConfig,
    /// Whether the configured IPVS timeouts, conntrack settings or excluded CIDRs have changed since the last `take_tuning`.
    tuning: bool,
    own: String,
    own_addresses: Vec<IpAddr>,
    ownership: Ownership,
    assumed: AssumedRange,
    /// Load-balancer IPs that another LAN host uses.
    hosts: BTreeSet<IpAddr>,
    outside: Outside,
    pools: Pools,
    /// How many Services have node ports.
    node_ports: usize,
    /// How many Services have an IPv6 address.
    ipv6_services: usize,
    /// Why this node cannot serve IPv6.
    no_ipv6: Option<Arc<str>>,
    /// How many Services request an unknown scheduler.
    unknown_schedulers: usize,
    external_ips: ExternalIps,
    forwarding: Forwarding,
    can_steer: bool,
    unsteered: BTreeSet<ObjectKey>,
    lans: Option<Arc<Lans>>,
    aggregates: BTreeSet<IpNet>,
    /// The names of the Nodes whose readiness has changed since Services were last taken for a sync.
    readiness_changed: BTreeSet<String>,
    /// The other nodes' liveness, with the endpoints on [`Nodes::unreachable`] marked Down.
    peers: Peers,
    /// The other nodes' liveness, as the speaker published it.
    published_peers: Peers,
    unreachable: BTreeSet<String>,
    failed: FailedEndpoints,
    /// The node name of each ferrolb cluster member, by the IP at which its agent listens.
    members: BTreeMap<IpAddr, String>,
    dirty: Dirty,
    backlog: Backlog,
    /// Dirty Services that are planned before all others.
    urgent: Backlog,
}

impl State {
    /// Creates a state without objects, with the node-wide CIDRs marked dirty.
    pub fn new(config: &Config) -> Self {
        let mut ownership = Ownership::new(&config.protected, &config.service_cidrs);
        let mut assumed = AssumedRange::new(config.assumed_service_cidr, &mut ownership);
        let mut places = ownership.set_cluster_ranges(&config.proxy.cluster_cidrs);
        let Nodes {
            own,
            members,
            hosts,
            announced,
            lans,
            unreachable,
            aggregates,
        } = config.nodes.borrow().clone();
        places.extend(ownership.set_members(members.clone()));
        places.extend(own.iter().copied().map(Place::Address));
        assumed.drop_if_overlapping(places.into_iter(), &mut ownership);
        let mut outside = Outside::new(announced);
        if assumed.is_active() {
            outside.invalidate();
        }
        Self {
            services: BTreeMap::new(),
            endpoints: EndpointIndex::default(),
            nodes: BTreeMap::new(),
            pods: BTreeMap::new(),
            proxy: config.proxy.clone(),
            tuning: false,
            own: config.node.clone(),
            own_addresses: own,
            ownership,
            assumed,
            hosts,
            outside,
            pools: Pools::default(),
            node_ports: 0,
            ipv6_services: 0,
            no_ipv6: None,
            unknown_schedulers: 0,
            external_ips: config.external_ips,
            forwarding: config.forwarding,
            can_steer: config.can_steer,
            unsteered: BTreeSet::new(),
            lans,
            aggregates,
            readiness_changed: BTreeSet::new(),
            peers: with_unreachable(Peers::new(), &unreachable),
            published_peers: Peers::new(),
            unreachable,
            failed: FailedEndpoints::default(),
            members,
            backlog: Backlog::default(),
            urgent: Backlog::default(),
            dirty: Dirty {
                globals: true,
                ..Dirty::default()
            },
        }
    }

    /// Applies a change and marks the affected Services as dirty. An unchanged object has no effect.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Upsert(Object::Service(service)) => {
                if self.services.get(&service.key) != Some(&service) {
                    self.set_service(service.key.clone(), Some(service));
                }
            }
            Change::Upsert(Object::EndpointSlice(slice)) => {
                if self.endpoints.get(&slice.key) != Some(&*slice) {
                    self.set_slice(&slice.key.clone(), Some(slice));
                }
            }
            Change::Upsert(Object::Node(node)) => {
                self.set_node(&node.name.clone(), Some(node));
            }
            Change::Upsert(Object::Pod(pod)) => self.set_pod(pod.key.clone(), Some(pod)),
            Change::Remove(Kind::Pod, key) => self.set_pod(key, None),
            Change::Upsert(Object::ServiceCidr(range)) => {
                self.set_service_cidr(&range.name, Some(&range.cidrs));
            }
            Change::Remove(Kind::ServiceCidr, key) => self.set_service_cidr(key.name(), None),
            Change::Upsert(Object::ProxyConfig(proxy)) => self.set_proxy(*proxy),
            Change::Upsert(Object::IpAddressPool(_) | Object::LegacyConfig(_))
            | Change::Remove(Kind::IpAddressPool | Kind::LegacyConfig, _) => {
                let places = self.pools.apply(&change);
                self.owners_changed(&places);
            }
            Change::Remove(Kind::Service, key) => self.set_service(key, None),
            Change::Remove(Kind::EndpointSlice, key) => self.set_slice(&key, None),
            Change::Remove(Kind::Node, key) => self.set_node(key.name(), None),
            // If a KubeProxyConfiguration is removed, its settings stay: going back to defaults would move live traffic.
            Change::Remove(_, _) | Change::Upsert(_) => {}
        }
    }

    /// Applies an update about the nodes, and schedules a reading of this node's interfaces, whose IPs may have changed.
    pub fn set_nodes(&mut self, nodes: Nodes) {
        let mut places = self.ownership.set_members(nodes.members.clone());
        let before = std::mem::replace(&mut self.hosts, nodes.hosts);
        let moved = before.symmetric_difference(&self.hosts);
        places.extend(moved.copied().map(Place::Address));
        self.owners_changed(&places);
        self.dirty.globals |= self.lans != nodes.lans || self.aggregates != nodes.aggregates;
        self.aggregates = nodes.aggregates;
        let forwarding = self.default_forwarding();
        self.lans = nodes.lans;
        self.unreachable = nodes.unreachable;
        self.members = nodes.members;
        self.set_peers(self.published_peers.clone());
        self.outside.set_announced(nodes.announced);
        self.outside.invalidate();
        if self.own_addresses != nodes.own || self.default_forwarding() != forwarding {
            self.own_addresses = nodes.own;
            self.all_changed();
        }
    }

    /// Applies the other nodes' liveness. Services become dirty if the state of one of their endpoints has changed.
    pub(crate) fn set_peers(&mut self, published: Peers) {
        let peers = with_unreachable(published.clone(), &self.unreachable);
        self.published_peers = published;
        if peers == self.peers {
            return;
        }
        let before = std::mem::replace(&mut self.peers, peers);
        let has_changed = |e: &Endpoint| self.failure_in(&before, e) != self.failure(e);
        let services = Vec::from_iter(self.services_with(has_changed));
        self.dirty.services.extend(services);
        let mut failed = std::mem::take(&mut self.failed);
        let listed = self.endpoints.all().flat_map(|slice| &slice.endpoints);
        failed.rebuild(listed, |e| self.liveness(e));
        self.failed = failed;
    }

    /// The source IPs of this node's own connections to Services, at most one per family.
    pub fn sources(&self) -> &[IpAddr] {
        &self.own_addresses
    }

    /// Whether this node or a Service has an IPv6 address.
    pub fn uses_ipv6(&self) -> bool {
        self.ipv6_services > 0 || self.own_addresses.iter().any(IpAddr::is_ipv6)
    }

    /// Why this node cannot serve IPv6. `None`: it can.
    pub fn no_ipv6(&self) -> Option<&Arc<str>> {
        self.no_ipv6.as_ref()
    }

    /// Records why this node cannot serve IPv6, or `None` if it can. Returns whether the value changed.
    pub fn set_no_ipv6(&mut self, why: Option<Arc<str>>) -> bool {
        let is_new = self.no_ipv6 != why;
        if is_new {
            self.no_ipv6 = why;
            self.all_changed();
        }
        is_new
    }

    /// Whether the configured IPVS timeouts, conntrack settings or excluded CIDRs have changed since the last call.
    pub fn take_tuning(&mut self) -> bool {
        std::mem::take(&mut self.tuning)
    }

    /// Takes dirty Services with up to about `most` real servers in total: urgent Services first, then the smallest. The
    /// others stay dirty. Also returns whether more may be waiting.
    pub fn take_some(&mut self, most: usize) -> (Dirty, bool) {
        if !self.urgent.is_empty() {
            let (services, globals) = (
                self.urgent.take(most),
                std::mem::take(&mut self.dirty.globals),
            );
            return (Dirty { services, globals }, true);
        }
        let Dirty { services, globals } = self.take_new();
        for key in services {
            let size = self.size(&key);
            self.backlog.put(key, size);
        }
        let services = self.backlog.take(most);
        (Dirty { services, globals }, !self.backlog.is_empty())
    }

    /// About how many real servers a Service has. A port without endpoints counts as one.
    fn size(&self, key: &ObjectKey) -> usize {
        let ports = self.services.get(key).map_or(0, |s| s.ports.len());
        let endpoints: usize = self.endpoints.of(key).map(|s| s.endpoints.len()).sum();
        ports.saturating_mul(endpoints.max(1))
    }

    /// Whether the newly dirty Services have more than `most` real servers together.
    pub(crate) fn has_more_dirty_than(&self, most: usize) -> bool {
        let mut sizes = self.dirty.services.iter().map(|key| self.size(key));
        sizes.try_fold(most, usize::checked_sub).is_none()
    }

    /// Moves changed Services to the front of the sync queue if they have recent clients (`active`) or a VIP. An idle VIP counts too,
    /// because a failover may bring its clients to this node.
    pub(crate) fn prioritize(&mut self, active: &BTreeSet<&ObjectKey>) {
        let has_vip = |s: &&Arc<Service>| s.vips().next().is_some() || !s.external_ips.is_empty();
        let external = self.services.values().filter(has_vip).map(|s| &s.key);
        for key in active.iter().copied().chain(external) {
            if self.dirty.services.remove(key) {
                let size = self.size(key);
                self.urgent.put(key.clone(), size);
            }
        }
    }

    /// Takes all Services that need replanning, including those queued for later sync passes.
    pub fn take_dirty(&mut self) -> Dirty {
        let mut dirty = self.take_new();
        dirty.services.append(&mut self.backlog.take(usize::MAX));
        dirty.services.append(&mut self.urgent.take(usize::MAX));
        dirty
    }

    /// Takes the Services that changed since the last call, but not those already queued for a later sync.
    fn take_new(&mut self) -> Dirty {
        let nodes = std::mem::take(&mut self.readiness_changed);
        if !nodes.is_empty() {
            // Scan the endpoints once for all nodes, because a network failure affects many nodes at once.
            let ends = |e: &Endpoint| {
                e.terminating && e.node.as_deref().is_some_and(|node| nodes.contains(node))
            };
            let services = Vec::from_iter(self.services_with(ends));
            self.dirty.services.extend(services);
        }
        std::mem::take(&mut self.dirty)
    }

    /// The Services that have an endpoint for which `is` holds.
    fn services_with(&self, is: impl Fn(&Endpoint) -> bool) -> impl Iterator<Item = ObjectKey> {
        let slices = self.endpoints.all();
        let slices = slices.filter(move |slice| slice.endpoints.iter().any(&is));
        slices.map(|slice| slice.service.clone())
    }

    /// Marks all Services and the node-wide CIDRs for replanning.
    pub fn touch_everything(&mut self) {
        self.dirty = self.everything();
    }

    /// Every Service and the node-wide CIDRs: the input of a full sync.
    pub fn everything(&self) -> Dirty {
        Dirty {
            services: self.services.keys().cloned().collect(),
            globals: true,
        }
    }

    /// Looks up a Service by namespace and name.
    pub fn service(&self, key: &ObjectKey) -> Option<&Arc<Service>> {
        self.services.get(key)
    }

    /// The endpoints of every Service.
    pub fn endpoints(&self) -> &EndpointIndex {
        &self.endpoints
    }

    /// The KubeProxyConfiguration in force.
    pub fn proxy(&self) -> &ProxyConfig {
        &self.proxy
    }

    /// Name of this node.
    pub fn own_name(&self) -> &str {
        &self.own
    }

    /// The Node object of this node.
    pub fn own_node(&self) -> Option<&Node> {
        self.nodes.get(&self.own).map(AsRef::as_ref)
    }

    /// Whether a Node is known not to be ready.
    pub fn is_unready(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| node.unready)
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn failed_endpoints(&self) -> &FailedEndpoints {
        &self.failed
    }

    /// Whether the endpoints on `node` are suspected or known to be unreachable.
    pub(crate) fn is_unreachable(&self, node: &str) -> bool {
        self.peers
            .get(node)
            .is_some_and(|peer| peer.endpoints != PeerState::Up)
    }

    /// The endpoint's liveness (Up, Suspect or Down), which is tracked per node.
    pub(crate) fn liveness(&self, endpoint: &Endpoint) -> PeerState {
        self.failure(endpoint)
            .map_or(PeerState::Up, |(_, state)| state)
    }

    /// The node name and liveness state of a Suspect or Down endpoint. `None` if the endpoint is Up.
    pub(crate) fn failure(&self, endpoint: &Endpoint) -> Option<(&String, PeerState)> {
        self.failure_in(&self.peers, endpoint)
    }

    /// Looks up a failed endpoint's node and state in `peers`. An endpoint without a node name, such as an API server,
    /// is on the node that has its IP.
    fn failure_in<'a>(
        &self,
        peers: &'a Peers,
        endpoint: &Endpoint,
    ) -> Option<(&'a String, PeerState)> {
        let ip = &endpoint.address;
        let (name, peer) = match &endpoint.node {
            Some(node) => peers.get_key_value(node.as_str())?,
            None => peers.iter().find(|&(name, _)| {
                let node = self.nodes.get(name);
                self.members.get(ip) == Some(name)
                    || node.is_some_and(|n| n.internal_ips.contains(ip))
            })?,
        };
        (peer.endpoints != PeerState::Up).then_some((name, peer.endpoints))
    }

    /// All Nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(AsRef::as_ref)
    }

    /// Addresses of this node.
    pub fn own_addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let object = self.own_node().into_iter().flat_map(addresses);
        self.own_addresses
            .iter()
            .copied()
            .chain(object.filter(|a| !self.own_addresses.contains(a)))
    }

    /// The IPs that serve NodePorts, filtered by `nodePortAddresses`: all of the Node's IPs, plus any interface IP that
    /// is not a Service IP.
    pub fn node_port_addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let serve = &self.proxy.node_port_addresses;
        let own = self.own_addresses().filter(|a| serve.serve(*a, true));
        let more = self.ownership.interfaces();
        let more = more.filter(|a| !self.is_own_address(*a) && serve.serve(*a, false));
        own.chain(more.filter(|a| !is_link_local(*a) && !self.ownership.is_of_a_service(*a)))
    }

    /// Whether any NodePort depends on this node's interface IPs.
    pub fn serves_node_ports(&self) -> bool {
        self.node_ports > 0 && self.proxy.node_port_addresses != NodePortAddresses::Primary
    }

    /// Whether an address is this node's own.
    pub fn is_own_address(&self, addr: IpAddr) -> bool {
        self.own_addresses.contains(&addr)
            || self
                .own_node()
                .is_some_and(|n| addresses(n).any(|a| a == addr))
    }

    /// Whether another node owns an address.
    pub fn is_foreign_address(&self, addr: IpAddr) -> bool {
        !self.is_own_address(addr) && self.ownership.is_of_another_node(addr, &self.own)
    }

    /// Whether a load-balancer IP belongs to another node, an API server, a gateway or a LAN host. Serving the IP here
    /// would cut this node off from that owner.
    pub fn is_somebody_elses(&self, addr: IpAddr) -> bool {
        let is_gateway = || self.ownership.owners(addr).any(|o| o == Owner::Gateway);
        let taken = self.hosts.contains(&addr) || is_gateway() || self.is_api_address(addr);
        self.is_foreign_address(addr) || (taken && !self.is_host_address(addr))
    }

    /// Whether an IP belongs to this host: a node IP, or a control-plane VIP that is currently on one of its interfaces.
    pub(crate) fn is_host_address(&self, addr: IpAddr) -> bool {
        self.is_own_address(addr) || self.is_api_address(addr) && self.is_interface_address(addr)
    }

    fn is_api_address(&self, addr: IpAddr) -> bool {
        self.ownership.api_ports(addr).next().is_some()
    }

    /// The index from an IP to its users, such as a node, pod, Service, gateway or LAN host.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Which IPs in `spec.externalIPs` are served.
    pub fn external_ips(&self) -> ExternalIps {
        self.external_ips
    }

    /// The forwarding method (NAT or DSR) of a Service at one of its external addresses.
    pub fn forwarding(&self, service: &Service, addr: IpAddr) -> Forwarding {
        let named = service.annotations().forwarding;
        named
            .or_else(|| self.pools.forwarding(addr))
            .unwrap_or(self.default_forwarding())
    }

    fn default_forwarding(&self) -> Forwarding {
        match &self.lans {
            Some(lans) if lans.is_direct_by_default => Forwarding::Direct,
            _ => self.forwarding,
        }
    }

    /// Whether this node can take part in direct forwarding.
    pub fn can_steer(&self) -> bool {
        self.can_steer
    }

    /// Sets the Services for which direct forwarding has fallen back to nat. Returns whether the set has changed.
    pub(crate) fn set_unsteered(&mut self, new: &BTreeSet<ObjectKey>) -> bool {
        if self.unsteered == *new {
            return false;
        }
        self.dirty.services.extend(&self.unsteered ^ new);
        self.unsteered.clone_from(new);
        true
    }

    pub(crate) fn is_unsteered(&self, key: &ObjectKey) -> bool {
        self.unsteered.contains(key)
    }

    /// The prefixes that this node announces by BGP.
    pub(crate) fn aggregates(&self) -> impl Iterator<Item = IpNet> {
        self.aggregates.iter().copied()
    }

    /// The LANs that connect this node to the other members. `None`: not known yet.
    pub fn lans(&self) -> Option<&Arc<Lans>> {
        self.lans.as_ref()
    }

    /// Whether an address pool contains an address.
    pub fn is_in_a_pool(&self, addr: IpAddr) -> bool {
        self.pools.contains(addr)
    }

    /// The CIDRs of all address pools.
    pub fn pool_ranges(&self) -> impl Iterator<Item = IpNet> {
        self.pools.nets()
    }

    /// How many Services ask for a scheduler that does not exist.
    pub fn misnamed(&self) -> usize {
        self.unknown_schedulers
    }

    /// Whether the node's interfaces, neighbours and sockets must be read again before Services are planned.
    pub fn must_look(&self) -> bool {
        self.outside.is_stale()
    }

    /// Whether plans depend on the node's network environment. Always true, because any node may have a bridge.
    #[doc(hidden)]
    pub fn looks(&self) -> bool {
        true
    }

    /// The bridges of this node.
    pub(crate) fn bridges(&self) -> &BTreeMap<InterfaceName, crate::surroundings::Bridge> {
        self.outside.bridges()
    }

    /// Applies a reading of the node's network environment. `taken` holds the addresses on `kube-ipvs0`. Affected Services become dirty.
    pub fn see(&mut self, around: &Surroundings, taken: &BTreeSet<IpAddr>) {
        let (links_changed, listeners_changed) = self.outside.update(around);
        self.dirty.globals |= links_changed;
        let before: Vec<IpAddr> = self.node_port_addresses().collect();
        let mut places = self.ownership.set_interfaces(around.interfaces.clone());
        if !self.node_port_addresses().eq(before) {
            let on_nodes = self.services.values().filter(|s| s.has_node_ports());
            let on_nodes = on_nodes.map(|s| s.key.clone());
            self.dirty.services.extend(on_nodes);
        }
        places.extend(self.ownership.set_gateways(around.gateways.clone()));
        places.extend(self.ownership.set_connected(around.connected.clone()));
        let members = members(&around.neighbours, |addr| {
            self.is_own_address(addr) || self.ownership.is_of_a_node(addr)
        });
        let is_member = |link: &_| members.contains(link);
        let (pools, ownership) = (&self.pools, &mut self.ownership);
        places.extend(
            self.outside
                .resolve_owners(around, taken, is_member, pools, ownership),
        );
        if listeners_changed {
            let unusual = self.services.values().filter(|s| has_unusual_port(s));
            self.dirty.services.extend(unusual.map(|s| s.key.clone()));
            let own: Vec<IpAddr> = self.own_addresses().collect();
            places.extend(own.into_iter().map(Place::Address));
            places.extend(around.interfaces.iter().copied().map(Place::Address));
        }
        self.owners_changed(&places);
    }

    /// The IPs in `spec.externalIPs` that have not been looked up in the neighbour table yet.
    pub fn unchecked(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let named = self.ownership.externals();
        named.filter(|addr| !self.is_checked(*addr))
    }

    /// Whether an address was looked up in the neighbour table.
    pub fn is_checked(&self, addr: IpAddr) -> bool {
        self.outside.is_checked(addr)
    }

    /// Whether the ARP or NDP neighbour table shows that the externalIP `addr` belongs to another ferrolb node.
    pub fn is_seen_on_a_member(&self, addr: IpAddr) -> bool {
        self.outside.is_seen_on_a_member(addr)
    }

    /// Whether a LAN host has begun to answer ARP or NDP for an externalIP that a member had announced.
    pub fn is_yielded_to_a_host(&self, addr: IpAddr) -> bool {
        self.hosts.contains(&addr) && self.outside.was_announced(addr)
    }

    /// Interfaces of this node.
    pub fn links(&self) -> impl Iterator<Item = (&InterfaceName, &Link)> {
        self.outside.links().iter()
    }

    /// Sockets that listen on this node. `None`: unknown.
    pub fn listeners(&self) -> Option<&Listeners> {
        self.outside.listeners()
    }

    /// Whether an IP is assigned to one of this node's interfaces.
    pub fn is_interface_address(&self, addr: IpAddr) -> bool {
        self.ownership.owners(addr).any(|o| o == Owner::Interface)
    }

    fn set_service(&mut self, key: ObjectKey, new: Option<Arc<Service>>) {
        let old = match new.clone() {
            Some(service) => self.services.insert(key.clone(), service),
            None => self.services.remove(&key),
        };
        if old.is_none() && new.is_none() {
            return;
        }
        let on_nodes =
            |service: &Option<Arc<Service>>| service.as_ref().is_some_and(|s| s.has_node_ports());
        match (on_nodes(&old), on_nodes(&new)) {
            (false, true) => {
                self.node_ports += 1;
                if self.node_ports == 1 {
                    self.outside.invalidate();
                }
            }
            (true, false) => self.node_ports -= 1,
            _ => {}
        }
        let has_ipv6 = |service: &Service| {
            let external = service
                .external_ips
                .iter()
                .filter(|_| self.external_ips != ExternalIps::Off);
            let mut all = service
                .cluster_ips
                .iter()
                .chain(external)
                .copied()
                .chain(service.vips());
            service.is_proxied() && all.any(|addr| addr.is_ipv6())
        };
        let [before, after] = [&old, &new].map(|s| usize::from(s.as_deref().is_some_and(has_ipv6)));
        self.ipv6_services = self.ipv6_services + after - before;
        let is_unknown = |service: &Option<Arc<Service>>| {
            let asked = service.as_ref().map(|s| &s.annotations().scheduler);
            matches!(asked, Some(Some(Err(_))))
        };
        self.unknown_schedulers =
            self.unknown_schedulers + usize::from(is_unknown(&new)) - usize::from(is_unknown(&old));
        for place in self.ownership.set_service(old.as_deref(), new.as_deref()) {
            // When a Service gains or loses an IP, replan the Services that list that IP in `spec.externalIPs`. Only an externalIP is
            // refused because another Service has the IP.
            if let Place::Address(addr) = place {
                let users = self.ownership.external(addr);
                self.dirty.services.extend(users.cloned());
            }
        }
        self.outside
            .forget_hosts(old.as_deref(), &mut self.ownership);
        if let Some(service) = &new {
            self.outside.named(old.as_deref(), service);
            let has_listeners = |addr| self.is_own_address(addr) || self.is_api_address(addr);
            if service.vips().any(has_listeners) {
                self.outside.invalidate();
            }
        }
        self.dirty.services.insert(key);
    }

    fn set_slice(&mut self, key: &ObjectKey, new: Option<Arc<EndpointSlice>>) {
        let places = self
            .ownership
            .set_slice(self.endpoints.get(key), new.as_deref());
        let endpoints = new.iter().flat_map(|slice| &slice.endpoints);
        self.check_assumption(endpoints.map(|endpoint| Place::Address(endpoint.address)));
        let mut failed = std::mem::take(&mut self.failed);
        let slices = [self.endpoints.get(key), new.as_deref()];
        let [before, after] = slices.map(|slice| slice.map_or(&[][..], |s| &s.endpoints));
        failed.replace(before, after, |e| self.liveness(e));
        self.failed = failed;
        match new {
            Some(slice) => self.dirty.services.extend(self.endpoints.upsert(slice)),
            None => self.dirty.services.extend(self.endpoints.remove(key)),
        }
        self.owners_changed(&places);
    }

    fn set_pod(&mut self, key: ObjectKey, new: Option<Arc<Pod>>) {
        let old = match new.clone() {
            Some(pod) => self.pods.insert(key, pod),
            None => self.pods.remove(&key),
        };
        let places = self.ownership.set_pod(old.as_deref(), new.as_deref());
        self.owners_changed(&places);
    }

    fn set_node(&mut self, name: &str, new: Option<Arc<Node>>) {
        let old = match new {
            Some(node) => self.nodes.insert(name.to_owned(), node),
            None => self.nodes.remove(name),
        };
        let (old, new) = (old.as_deref(), self.nodes.get(name).map(AsRef::as_ref));
        let cidrs = |n: Option<&Node>| n.map(|n| n.pod_cidrs.clone()).unwrap_or_default();
        if cidrs(old) != cidrs(new) {
            self.dirty.globals = true;
        }
        let unready = |n: Option<&Node>| n.is_some_and(|n| n.unready);
        if unready(old) != unready(new) {
            self.readiness_changed.insert(name.to_owned());
        }
        let differ = |of: fn(&Node) -> BTreeSet<IpAddr>| old.map(of) != new.map(of);
        let moved = differ(|n| addresses(n).collect());
        let zone = |n: Option<&Node>| n.and_then(|n| n.zone.clone());
        let every = name == self.own && (moved || zone(old) != zone(new));
        let places = self.ownership.set_node(old, new);
        self.check_assumption(places.iter().copied());
        if every {
            self.dirty.globals |= moved;
            self.dirty.services.extend(self.services.keys().cloned());
            // This node's IPs or zone have changed, so its network environment must be read again.
            self.outside.invalidate();
        } else {
            self.owners_changed(&places);
        }
    }

    fn set_service_cidr(&mut self, name: &str, nets: Option<&[IpNet]>) {
        let places = self.ownership.set_service_cidr(name, nets);
        self.dirty.globals |= !places.is_empty();
        self.owners_changed(&places);
    }

    fn set_proxy(&mut self, proxy: ProxyConfig) {
        if proxy != self.proxy {
            let tuning = |c: &ProxyConfig| (c.ipvs_timeouts, c.conntrack, c.exclude_cidrs.clone());
            self.tuning |= tuning(&proxy) != tuning(&self.proxy);
            let places = self.ownership.set_cluster_ranges(&proxy.cluster_cidrs);
            self.check_assumption(places.into_iter());
            self.proxy = proxy;
            self.outside.invalidate();
            self.all_changed();
        }
    }

    /// Marks all Services and CIDRs as dirty. Existing dirty entries are kept, because they may refer to deleted Services.
    fn all_changed(&mut self) {
        self.dirty.globals = true;
        self.dirty.services.extend(self.services.keys().cloned());
    }

    /// Drops the default Service CIDR, assumed when none is configured, if any IP or range in `places` overlaps it.
    fn check_assumption(&mut self, places: impl Iterator<Item = Place>) {
        if self
            .assumed
            .drop_if_overlapping(places, &mut self.ownership)
            .is_some()
        {
            self.all_changed();
        }
    }

    /// Marks the Services with an external or load-balancer IP in `places` as dirty. Other Services do not depend on IP ownership.
    fn owners_changed(&mut self, places: &[Place]) {
        self.check_assumption(places.iter().copied());
        for place in places {
            let users = self.ownership.outside(*place);
            self.dirty
                .services
                .extend(users.map(|(_, key)| key.clone()));
        }
    }
}

fn with_unreachable(mut peers: Peers, unreachable: &BTreeSet<String>) -> Peers {
    for node in unreachable {
        peers.entry(node.clone()).or_default().endpoints = PeerState::Down;
    }
    peers
}

fn addresses(node: &Node) -> impl Iterator<Item = IpAddr> + '_ {
    node.internal_ips.iter().chain(&node.external_ips).copied()
}
