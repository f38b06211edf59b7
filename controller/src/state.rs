//! What is known (Services and pools), and which Services a change affects. The only decision made here is which pools are in
//! force.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::bgp::BgpObjects;
use ferrolb_api::change::Change;
use ferrolb_api::crd::{AddressRange, L2Advertisement};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::ownership::{Owner, Ownership, Place, is_api};
use ferrolb_api::problem::{Cause, Owned, Problem};
use ferrolb_api::view::{EndpointSlice, Node, Pod, Service};
use ferrolb_api::{Labels, ObjectKey};
use ipnet::IpNet;

use crate::assignment::Assignments;
use crate::pool::definition::{Definition, Definitions};
use crate::pool::eligible::Namespaces;
use crate::pool::{Pools, warning};

mod unreadable;
use unreadable::Unreadable;

/// Configuration that does not come from objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// Handle only Services of this `loadBalancerClass`; `None`: only those without a class.
    pub class: Option<String>,
    /// Ranges for ClusterIPs; the family of the first one is the primary family. If empty, ClusterIPs are not managed here.
    pub service_cidrs: Vec<IpNet>,
    /// Nobody configured these ranges. Then pools may lie in them, and ClusterIPs give way.
    pub service_cidrs_are_assumed: bool,
    /// Where API servers answer.
    pub api_servers: Vec<SocketAddr>,
    /// The namespace from which a cluster delivers the pools. `None`: everything comes from a folder of manifests.
    pub pool_namespace: Option<String>,
    /// What the statuses of the pools listed as recently used when this controller took over.
    pub recently_used: Vec<AddressRange>,
    /// What the last controller could have given, as of this start (`cluster::known`). `None`: that is not known.
    pub known: Option<Vec<(AddressRange, String)>>,
}

/// Which Services must be decided again.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dirty {
    /// All Services: pools changed.
    pub all: bool,
    /// These Services.
    pub services: BTreeSet<ObjectKey>,
    /// Those that wait for any address, because an address in a pool has lost an owner.
    pub waiting: bool,
}

impl Dirty {
    /// All Services.
    pub fn everything() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// Whether there is nothing to decide.
    pub fn is_empty(&self) -> bool {
        !self.all && !self.waiting && self.services.is_empty()
    }
}

/// Services, pools and settings.
#[derive(Debug, Clone, Default)]
pub struct State {
    settings: Settings,
    services: BTreeMap<ObjectKey, Arc<Service>>,
    definitions: Definitions,
    pools: Pools,
    /// Only for warnings: the speaker decides what is announced.
    advertisements: BTreeMap<ObjectKey, Arc<L2Advertisement>>,
    bgp: BgpObjects,
    nodes: BTreeMap<String, Arc<Node>>,
    /// They tell which addresses pods and API servers have.
    slices: BTreeMap<ObjectKey, Arc<EndpointSlice>>,
    /// Only a folder of manifests has them. A cluster shows the pods that no Service selects in the pod ranges of its Nodes.
    pods: BTreeMap<ObjectKey, Arc<Pod>>,
    namespaces: Namespaces,
    /// Owners of addresses outside this load balancer. ClusterIPs are missing, because the allocator decides on them.
    ownership: Ownership,
    /// Problems of refused pools, then warnings about the others.
    problems: Vec<Problem>,
    /// How many pools are refused.
    refused: usize,
    unreadable: Unreadable,
    /// Addresses that a host was found to have, and that a Service keeps all the same.
    established: BTreeSet<IpAddr>,
    keep_absent: bool,
    /// Services whose removal was seen while absent ones are kept or may be in a file that could not be read.
    removed: BTreeSet<ObjectKey>,
    /// Services that are absent here, and that most of the other members may still have.
    elsewhere: BTreeSet<ObjectKey>,
    /// Most of the other members may have other pools.
    are_pools_disputed: bool,
    dirty: Dirty,
}

