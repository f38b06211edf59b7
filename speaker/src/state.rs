//! This node's view of the Kubernetes objects that decide on announcements. Pure: it holds no client.
//!
//! Services arrive with their assigned addresses. Each change names the addresses that it concerns, so that only those are
//! recomputed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::bgp::BgpObjects;
use ferrolb_api::change::Change;
use ferrolb_api::crd::L2Advertisement;
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::internal::is_marked_for_node_ips;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::{Connected, Owner, Ownership, is_api};
use ferrolb_api::small_set::SmallSet;
use ferrolb_api::view::service::Balancer;
use ferrolb_api::view::{Endpoint, EndpointSlice, Node, Service};
use ipnet::IpNet;

use crate::ownership::machine::Moved;
use crate::stale::Dirty;
use external_ips::{ExternalIps, Transition};
pub(crate) use pools::PoolInForce;
use pools::{Pools, PreviousPools};

mod external_ips;
mod pools;

/// The Kubernetes objects that the speaker reads, with Services indexed by VIP.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// This node's name.
    me: String,
    /// The `loadBalancerClass` of the Services to announce. `None`: Services without one.
    class: Option<String>,
    services: BTreeMap<ObjectKey, Arc<Service>>,
    by_address: BTreeMap<IpAddr, SmallSet<ObjectKey>>,
    /// The Services' externalIPs, excluding IPs that are also load-balancer IPs.
    external_ips: ExternalIps,
    /// Who else answers for externalIPs on the LAN.
    answerers: BTreeMap<IpAddr, Owner>,
    /// The VIPs added and removed since the last call to `complete`.
    moved: Moved,
    /// Endpoints by Service.
    endpoints: EndpointIndex,
    /// The VIPs that are not announced until an external proxy, such as kube-proxy, serves their first endpoint on this node.
    awaiting_health_check: BTreeSet<IpAddr>,
    nodes: BTreeMap<String, Arc<Node>>,
    /// The IPs that nodes, subnets and gateways use, and that must not be announced as VIPs. The allocator checks all other IP conflicts.
    ownership: Ownership,
    pools: Arc<Pools>,
    previous: PreviousPools,
    bgp: Arc<BgpObjects>,
    /// How many object changes have been applied.
    version: u64,
    /// The VIPs that lost a serving endpoint, or got their first one, since the last [`State::take_outdated`].
    outdated: BTreeSet<IpAddr>,
    /// The VIPs that gained an additional serving endpoint since the last [`State::take_extended`].
    extended: BTreeSet<IpAddr>,
}

impl State {
    /// Creates an empty state for node `me`, which announces Services of this `loadBalancerClass`.
    pub(crate) fn new(me: &str, class: Option<String>) -> Self {
        Self {
            me: me.to_owned(),
            class,
            ..Self::default()
        }
    }

    /// Enables announcing externalIPs if this node's own proxy serves them.
    pub(crate) fn with_external_ips(mut self, are_served: bool) -> Self {
        if are_served {
            self.external_ips = ExternalIps::served();
        }
        self
    }

    /// Applies an object change and marks the affected VIPs as dirty.
    pub(crate) fn apply(&mut self, change: Change, dirty: &mut Dirty) {
        self.version += 1;
        if BgpObjects::reads(change.kind()) {
            Arc::make_mut(&mut self.bgp).apply(&change);
            *dirty = Dirty::All;
        }
        match change {
            _ if matches!(
                change.kind(),
                Kind::IpAddressPool | Kind::L2Advertisement | Kind::LegacyConfig
            ) =>
            {
                Arc::make_mut(&mut self.pools).apply(change);
                *dirty = Dirty::All;
            }
            Change::Upsert(object) => self.upsert(object, dirty),
            Change::Remove(kind, key) => self.remove(kind, &key, dirty),
        }
    }

