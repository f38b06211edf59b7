//! The allocator's inputs (Services and pools), and the Services that each change affects. The only decision made here is which pools are
//! active.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::bgp::BgpObjects;
use ferrolb_api::change::Change;
use ferrolb_api::crd::{AddressRange, L2Advertisement};
use ferrolb_api::endpoints::EndpointIndex;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::{Owner, Ownership, Place, is_api};
use ferrolb_api::problem::{Cause, Owned, Problem};
use ferrolb_api::view::{EndpointSlice, Node, Pod, Service, TrafficPolicy};
use ferrolb_api::{Labels, ObjectKey};
use ipnet::IpNet;

use crate::assignment::Assignments;
use crate::node_ips::scope::{NodeIpScope, uses_node_ips};
use crate::pool::definition::{Definition, Definitions};
use crate::pool::eligible::Namespaces;
use crate::pool::{Pools, warning};

mod unreadable;
use unreadable::Unreadable;

/// Allocator settings that do not come from watched objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// Handle only Services of this `loadBalancerClass`; `None`: only those without a class.
    pub class: Option<String>,
    /// Ranges for ClusterIPs; the family of the first one is the primary family. If empty, ClusterIPs are not managed here.
    pub service_cidrs: Vec<IpNet>,
    /// Whether `service_cidrs` are defaults rather than configured. Pools may then overlap them, and take precedence over ClusterIPs.
    pub service_cidrs_are_assumed: bool,
    /// The IPs and ports of the API servers.
    pub api_servers: Vec<SocketAddr>,
    /// The namespace that pools are read from. `None` if all objects come from a manifest directory.
    pub pool_namespace: Option<String>,
    /// The pools' `status.recentlyUsed` ranges at the time this controller became leader.
    pub recently_used: Vec<AddressRange>,
    /// The ranges that the previous controller could have assigned from, with their pools (`cluster::known`). `None` if unavailable.
    pub known: Option<Vec<(AddressRange, String)>>,
}

/// The Services that the next allocation pass must visit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dirty {
    /// Whether every Service must be revisited, for example after a pool change.
    pub all: bool,
    /// The individual Services that changed.
    pub services: BTreeSet<ObjectKey>,
    /// Whether to retry the Services that wait for any free IP, because a pod, host or other user has released one.
    pub waiting: bool,
}

impl Dirty {
    /// Marks all Services as dirty.
    pub fn everything() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// Whether no Service needs an allocation pass.
    pub fn is_empty(&self) -> bool {
        !self.all && !self.waiting && self.services.is_empty()
    }
}

/// The allocator's inputs: Services, pools and settings.
#[derive(Debug, Clone, Default)]
pub struct State {
    settings: Settings,
    services: BTreeMap<ObjectKey, Arc<Service>>,
    definitions: Definitions,
    pools: Pools,
    /// The L2Advertisements, used only for warnings. The speaker decides which VIPs to announce.
    advertisements: BTreeMap<ObjectKey, Arc<L2Advertisement>>,
    bgp: BgpObjects,
    nodes: BTreeMap<String, Arc<Node>>,
    nodes_version: u64,
    node_ip_scope: NodeIpScope,
    /// EndpointSlices, which supply the IPs of pods and API servers.
    slices: EndpointIndex,
    /// Pods, which only a manifest directory supplies. In a cluster, the Nodes' pod CIDRs cover the pods that no Service selects.
    pods: BTreeMap<ObjectKey, Arc<Pod>>,
    namespaces: Namespaces,
    /// The IPs that nodes, pods, LAN hosts and other load balancers use. Excludes ClusterIPs, which the allocator tracks.
    ownership: Ownership,
    /// The errors of rejected pools, followed by configuration warnings.
    problems: Vec<Problem>,
    /// The number of leading entries in `problems` that are errors of rejected pools.
    refused: usize,
    unreadable: Unreadable,
    /// VIPs that a Service keeps even though a LAN host was found using them.
    established: BTreeSet<IpAddr>,
    keep_absent: bool,
    /// The Services that this node saw being deleted from its manifests. Their IPs are released without the grace period for Services whose
    /// manifests may not have arrived yet.
    removed: BTreeSet<ObjectKey>,
    /// Services that are missing from this node's manifests, but that a majority of agents may still have.
    elsewhere: BTreeSet<ObjectKey>,
    /// Whether a majority of agents may have different pools from this node.
    are_pools_disputed: bool,
    dirty: Dirty,
}