impl State {
    /// Starts with nothing known.
    pub fn new(settings: Settings) -> Self {
        let owned = match settings.service_cidrs_are_assumed {
            true => &[],
            false => &settings.service_cidrs[..],
        };
        Self {
            ownership: Ownership::new(&settings.api_servers, owned),
            settings,
            ..Self::default()
        }
    }

    /// Names the addresses that Services had before this start. If pools overlap, each address stays in the pool that it came from.
    pub fn used(&mut self, assignments: &Assignments) {
        self.pools.used(
            assignments,
            self.settings.known.as_deref().unwrap_or_default(),
        );
    }

    /// Applies one change. Kinds that are not relevant here are ignored.
    pub fn apply(&mut self, change: &Change) {
        self.apply_all([change]);
    }

    /// Applies changes that take effect together. Which pools are in force is decided once, so that of two new overlapping pools
    /// the same one is refused regardless of their order.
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

    /// Records a change; returns whether it affected the pools, or owners of addresses that may be in them.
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
                let places = self.ownership.set_node(old.as_deref(), Some(node));
                return self.owners_moved(&places) || first;
            }
            Change::Remove(Kind::Node, key) => {
                let old = self.nodes.remove(key.name());
                let places = self.ownership.set_node(old.as_deref(), None);
                return self.owners_moved(&places) || self.nodes.is_empty();
            }
            Change::Upsert(Object::EndpointSlice(slice)) => {
                let old = self.slices.insert(slice.key.clone(), Arc::clone(slice));
                return self.endpoints_moved(old.as_deref(), Some(slice));
            }
            Change::Remove(Kind::EndpointSlice, key) => {
                let old = self.slices.remove(key);
                return self.endpoints_moved(old.as_deref(), None);
            }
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

    /// Records which external addresses a Service lists, what another load balancer gave it, and whether its ClusterIPs concern a pool.
    /// Returns whether the other load balancer's addresses concern one.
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
        // It may list fewer addresses now, or share them on other terms.
        self.dirty.waiting |= external(old).iter().any(in_pool);
        let (before, after) = (cluster(old), cluster(new));
        // If ClusterIPs are assigned here, none of them comes from a pool.
        if before != after && self.settings.service_cidrs.is_empty() {
            self.dirty.all |= before.iter().chain(after).any(in_pool);
        }
        let concerned = places.iter().any(|place| self.pools.touches(place));
        self.dirty.waiting |= concerned;
        concerned
    }

    /// Records the labels of a namespace, or that it is gone; returns whether that concerns a pool.
    fn namespace_moved(&mut self, name: &str, labels: Option<Labels>) -> bool {
        let concerned = self.namespaces.set(name, labels) && self.pools.select_namespaces();
        self.dirty.all |= concerned;
        concerned
    }

    /// Sets the addresses at which the members listen, by address.
    pub fn set_members(&mut self, members: BTreeMap<IpAddr, String>) {
        let places = self.ownership.set_members(members);
        if self.owners_moved(&places) {
            self.renew_pools();
        }
    }

    /// Records who a node found to have an address, or that nobody has it.
    pub fn set_found(&mut self, ip: IpAddr, owner: Option<Owner>) {
        let places = self.ownership.set_found(ip, owner);
        if self.owners_moved(&places) {
            self.renew_pools();
        }
    }

    /// Notes which addresses pods and API servers have now; returns whether that concerns a pool.
    fn endpoints_moved(
        &mut self,
        old: Option<&EndpointSlice>,
        new: Option<&EndpointSlice>,
    ) -> bool {
        let places = self.ownership.set_slice(old, new);
        if old.or(new).is_some_and(is_api) {
            return self.owners_moved(&places);
        }
        self.pods_moved(&places)
    }

    /// Notes which addresses a Pod has now; returns whether that concerns a pool.
    fn pod_moved(&mut self, old: Option<&Pod>, new: Option<&Pod>) -> bool {
        let places = self.ownership.set_pod(old, new);
        // A Service may ask for one of these.
        self.dirty.waiting |= !places.is_empty();
        self.pods_moved(&places)
    }

    /// Notes that pods came or left there; returns whether that concerns a pool.
    fn pods_moved(&mut self, places: &[Place]) -> bool {
        // A pod takes its address from no Service, but may leave one that a Service waits for.
        let cidrs = &self.settings.service_cidrs;
        let waited_for = |place: &Place| match place {
            Place::Address(ip) => cidrs.iter().any(|cidr| cidr.contains(ip)),
            Place::Range(_) => true,
        };
        self.dirty.waiting |= places
            .iter()
            .any(|p| self.pools.touches(p) || waited_for(p));
        // The warning about a pool names a range of pods instead of each pod.
        let is_named = |place: &&Place| match place {
            Place::Address(ip) => self.ownership.pod_range(*ip).is_none(),
            Place::Range(_) => true,
        };
        let mut named = places.iter().filter(is_named);
        named.any(|place| self.pools.touches(place))
    }

    /// Notes that owners changed there; returns whether that concerns a pool.
    fn owners_moved(&mut self, places: &[Place]) -> bool {
        // A Service may ask for one of these, or wait for it as its ClusterIP.
        self.dirty.waiting |= !places.is_empty();
        let concerned = places.iter().any(|place| self.pools.touches(place));
        self.dirty.all |= concerned;
        concerned
    }

    fn renew_pools(&mut self) {
        let definitions: Vec<Definition> = self.definitions.iter().cloned().collect();
        let (pools, mut problems) = self.pools.renew(&definitions);
        // While a pool is refused, addresses outside the pools are left alone.
        self.dirty.all |= pools != self.pools || problems != self.refusals();
        self.refused = problems.len();
        problems.extend(warning::owned_addresses(&pools, &self.ownership));
        let advertisements = self.advertisements.values();
        // A cluster always has namespaces and nodes.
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

    /// The warnings about pools that no advertisement selects, for somebody who knows the advertisements. They are not among the
    /// problems, because a pool is often created a moment before its advertisement.
    pub fn unadvertised(&self) -> impl Iterator<Item = Problem> + '_ {
        warning::unadvertised(
            &self.pools,
            &self.advertisements,
            &self.bgp,
            &self.ownership,
        )
    }

    /// Takes in the source's problems: which pools could not be read, and which Services. Addresses outside the known pools are then
    /// left alone, and so are the assignments of these Services.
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

    /// Why there is no pool at all, and what to do.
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

    /// Why the first of the pools that are not in force is not, and what to do.
    pub(crate) fn broken_pool(&self) -> Option<String> {
        self.unreadable.why_first().or_else(|| {
            let first = self.refusals().first()?;
            Some(format!("{} is refused: correct it", first.subject))
        })
    }

    /// Why a pool of this name is not in force although an object defines it, and what to do.
    pub(crate) fn why_not(&self, pool: &str) -> Option<String> {
        self.unreadable.why(pool).or_else(|| {
            let (kind, key) = &self
                .definitions
                .iter()
                .find(|d| d.pool.key.name() == pool)?
                .object;
            Some(format!("{kind} {key} is refused: correct it"))
        })
    }

    /// Whether a pool was refused or may be missing.
    pub(crate) fn may_lack_pools(&self) -> bool {
        self.refused > 0 || self.unreadable.may_have_assigned()
    }

    /// Keeps the assignments of Services that were never seen here.
    ///
    /// Copies of the manifests reach the nodes at different times. A newly elected allocator may be the last node to see a
    /// Service that already has its address. It keeps such assignments for a while before it treats the Services as deleted.
    pub fn keep_absent(&mut self) {
        self.keep_absent = true;
        self.removed.clear();
    }

    /// Treats absent Services as deleted again. Those with an assignment are decided next.
    pub fn free_absent(&mut self, assignments: &Assignments) {
        self.keep_absent = false;
        self.removed.clear();
        let assigned = assignments.keys();
        let absent = assigned.filter(|key| !self.services.contains_key(*key));
        self.dirty.services.extend(absent.cloned());
    }

    /// Keeps the assignment of each given Service that is absent here, until [`State::confirm`] says that it is deleted.
    pub fn await_majority<'a>(&mut self, services: impl Iterator<Item = &'a ObjectKey>) {
        let absent = services.filter(|key| !self.services.contains_key(*key));
        self.elsewhere.extend(absent.cloned());
    }

    /// Applies the view of the majority of members: which absent Services they lack too, and whether they have the same pools. Returns
    /// whether the allocator has work.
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

    /// Whether most members may have other pools than this one.
    pub(crate) fn are_pools_disputed(&self) -> bool {
        self.are_pools_disputed
    }

    /// Whether an absent Service keeps its assignment, because it may only be unreadable, or missing on this member alone.
    pub(crate) fn keeps(&self, absent: &ObjectKey) -> bool {
        let may_exist = self.keep_absent || self.unreadable.file().is_some();
        self.elsewhere.contains(absent)
            || self.unreadable.has_service(absent)
            || may_exist && !self.removed.contains(absent)
    }

    /// Settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Whether no API server assigns ClusterIPs and node ports.
    pub(crate) fn is_standalone(&self) -> bool {
        !self.settings.service_cidrs.is_empty()
    }

    /// All Services.
    pub fn services(&self) -> &BTreeMap<ObjectKey, Arc<Service>> {
        &self.services
    }

    /// The labels of the namespaces.
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The pools in force.
    pub fn pools(&self) -> &Pools {
        &self.pools
    }

    /// Whether a pool is not in force as it is written, because of a mistake in it.
    pub fn is_stale(&self) -> bool {
        self.refused > 0 || self.unreadable.has_pools()
    }

    /// The name of a pool that has this address as it is written, whether or not the pool is in force.
    pub fn offered(&self, ip: IpAddr) -> Option<&str> {
        let mut pools = self.definitions.iter().map(|definition| &definition.pool);
        let pool = pools.find(|pool| pool.ranges.iter().any(|r| r.first <= ip && ip <= r.last))?;
        Some(pool.key.name())
    }

    /// Notes whether a Service keeps the address if a host has it too.
    pub(crate) fn set_established(&mut self, ip: IpAddr, is: bool) {
        match is {
            true => self.established.insert(ip),
            false => self.established.remove(&ip),
        };
    }

    pub(crate) fn is_established(&self, ip: IpAddr) -> bool {
        self.established.contains(&ip)
    }

    /// Lets a Service be decided again although it has not changed.
    pub(crate) fn touch(&mut self, service: ObjectKey) {
        self.dirty.services.insert(service);
    }

    /// Whether a pool in force lends the address of a node or an API server to Services.
    #[doc(hidden)]
    pub fn is_lent(&self, ip: IpAddr) -> bool {
        let pool = self.pools.containing(ip);
        pool.is_some_and(|pool| self.ownership.is_lent(ip, pool))
    }

    /// Whether no pool has the address, although there are pools.
    pub fn is_outside(&self, ip: IpAddr) -> bool {
        !self.pools.is_empty() && self.pools.containing(ip).is_none() && self.offered(ip).is_none()
    }

    /// Whether no controller can have given an address that a status shows at the start.
    pub fn is_forged(&self, ip: IpAddr) -> bool {
        let unknown =
            |known: &Vec<(AddressRange, _)>| !known.iter().any(|(range, _)| range.contains(ip));
        self.is_outside(ip) && self.settings.known.as_ref().is_some_and(unknown)
    }

    /// The first addresses of the pool that belong to somebody else, if there are any, and how many there are.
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

    /// The owners of addresses outside this load balancer, except for ClusterIPs.
    pub fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Problems of the pools that were refused, and warnings about addresses in pools that belong to somebody else.
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Marks Services that must be decided again.
    pub fn decide_again(&mut self, services: BTreeSet<ObjectKey>) {
        self.dirty.services.extend(services);
    }

    /// What must be decided since the last call.
    pub fn take_dirty(&mut self) -> Dirty {
        mem::take(&mut self.dirty)
    }
}