    fn upsert(&mut self, object: Object, dirty: &mut Dirty) {
        match object {
            Object::Service(service) => {
                let key = service.key.clone();
                self.unlink(&key, dirty);
                let transitions = self.external_ips.set_service(&key, Some(&service));
                self.follow(transitions, dirty);
                dirty.add(self.external_ips.of(&key));
                // The IPs of a Service with another `loadBalancerClass` belong to another load balancer. Node IPs are never announced.
                if service.balancer(self.class.as_deref()) != Balancer::Ours
                    || is_marked_for_node_ips(&service)
                {
                    self.services.remove(&key);
                    return;
                }
                for address in service.vips() {
                    let keys = self.by_address.entry(address).or_default();
                    if keys.is_empty() {
                        record(&mut self.moved, (address, true));
                    }
                    keys.insert(key.clone());
                    dirty.add([address]);
                }
                self.services.insert(key, service);
            }
            Object::EndpointSlice(slice) => {
                self.note_outdated(&slice.key, &slice.endpoints);
                self.set_api_servers(&slice.key, Some(&slice), dirty);
                for service in self.endpoints.upsert(slice) {
                    dirty.add(self.addresses_of(&service));
                }
            }
            Object::Node(node) => {
                let old = self.nodes.get(&node.name);
                if old == Some(&node) {
                    return;
                }
                let moved = self.ownership.set_node(old.map(AsRef::as_ref), Some(&node));
                // Re-evaluate VIPs for another node's labels too, because advertisements may prefer that node. Also do so for the first
                // Node object: from then on, this node needs its own Node object to announce VIPs.
                let matters = node.name == self.me
                    || self.nodes.is_empty()
                    || old.is_none_or(|old| old.labels != node.labels)
                    || !moved.is_empty();
                self.nodes.insert(node.name.clone(), node);
                if matters {
                    *dirty = Dirty::All;
                }
            }
            Object::ProxyConfig(config) => {
                let transitions = self
                    .external_ips
                    .set_announced(config.announces_external_ips);
                self.follow(transitions, dirty);
            }
            _ => {}
        }
    }

    fn remove(&mut self, kind: Kind, key: &ObjectKey, dirty: &mut Dirty) {
        let gone = match kind {
            Kind::Service => {
                self.unlink(key, dirty);
                self.services.remove(key);
                let transitions = self.external_ips.set_service(key, None);
                self.follow(transitions, dirty);
                false
            }
            Kind::EndpointSlice => {
                self.note_outdated(key, &[]);
                self.set_api_servers(key, None, dirty);
                if let Some(service) = self.endpoints.remove(key) {
                    dirty.add(self.addresses_of(&service));
                }
                false
            }
            Kind::Node => {
                let gone = self.nodes.remove(key.name());
                self.ownership.set_node(gone.as_deref(), None);
                gone.is_some()
            }
            _ => false,
        };
        if gone {
            *dirty = Dirty::All;
        }
    }

    /// Records the VIPs whose clients would fail on a node that misses this EndpointSlice change.
    fn note_outdated(&mut self, slice: &ObjectKey, new: &[Endpoint]) {
        let Some(old) = self.endpoints.get(slice) else {
            return;
        };
        let addresses = self.addresses_of(&old.service);
        if addresses.is_empty() {
            return;
        }
        let serving = |all: &[Endpoint]| {
            let serving = all.iter().filter(|e| e.ready || e.serving);
            BTreeSet::from_iter(serving.map(|e| e.address))
        };
        let (before, after) = (serving(&old.endpoints), serving(new));
        let gains_first = before.is_empty() && !after.is_empty();
        if gains_first || !before.is_subset(&after) {
            self.outdated.extend(addresses);
        } else if before != after {
            self.extended.extend(addresses);
        }
    }