impl State {
    /// Creates an empty state.
    pub fn new(settings: Settings) -> Self {
        let owned = if settings.service_cidrs_are_assumed {
            &[]
        } else {
            &settings.service_cidrs[..]
        };
        Self {
            ownership: Ownership::new(&settings.api_servers, owned),
            settings,
            ..Self::default()
        }
    }

    /// Sets which Services get node IPs. Call this before applying any change. Unstable.
    #[doc(hidden)]
    pub fn with_node_ips(mut self, scope: NodeIpScope) -> Self {
        self.node_ip_scope = scope;
        self
    }

    /// Records the VIPs that Services had before startup. If pools overlap, each VIP stays in the pool that it came from.
    pub fn used(&mut self, assignments: &Assignments) {
        self.pools.used(
            assignments,
            self.settings.known.as_deref().unwrap_or_default(),
        );
    }

    /// Applies one object change. Ignores kinds that the allocator does not use.
    pub fn apply(&mut self, change: &Change) {
        self.apply_all([change]);
    }

    /// Applies changes that take effect together. Which pools are active is decided once, so that of two new overlapping pools the same one
    /// is refused regardless of their order.
    pub fn apply_all<'a>(&mut self, changes: impl IntoIterator<Item = &'a Change>) {
        let mut changed = false;
        for change in changes {
            if BgpObjects::reads(change.kind()) {
                self.bgp.apply(change);
            }
            changed |= self.note(change) || change.kind().is_bgp();
        }
        if changed {
            self.renew_pools();
        }
    }

    /// Records an object change. Returns true if the active pools and their warnings must be recomputed.
    fn note(&mut self, change: &Change) -> bool {
        match change {
            Change::Upsert(Object::Service(service)) => {
                self.removed.remove(&service.key);
                self.elsewhere.remove(&service.key);
                self.dirty.services.insert(service.key.clone());
                let old = self
                    .services
                    .insert(service.key.clone(), Arc::clone(service));
                return self.owns(&service.key, old.as_deref(), Some(service));
            }
            Change::Remove(Kind::Service, key) => {
                if let Some(old) = self.services.remove(key) {
                    self.dirty.services.insert(key.clone());
                    if self.keep_absent || self.unreadable.file().is_some() {
                        self.removed.insert(key.clone());
                    }
                    return self.owns(key, Some(&old), None);
                }
            }
            Change::Upsert(Object::Node(node)) => {
                let first = self.nodes.is_empty();
                let old = self.nodes.insert(node.name.clone(), Arc::clone(node));
                self.nodes_version += u64::from(old.as_ref() != Some(node));
                let places = self.ownership.set_node(old.as_deref(), Some(node));
                return self.owners_moved(&places) || first;
            }
            Change::Remove(Kind::Node, key) => {
                let old = self.nodes.remove(key.name());
                self.nodes_version += 1;
                let places = self.ownership.set_node(old.as_deref(), None);
                return self.owners_moved(&places) || self.nodes.is_empty();
            }
            Change::Upsert(Object::EndpointSlice(slice)) => {
                return self.set_slice(&slice.key, Some(slice));
            }
            Change::Remove(Kind::EndpointSlice, key) => return self.set_slice(key, None),
            Change::Upsert(Object::Pod(pod)) => {
                let old = self.pods.insert(pod.key.clone(), Arc::clone(pod));
                return self.pod_moved(old.as_deref(), Some(pod));
            }
            Change::Remove(Kind::Pod, key) => {
                let old = self.pods.remove(key);
                return self.pod_moved(old.as_deref(), None);
            }
            Change::Upsert(Object::ServiceCidr(range)) => {
                let places = self
                    .ownership
                    .set_service_cidr(&range.name, Some(&range.cidrs));
                return self.owners_moved(&places);
            }
            Change::Remove(Kind::ServiceCidr, key) => {
                let places = self.ownership.set_service_cidr(key.name(), None);
                return self.owners_moved(&places);
            }
            Change::Upsert(Object::Namespace(namespace)) => {
                let labels = Some(namespace.labels.clone());
                return self.namespace_moved(&namespace.name, labels);
            }
            Change::Remove(Kind::Namespace, key) => {
                return self.namespace_moved(key.name(), None);
            }
            Change::Upsert(Object::L2Advertisement(advertisement)) => {
                let key = advertisement.key.clone();
                let old = self.advertisements.insert(key, Arc::clone(advertisement));
                return old.as_ref() != Some(advertisement);
            }
            Change::Remove(Kind::L2Advertisement, key) => {
                return self.advertisements.remove(key).is_some();
            }
            Change::Upsert(Object::IpAddressPool(pool)) => {
                self.definitions.set_pool(pool);
                return true;
            }
            Change::Upsert(Object::LegacyConfig(config)) => {
                self.definitions.set_legacy(config);
                self.dirty.all |= self
                    .unreadable
                    .set_legacy(&config.key, Some(&config.broken));
                return true;
            }
            Change::Remove(kind, key) => {
                if *kind == Kind::LegacyConfig && self.unreadable.set_legacy(key, None) {
                    self.dirty.all = true;
                }
                return self.definitions.remove(*kind, key);
            }
            Change::Upsert(_) => {}
        }
        false
    }

    /// Records a Service's `externalIPs` and any VIPs from another load balancer, and marks all Services as dirty if a changed ClusterIP is
    /// in a pool. Returns whether the other load balancer's VIPs overlap a pool.
    fn owns(&mut self, key: &ObjectKey, old: Option<&Service>, new: Option<&Service>) -> bool {
        let class = self.settings.class.as_deref();
        let places = self.ownership.set_foreign(key, old, new, class);
        fn external(service: Option<&Service>) -> &[IpAddr] {
            service.map_or(&[], |s| &s.external_ips)
        }
        fn cluster(service: Option<&Service>) -> &[IpAddr] {
            service.map_or(&[], |s| &s.cluster_ips)
        }
        let in_pool = |ip: &IpAddr| self.pools.containing(*ip).is_some();
        // Retry pending Services if the changed Service had an external IP in a pool: that IP may now be free or shareable.
        self.dirty.waiting |= external(old).iter().any(in_pool);
        let (before, after) = (cluster(old), cluster(new));
        // A ClusterIP in a pool cannot be a VIP, so a change affects all Services. Only an API server assigns such ClusterIPs.
        if before != after && self.settings.service_cidrs.is_empty() {
            self.dirty.all |= before.iter().chain(after).any(in_pool);
        }
        let concerned = places.iter().any(|place| self.pools.overlaps(place));
        self.dirty.waiting |= concerned;
        concerned
    }

    /// Sets or removes a namespace's labels. Returns true if the labels changed and any pool selects namespaces by label.
    fn namespace_moved(&mut self, name: &str, labels: Option<Labels>) -> bool {
        let concerned = self.namespaces.set(name, labels) && self.pools.select_namespaces();
        self.dirty.all |= concerned;
        concerned
    }

    /// Records the IPs on which the agents listen, each with its node name.
    pub fn set_members(&mut self, members: BTreeMap<IpAddr, String>) {
        let places = self.ownership.set_members(members);
        if self.owners_moved(&places) {
            self.renew_pools();
        }
    }

    /// Records the conflicting user of `ip`, such as a LAN host, that a node detected. `None` clears the conflict.
    pub fn set_found(&mut self, ip: IpAddr, owner: Option<Owner>) {
        let places = self.ownership.set_found(ip, owner);
        if self.owners_moved(&places) {
            self.renew_pools();
        }
    }

    /// Stores or removes an EndpointSlice, and updates the pod and API server IPs. Returns whether a pool is affected.
    fn set_slice(&mut self, key: &ObjectKey, new: Option<&Arc<EndpointSlice>>) -> bool {
        let (before, after) = (self.slices.get(key), new.map(AsRef::as_ref));
        let places = self.ownership.set_slice(before, after);
        let is_of_api = before.or(after).is_some_and(is_api);
        let mut services = match new {
            Some(slice) => self.slices.upsert(Arc::clone(slice)),
            None => Vec::from_iter(self.slices.remove(key)),
        };
        let follows_endpoints =
            |s: &Arc<Service>| s.external_policy == TrafficPolicy::Local && uses_node_ips(self, s);
        services.retain(|key| self.services.get(key).is_some_and(follows_endpoints));
        self.dirty.services.extend(services);
        if is_of_api {
            return self.owners_moved(&places);
        }
        self.pods_moved(&places)
    }

    /// Updates the IPs of a changed Pod. Returns whether a pool is affected.
    fn pod_moved(&mut self, old: Option<&Pod>, new: Option<&Pod>) -> bool {
        let places = self.ownership.set_pod(old, new);
        // Retry pending Services, because one may be requesting an IP that the changed Pod has or had.
        self.dirty.waiting |= !places.is_empty();
        self.pods_moved(&places)
    }

    /// Handles pod IPs that appeared or disappeared in `places`. Returns whether a pool's warning may change.
    fn pods_moved(&mut self, places: &[Place]) -> bool {
        // A pod never evicts a Service from an IP, but may release an IP that a Service waits for.
        let cidrs = &self.settings.service_cidrs;
        let waited_for = |place: &Place| match place {
            Place::Address(ip) => cidrs.iter().any(|cidr| cidr.contains(ip)),
            Place::Range(_) => true,
        };
        self.dirty.waiting |= places
            .iter()
            .any(|p| self.pools.overlaps(p) || waited_for(p));
        // Skip pod IPs inside a pod CIDR: a pool's IP conflict warning lists the whole CIDR, so single pods cannot change the warning.
        let is_named = |place: &&Place| match place {
            Place::Address(ip) => self.ownership.pod_range(*ip).is_none(),
            Place::Range(_) => true,
        };
        let mut named = places.iter().filter(is_named);
        named.any(|place| self.pools.overlaps(place))
    }

    /// Marks Services as dirty after the nodes or hosts that use the IPs in `places` changed. Returns whether a pool is affected.
    fn owners_moved(&mut self, places: &[Place]) -> bool {
        // Retry pending Services, because one may be requesting an IP in `places` as its VIP or ClusterIP.
        self.dirty.waiting |= !places.is_empty();
        let concerned = places.iter().any(|place| self.pools.overlaps(place));
        self.dirty.all |= concerned;
        concerned
    }

    fn renew_pools(&mut self) {
        let definitions: Vec<Definition> = self.definitions.iter().cloned().collect();
        let (pools, mut problems) = self.pools.renew(&definitions);
        // Revisit all Services if the pools or their errors changed: a Service may keep a VIP outside the pools while a pool is rejected.
        self.dirty.all |= pools != self.pools || problems != self.refusals();
        self.refused = problems.len();
        problems.extend(warning::owned_addresses(&pools, &self.ownership));
        let advertisements = self.advertisements.values();
        // Only a manifest directory can be missing Namespace or Node objects.
        if self.settings.pool_namespace.is_none() && self.namespaces.is_empty() {
            problems.extend(warning::without_namespaces(&pools));
        }
        if self.settings.pool_namespace.is_none() && self.nodes.is_empty() {
            problems.extend(
                advertisements
                    .clone()
                    .filter_map(|a| warning::without_nodes(a)),
            );
        }
        problems.extend(advertisements.flat_map(|a| warning::unknown_pools(&pools, a)));
        problems.extend(self.bgp.problems());
        self.pools = pools;
        self.problems = problems;
    }

    /// The warnings about pools that no advertisement selects. Meaningful only if the caller has passed the advertisements to `apply`.
    /// `problems()` omits these warnings, because a pool is often created a moment before its advertisement.
    pub fn unadvertised(&self) -> impl Iterator<Item = Problem> + '_ {
        warning::unadvertised(
            &self.pools,
            &self.advertisements,
            &self.bgp,
            &self.ownership,
        )
    }

    /// Records which pools and Services could not be decoded. VIPs outside the known pools are then left alone, as are the assignments of
    /// the unreadable Services.
    pub fn set_unreadable(&mut self, problems: &[Problem]) {
        self.dirty
            .services
            .extend(self.unreadable.set_services(problems));
        if self.unreadable.set_pools(problems) {
            self.dirty.all = true;
            if self.unreadable.file().is_none() && !self.keep_absent {
                self.removed.clear();
            }
        }
    }

    /// The cause and fix to report when there is no active pool.
    pub(crate) fn no_pool(&self) -> String {
        if let Some(why) = self.broken_pool() {
            return why;
        }
        match (self.unreadable.file(), &self.settings.pool_namespace) {
            (Some(file), _) => {
                format!("there is no address pool, but {file} cannot be read: correct it")
            }
            (None, Some(namespace)) => format!(
                "there is no IPAddressPool in namespace {namespace}, and no pool in the ConfigMap {namespace}/config: add an IPAddressPool to that namespace, or, if another ConfigMap holds MetalLB's configuration, copy it there"
            ),
            (None, None) => "there is no address pool: add an IPAddressPool".to_owned(),
        }
    }

    /// The cause and fix for the first unreadable or rejected pool, if any.
    pub(crate) fn broken_pool(&self) -> Option<String> {
        self.unreadable.why_first().or_else(|| {
            let first = self.refusals().first()?;
            Some(format!("{} is refused: correct it", first.subject))
        })
    }

    /// The cause and fix if `pool` is defined but not active.
    pub(crate) fn pool_unavailable_reason(&self, pool: &str) -> Option<String> {
        self.unreadable.why(pool).or_else(|| {
            let (kind, key) = &self
                .definitions
                .iter()
                .find(|d| d.pool.key.name() == pool)?
                .object;
            Some(format!("{kind} {key} is refused: correct it"))
        })
    }

    /// Whether the active pools may be incomplete, because a pool was rejected or could not be read.
    pub(crate) fn may_be_missing_pools(&self) -> bool {
        self.refused > 0 || self.unreadable.may_have_assigned()
    }

    /// Keeps the assignments of Services that this node has never seen in its manifests.
    ///
    /// Copies of the manifests reach the nodes at different times. A newly elected allocator may be the last node to see a
    /// Service that already has its address. It keeps such assignments for a while before it treats the Services as deleted.
    pub fn keep_absent(&mut self) {
        self.keep_absent = true;
        self.removed.clear();
    }

    /// Ends the grace period for Services that are missing from this node's manifests: the next allocation pass releases their IPs.
    pub fn free_absent(&mut self, assignments: &Assignments) {
        self.keep_absent = false;
        self.removed.clear();
        let assigned = assignments.keys();
        let absent = assigned.filter(|key| !self.services.contains_key(*key));
        self.dirty.services.extend(absent.cloned());
    }

    /// Keeps the assignment of each given Service that is missing from this node's manifests, until [`State::confirm`] reports that it is
    /// deleted.
    pub fn await_majority<'a>(&mut self, services: impl Iterator<Item = &'a ObjectKey>) {
        let absent = services.filter(|key| !self.services.contains_key(*key));
        self.elsewhere.extend(absent.cloned());
    }

    /// Records which missing Services a majority of agents also consider deleted, and whether that majority has this node's pools. Returns
    /// true if an allocation pass is needed.
    pub fn confirm(
        &mut self,
        is_deleted: impl Fn(&ObjectKey) -> bool,
        are_pools_shared: bool,
    ) -> bool {
        let deleted = self.elsewhere.extract_if(.., |key| is_deleted(key));
        self.dirty.services.extend(deleted);
        if self.are_pools_disputed && are_pools_shared {
            self.dirty.all = true;
        }
        self.are_pools_disputed = !are_pools_shared;
        !self.dirty.is_empty()
    }

    /// Whether a majority of agents may have different pools from this node.
    pub(crate) fn are_pools_disputed(&self) -> bool {
        self.are_pools_disputed
    }

    /// Whether a Service that is missing from the input keeps its IPs. It does if its manifest may be unreadable, or missing only on this
    /// node.
    pub(crate) fn keeps(&self, absent: &ObjectKey) -> bool {
        let may_exist = self.keep_absent || self.unreadable.file().is_some();
        self.elsewhere.contains(absent)
            || self.unreadable.has_service(absent)
            || may_exist && !self.removed.contains(absent)
    }

    /// The allocator settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Whether ferrolb runs without an API server, and so assigns ClusterIPs and node ports itself.
    pub(crate) fn is_standalone(&self) -> bool {
        !self.settings.service_cidrs.is_empty()
    }

    /// All Services.
    pub fn services(&self) -> &BTreeMap<ObjectKey, Arc<Service>> {
        &self.services
    }

    /// Looks up a Node by name. Unstable.
    #[doc(hidden)]
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.get(name).map(AsRef::as_ref)
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(AsRef::as_ref)
    }

    /// A counter that rises whenever a Node changes.
    pub(crate) fn nodes_version(&self) -> u64 {
        self.nodes_version
    }

    pub(crate) fn node_ip_scope(&self) -> NodeIpScope {
        self.node_ip_scope
    }

    pub(crate) fn slices(&self) -> &EndpointIndex {
        &self.slices
    }

    /// The labels of the namespaces.
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The active pools.
    pub fn pools(&self) -> &Pools {
        &self.pools
    }

    /// Whether an error prevents a pool from being applied as written.
    pub fn is_stale(&self) -> bool {
        self.refused > 0 || self.unreadable.has_pools()
    }

    /// The name of a pool whose definition contains `ip`, whether or not the pool is active.
    pub fn offered(&self, ip: IpAddr) -> Option<&str> {
        let mut pools = self.definitions.iter().map(|definition| &definition.pool);
        let pool = pools.find(|pool| pool.ranges.iter().any(|r| r.first <= ip && ip <= r.last))?;
        Some(pool.key.name())
    }

    /// Sets whether a Service keeps the VIP even if a LAN host also uses it.
    pub(crate) fn set_established(&mut self, ip: IpAddr, is: bool) {
        if is {
            self.established.insert(ip)
        } else {
            self.established.remove(&ip)
        };
    }

    pub(crate) fn is_established(&self, ip: IpAddr) -> bool {
        self.established.contains(&ip)
    }

    /// Marks an unchanged Service as dirty.
    pub(crate) fn mark_dirty(&mut self, service: ObjectKey) {
        self.dirty.services.insert(service);
    }

    /// Whether `ip` is a node or API server IP that an active pool offers as a VIP.
    #[doc(hidden)]
    pub fn is_lent(&self, ip: IpAddr) -> bool {
        let pool = self.pools.containing(ip);
        pool.is_some_and(|pool| self.ownership.is_lent(ip, pool))
    }

    /// Whether `ip` is outside every defined pool. Always false if no pool is active.
    pub fn is_outside(&self, ip: IpAddr) -> bool {
        !self.pools.is_empty() && self.pools.containing(ip).is_none() && self.offered(ip).is_none()
    }

    /// Whether `ip`, found in a Service's status at startup, is outside both the current pools and the ranges that the previous controller
    /// recorded, so that no controller can have assigned it.
    pub fn is_forged(&self, ip: IpAddr) -> bool {
        let unknown =
            |known: &Vec<(AddressRange, _)>| !known.iter().any(|(range, _)| range.contains(ip));
        self.is_outside(ip) && self.settings.known.as_ref().is_some_and(unknown)
    }

    /// The first few of the pool's IPs that are in use elsewhere, and the total number of such entries. `None` if there are none.
    pub(crate) fn owned_in(&self, pool: &str) -> Option<(&[Owned], usize)> {
        let (object, field) = self.pools.source(pool)?;
        let warnings = self.problems.get(self.refused..).unwrap_or_default();
        warnings.iter().find_map(|problem| match &problem.cause {
            Cause::Owned { owned, number }
                if problem.field == field && problem.subject.object() == Some(object) =>
            {
                Some((&owned[..], *number))
            }
            _ => None,
        })
    }

    /// Problems of the pools that were refused.
    pub fn refusals(&self) -> &[Problem] {
        self.problems.get(..self.refused).unwrap_or_default()
    }

    /// The IPs that nodes, pods, LAN hosts and other load balancers use. Excludes ClusterIPs.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// The errors of rejected pools, followed by warnings, such as those about pool IPs in use elsewhere.
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Queues `services` for the next allocation pass.
    pub fn decide_again(&mut self, services: BTreeSet<ObjectKey>) {
        self.dirty.services.extend(services);
    }

    /// Returns and resets the set of dirty Services.
    pub fn take_dirty(&mut self) -> Dirty {
        mem::take(&mut self.dirty)
    }
}