    /// The VIPs that have got a further serving endpoint since the last call.
    pub(crate) fn take_extended(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.extended)
    }

    /// The VIPs that have lost a serving endpoint, or got their first one, since the last call.
    pub(crate) fn take_outdated(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.outdated)
    }

    /// Reserves the API servers' IPs, if this is their EndpointSlice. Other endpoints never take an IP from a load balancer.
    fn set_api_servers(&mut self, key: &ObjectKey, new: Option<&EndpointSlice>, dirty: &mut Dirty) {
        let is = |slice: &&EndpointSlice| is_api(slice);
        let (old, new) = (self.endpoints.get(key).filter(is), new.filter(is));
        if old.or(new).is_some() && !self.ownership.set_slice(old, new).is_empty() {
            *dirty = Dirty::All;
        }
    }

    fn unlink(&mut self, key: &ObjectKey, dirty: &mut Dirty) {
        for address in self.addresses_of(key) {
            if let Some(keys) = self.by_address.get_mut(&address) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_address.remove(&address);
                    record(&mut self.moved, (address, false));
                }
            }
            dirty.add([address]);
        }
    }

    fn follow(&mut self, transitions: Vec<Transition>, dirty: &mut Dirty) {
        for transition in transitions {
            record(&mut self.moved, transition);
            dirty.add([transition.0]);
        }
    }

    fn addresses_of(&self, key: &ObjectKey) -> Vec<IpAddr> {
        let vips = self.services.get(key).into_iter().flat_map(|s| s.vips());
        vips.chain(self.external_ips.of(key)).collect()
    }

    /// All load-balancer IPs and announceable externalIPs.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let vips = self.by_address.keys().copied();
        vips.chain(self.external_ips.addresses())
    }

    /// Finishes a batch of object changes; call before any decision. Returns the VIPs added and removed since the last call.
    pub(crate) fn complete(&mut self) -> Moved {
        let moved = std::mem::take(&mut self.moved);
        let is_new = |address: &IpAddr| moved.added.contains(address);
        self.previous.update(&self.pools, &self.by_address, is_new);
        moved
    }

    /// Whether a Service has this address.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.is_vip(address) || self.is_external_ip(address)
    }

    /// Whether `address` is a Service's load-balancer IP.
    pub(crate) fn is_vip(&self, address: IpAddr) -> bool {
        self.by_address.contains_key(&address)
    }

    /// Whether Services list `address` only in `spec.externalIPs`.
    pub(crate) fn is_external_ip(&self, address: IpAddr) -> bool {
        self.external_ips.contains(address)
    }

    /// The Services that use `address` as a load-balancer IP or an externalIP.
    pub(crate) fn services(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        self.balanced(address)
            .map(AsRef::as_ref)
            .chain(self.external_ips.services(address))
    }

    /// The Services that have `address` as a load-balancer IP.
    pub(crate) fn balanced(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Service>> {
        let keys = self.by_address.get(&address).into_iter().flatten();
        keys.filter_map(|key| self.services.get(key))
    }

    /// The Kubernetes objects that configure BGP.
    pub(crate) fn bgp(&self) -> &Arc<BgpObjects> {
        &self.bgp
    }

    /// A counter that rises with each applied object change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// The EndpointSlices of all Services, of any type.
    pub(crate) fn slices(&self) -> &EndpointIndex {
        &self.endpoints
    }

    /// Whether `address` is a node's IP, according to the Node objects or the speaker's member list.
    pub(crate) fn is_of_a_node(&self, address: IpAddr) -> bool {
        self.ownership.is_of_a_node(address)
    }

    pub(crate) fn endpoints<'a>(
        &'a self,
        service: &'a Service,
    ) -> impl Iterator<Item = &'a Endpoint> {
        let slices = self.endpoints.of(&service.key);
        slices.flat_map(|slice| &slice.endpoints)
    }

    /// Delays announcing a VIP until an external proxy, such as kube-proxy, serves the VIP's first endpoint on this node.
    pub(crate) fn begin_health_check(&mut self, address: IpAddr) {
        self.awaiting_health_check.insert(address);
    }

    /// Marks the external service proxy's health check for `address` as finished.
    pub(crate) fn end_health_check(&mut self, address: IpAddr, dirty: &mut Dirty) {
        self.awaiting_health_check.remove(&address);
        dirty.add([address]);
    }

    /// Whether the VIP is waiting for the external service proxy's health check.
    pub(crate) fn awaits_health_check(&self, address: IpAddr) -> bool {
        self.awaiting_health_check.contains(&address)
    }

    /// Records the IPs on which the nodes' speakers listen, so that none is announced as a VIP. `members` maps each IP to its node name.
    pub(crate) fn set_members(&mut self, members: BTreeMap<IpAddr, String>, dirty: &mut Dirty) {
        if !self.ownership.set_members(members).is_empty() {
            *dirty = Dirty::All;
        }
    }

    /// Sets the networks to which this node is connected.
    pub(crate) fn set_connected(&mut self, connected: Connected, dirty: &mut Dirty) {
        if !self.ownership.set_connected(connected).is_empty() {
            *dirty = Dirty::All;
        }
    }

    /// Sets the gateways in this node's routes.
    pub(crate) fn set_gateways(&mut self, gateways: &BTreeSet<IpAddr>, dirty: &mut Dirty) {
        if !self.ownership.set_gateways(gateways.clone()).is_empty() {
            *dirty = Dirty::All;
        }
    }

    /// Sets the subnets of the interfaces that lead to a LAN.
    pub(crate) fn set_lan_subnets(&mut self, subnets: BTreeSet<IpNet>, dirty: &mut Dirty) {
        if self.external_ips.set_subnets(subnets) {
            dirty.add(self.external_ips.addresses());
        }
    }

    /// Records who else answers for an externalIP, or that nobody does.
    pub(crate) fn set_answerer(&mut self, address: IpAddr, new: Option<Owner>, dirty: &mut Dirty) {
        let old = match new.clone() {
            Some(owner) => self.answerers.insert(address, owner),
            None => self.answerers.remove(&address),
        };
        dirty.add((old != new).then_some(address));
    }

    /// The node, gateway or other host that already uses the IP, so that no node may announce it.
    pub(crate) fn owner(&self, address: IpAddr) -> Option<Owner> {
        let answerer = self.answerers.get(&address);
        let answerer = answerer.filter(|_| self.is_external_ip(address));
        self.ownership.evicts(address).or_else(|| answerer.cloned())
    }

    /// Whether `address` is a load-balancer IP that needs no announcement, because a node or an API server has it.
    pub(crate) fn is_lent(&self, address: IpAddr) -> bool {
        let found = self.pool(address).filter(|_| self.is_vip(address));
        found.is_some_and(|found| self.ownership.is_lent(address, found.pool))
    }

    /// The gateways on this node's subnets and each subnet's network and broadcast addresses, with their owners.
    pub(crate) fn gateways_and_subnet_ends(&self) -> impl Iterator<Item = (IpAddr, Owner)> + '_ {
        self.ownership.around()
    }

    /// This node's name.
    pub(crate) fn me(&self) -> &str {
        &self.me
    }

    /// This node's Node object.
    pub(crate) fn own_node(&self) -> Option<&Node> {
        self.nodes.get(&self.me).map(AsRef::as_ref)
    }

    /// The Node objects, by name.
    pub(crate) fn nodes(&self) -> &BTreeMap<String, Arc<Node>> {
        &self.nodes
    }

    /// A VIP's pool and advertisements. If a pool change left the VIP outside all pools, returns the pool that its Service got it from. If
    /// that pool is gone, returns the pool from before the change, as long as a Service from then has the VIP. For an externalIP, only a
    /// pool that contains it counts.
    pub(crate) fn pool(&self, address: IpAddr) -> Option<PoolInForce<'_>> {
        if self.is_external_ip(address) {
            let mut found = self.pools.of(address)?;
            found
                .advertisements
                .retain(|_| external_ips::is_unrestricted(found.pool, address));
            return Some(found);
        }
        let from = |service: &Service| {
            let name = service.allocated_from.as_deref()?;
            self.pools.named(name)
        };
        let given = self.services(address).find_map(from);
        // Pools may overlap, so prefer the pool from which the Service's IP was allocated.
        if given
            .as_ref()
            .is_some_and(|given| given.pool.contains(address))
        {
            return given;
        }
        let previous = || self.previous.of(address);
        self.pools.of(address).or(given).or_else(previous)
    }

    /// The implicit advertisement for an IP outside all pools. Only an externalIP on one of this node's LANs has one.
    pub(crate) fn implied_advertisement(&self, address: IpAddr) -> Option<&L2Advertisement> {
        self.external_ips.advertisement(address)
    }
}

/// Records that a VIP was added or removed. Opposite transitions cancel out.
fn record(moved: &mut Moved, (address, has_come): Transition) {
    let (same, opposite) = if has_come {
        (&mut moved.added, &mut moved.removed)
    } else {
        (&mut moved.removed, &mut moved.added)
    };
    if !opposite.remove(&address) {
        same.insert(address);
    }
}
