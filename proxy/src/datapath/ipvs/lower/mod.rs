//! Lowers plans to IPVS virtual servers, addresses on `kube-ipvs0` and nftables elements. Each plan is lowered separately ([`service`]).
//! This module combines the results and counts how many Services need an address or an element.
//!
//! Lowering makes no decision that a plan could contain. It ignores the kernel's state, except to avoid reusing a mark that is still in use
//! and to keep draining real servers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::uncount;
use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::small_set::SmallSet;

use crate::datapath::kernel::Observed;
use crate::datapath::rules::set;
use crate::linux::Op;
use crate::linux::ipvs::{VirtualServer, VirtualServerId};
use crate::linux::nft::rule::{Element, ElementKey, Key};
use crate::plan::ranges::FamilyRanges;
use crate::plan::{Planned, ServicePlan, Update};
use crate::state::FailedEndpoints;

pub mod affinity;
mod class;
pub mod ipvs;
pub mod leaving;
pub mod marks;
pub mod nft;
pub mod service;

use affinity::AffinityLimit;
use ipvs::Wanted;
use leaving::{Clock, Leaving};
use marks::Marks;
use nft::Item;
use service::{LoweredService, Schedulers};

/// The kernel objects that a change may have affected. A diff compares only these objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Touched {
    /// The affected Service IPs.
    pub addresses: BTreeSet<IpAddr>,
    /// The affected IPVS virtual servers.
    pub servers: BTreeSet<VirtualServerId>,
    /// The keys of the affected nftables elements, by set name.
    pub elements: BTreeMap<&'static str, BTreeSet<ElementKey>>,
    /// The affected Services, each with its new plan if it has one.
    pub services: Planned,
}

impl Touched {
    /// Marks a Service's IPs, virtual servers and nftables elements as possibly changed.
    fn service(&mut self, service: &LoweredService) {
        self.addresses.extend(service.addresses());
        self.servers.extend(service.servers().keys());
        self.items(service.elements());
        service
            .vips()
            .for_each(|(set, vip)| self.element(set, &vip));
    }

    fn items<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        for (set, element) in items {
            self.element(set, element);
        }
    }

    /// Marks all kernel objects and Services in `other` as affected.
    pub fn extend(&mut self, mut other: Self) {
        self.addresses.append(&mut other.addresses);
        self.servers.append(&mut other.servers);
        for (set, mut keys) in other.elements {
            self.elements.entry(set).or_default().append(&mut keys);
        }
        for (key, plan) in other.services {
            let known = self.services.entry(key).or_default();
            *known = plan.or(known.take());
        }
    }

    /// Marks the kernel object that `op` changes as affected.
    pub fn object_of(&mut self, op: &Op) {
        match op {
            Op::AddAddress(addr) | Op::DelAddress(addr) => _ = self.addresses.insert(*addr),
            Op::SetVirtualServer(VirtualServer { id, .. })
            | Op::DelVirtualServer(id)
            | Op::SetRealServer(id, _)
            | Op::DelRealServer(id, _) => _ = self.servers.insert(*id),
            Op::AddElement(set, element) | Op::DelElement(set, element) => {
                self.element(set, element);
            }
        }
    }

    /// Whether the kernel object that `op` changes is marked as affected.
    pub fn has_object_of(&self, op: &Op) -> bool {
        match op {
            Op::AddAddress(addr) | Op::DelAddress(addr) => self.addresses.contains(addr),
            Op::SetVirtualServer(VirtualServer { id, .. })
            | Op::DelVirtualServer(id)
            | Op::SetRealServer(id, _)
            | Op::DelRealServer(id, _) => self.servers.contains(id),
            Op::AddElement(set, element) | Op::DelElement(set, element) => {
                let keys = self.elements.get(set);
                keys.is_some_and(|keys| keys.contains(&element.key))
            }
        }
    }

    /// Marks one nftables element as affected.
    pub fn element(&mut self, set: &'static str, element: &Element) {
        let keys = self.elements.entry(set).or_default();
        if !keys.contains(&element.key) {
            keys.insert(element.key.clone());
        }
    }
}

/// The desired kernel state for all Services.
#[derive(Debug, Clone)]
pub struct Lowered {
    services: BTreeMap<ObjectKey, LoweredService>,
    /// The Services that use each Service IP.
    users: BTreeMap<IpAddr, SmallSet<ObjectKey>>,
    /// Reference counts of the shared and node-wide nftables elements. A virtual server's own elements are stored with its Service.
    shared: BTreeMap<&'static str, BTreeMap<Element, usize>>,
    owners: BTreeMap<VirtualServerId, ObjectKey>,
    globals: BTreeSet<Item>,
    marks: Marks,
    /// The Services that are waiting for a free firewall mark for `externalTrafficPolicy: Local`.
    unmarked: BTreeSet<ObjectKey>,
    /// The allocator of the firewall marks for session affinity.
    sticky: Marks,
    without_affinity_marks: BTreeSet<ObjectKey>,
    /// The names of the schedulers that are missing from the kernel. Services that request one get the default scheduler.
    lacking: BTreeSet<&'static str>,
    /// The configured default scheduler.
    configured: Scheduler,
    leaving: Leaving,
    cached: BTreeSet<IpAddr>,
}

impl Lowered {
    /// Creates an empty desired state that allocates firewall marks from `marks`.
    pub fn new(marks: Range<u32>) -> Self {
        let sticky = super::rules::affinity::MARKS;
        Self {
            services: BTreeMap::new(),
            users: BTreeMap::new(),
            shared: BTreeMap::new(),
            owners: BTreeMap::new(),
            globals: BTreeSet::new(),
            marks: Marks::new(marks.start..marks.end.min(sticky.start)),
            unmarked: BTreeSet::new(),
            sticky: Marks::new(marks.start.max(sticky.start)..marks.end.min(sticky.end)),
            without_affinity_marks: BTreeSet::new(),
            lacking: BTreeSet::new(),
            configured: Scheduler::ROUND_ROBIN,
            leaving: Leaving::default(),
            cached: BTreeSet::new(),
        }
    }

    /// Replaces the set of schedulers that are known to be missing from the kernel. Returns the Services whose desired
    /// state must be recomputed.
    pub fn set_lacking(&mut self, lacking: BTreeSet<&'static str>) -> BTreeSet<ObjectKey> {
        let before = std::mem::replace(&mut self.lacking, lacking);
        let changed: BTreeSet<&str> = before
            .symmetric_difference(&self.lacking)
            .copied()
            .collect();
        if changed.is_empty() {
            return BTreeSet::new();
        }
        let all = changed.contains(self.configured.name);
        let concerned =
            |s: &LoweredService| all || s.wanted().is_some_and(|s| changed.contains(s.name));
        let services = self.services.iter().filter(|(_, s)| concerned(s));
        services.map(|(key, _)| key.clone()).collect()
    }

    /// The ClusterIPs whose port 53 is left to a node-local DNS cache.
    pub(super) fn cached(&self) -> &BTreeSet<IpAddr> {
        &self.cached
    }

    /// Replaces the set of ClusterIPs that node-local DNS caches serve. The caller must recompute the desired state of
    /// the affected Services.
    pub(super) fn set_cached(&mut self, cached: BTreeSet<IpAddr>) {
        self.cached = cached;
    }

    /// The scheduler of Services that name none: the configured one, or round robin if the kernel lacks that.
    pub fn usual(&self) -> Scheduler {
        if self.lacking.contains(self.configured.name) {
            Scheduler::ROUND_ROBIN
        } else {
            self.configured
        }
    }

    /// A virtual server that should use the missing `scheduler`, for testing whether the kernel has that scheduler now.
    pub fn trial(&self, scheduler: &str) -> Option<VirtualServer> {
        let mut all = self.services.values();
        all.find_map(|service| {
            let wanted = service.wanted().unwrap_or(self.configured);
            let wanted = Some(wanted).filter(|wanted| wanted.name == scheduler)?;
            let mut servers = service.servers().values();
            let server =
                servers.find(|s| matches!(s.server.id, VirtualServerId::Address { .. }))?;
            Some(ipvs::with(server.server.clone(), wanted))
        })
    }

    /// The IPVS schedulers that are missing from the kernel.
    pub fn lacking(&self) -> &BTreeSet<&'static str> {
        &self.lacking
    }

    /// Remembers the firewall marks that the previous agent assigned. Call it before the first [`Lowered::update`].
    pub fn adopt(&mut self, held: &Observed) {
        self.marks.adopt(held, &[set::mark]);
        self.sticky.adopt(
            held,
            &[
                set::sticky,
                set::endpoint,
                set::affinity_server,
                set::affinity_server_inside,
            ],
        );
    }

    /// Frees the previous agent's firewall marks that no Service port has reused. Call this once every Service's desired state is computed.
    pub fn adopted(&mut self) {
        self.marks.settled();
        self.sticky.settled();
    }

    /// Makes the draining endpoints on Down nodes due for removal.
    pub(super) fn end_dead_drains(&mut self, failed: &FailedEndpoints, now: Instant) {
        if !failed.is_empty() {
            self.leaving.end_dead_drains(failed, now);
        }
    }

    /// The next drain deadline of a removed endpoint.
    pub fn next_leaver(&self) -> Option<Instant> {
        self.leaving.next()
    }

    /// The Services with an endpoint whose drain deadline has passed. The caller must recompute their desired state.
    pub fn left(&self, now: Instant) -> BTreeSet<ObjectKey> {
        self.leaving.due(now)
    }

    /// The Services that are waiting for a firewall mark, if one is now free. The caller must recompute their desired state.
    pub fn unmarked(&self, held: &Observed) -> impl Iterator<Item = ObjectKey> + '_ {
        let waiting = [
            (&self.unmarked, &self.marks),
            (&self.without_affinity_marks, &self.sticky),
        ];
        let lucky =
            waiting.map(|(keys, marks)| (!keys.is_empty() && marks.any_free(held)).then_some(keys));
        lucky.into_iter().flatten().flatten().cloned()
    }

    /// Recomputes the desired state of the Services that are in `update`, reached a drain deadline or can now get a firewall mark. `plan`
    /// looks up their plans. Returns the affected kernel objects.
    pub fn take_in(
        &mut self,
        update: Update,
        plan: impl Fn(&ObjectKey) -> Option<Arc<ServicePlan>>,
        configured: Scheduler,
        held: &Observed,
        clock: Clock,
    ) -> Touched {
        let (mut touched, mut planned) = (Touched::default(), update.services);
        if let Some(ranges) = &update.ranges {
            self.set_ranges(ranges, &mut touched);
        }
        for key in self.left(clock.now).into_iter().chain(self.unmarked(held)) {
            planned.entry(key).or_insert_with_key(&plan);
        }
        self.update(planned, configured, held, clock, &mut touched);
        touched
    }

    /// Recomputes the desired state of the `planned` Services, and adds the affected kernel objects to `touched`.
    pub fn update(
        &mut self,
        planned: Planned,
        configured: Scheduler,
        held: &Observed,
        clock: Clock,
        touched: &mut Touched,
    ) {
        // Compute the new desired state of all changed Services, including their firewall marks, before replacing any old state.
        let mut outputs = Vec::new();
        self.configured = configured;
        let schedulers = Schedulers {
            usual: self.usual(),
            lacking: &self.lacking,
        };
        for (key, plan) in &planned {
            let output = match plan {
                Some(plan) => {
                    let marks = &mut self.marks;
                    let mut output =
                        service::lower(key, plan, schedulers, &self.cached, marks, held);
                    self.leaving.keep(key, plan, &mut output, held, clock);
                    output.add_affinity(key, plan, &mut self.sticky, held);
                    Some(output)
                }
                None => {
                    self.marks.keep(key, &BTreeSet::new());
                    self.sticky.keep(key, &BTreeSet::new());
                    self.leaving.remove(key);
                    None
                }
            };
            outputs.push((key, output));
        }
        // Remove all old Service states before adding new ones, because a virtual server may move from one Service to another.
        for key in planned.keys() {
            if let Some(old) = self.services.remove(key) {
                touched.service(&old);
                self.forget(key, &old);
            }
        }
        for (key, output) in outputs {
            if let Some(output) = output {
                touched.service(&output);
                self.add(key, &output);
                self.services.insert(key.clone(), output);
            }
        }
        touched.services.extend(planned);
    }

    /// Sets the CIDRs that belong to no single Service, such as the pod and ClusterIP ranges.
    pub fn set_ranges(&mut self, ranges: &[FamilyRanges], touched: &mut Touched) {
        let globals: BTreeSet<Item> = ranges.iter().flat_map(nft::globals).collect();
        let old = std::mem::replace(&mut self.globals, globals.clone());
        touched.items(old.iter().chain(&globals));
        self.forget_items(&old);
        self.add_items(&globals);
    }

    /// All objects that should be in the kernel.
    pub fn everything(&self) -> Touched {
        let mut all = self.touch(self.services.keys());
        all.items(&self.globals);
        all
    }

    /// All kernel objects that these Services need.
    pub fn touch<'a>(&self, keys: impl IntoIterator<Item = &'a ObjectKey>) -> Touched {
        let mut touched = Touched::default();
        for (key, service) in keys
            .into_iter()
            .filter_map(|key| self.services.get_key_value(key))
        {
            touched.service(service);
            touched.services.insert(key.clone(), None);
        }
        touched
    }

    /// The desired kernel state of each Service.
    pub fn services(&self) -> impl Iterator<Item = (&ObjectKey, &LoweredService)> {
        self.services.iter()
    }

    /// Whether a Service IP should be local on this node.
    pub fn has_address(&self, addr: IpAddr) -> bool {
        self.users.contains_key(&addr)
    }

    /// The Services that use the IP `addr`.
    pub fn users(&self, addr: IpAddr) -> impl Iterator<Item = &ObjectKey> {
        self.users.get(&addr).into_iter().flatten()
    }

    /// The desired state of the virtual server `id`, including its real servers.
    pub fn server(&self, id: &VirtualServerId) -> Option<&Wanted> {
        self.services.get(self.owners.get(id)?)?.servers().get(id)
    }

    /// The Service of a virtual server.
    pub fn owner(&self, id: &VirtualServerId) -> Option<&ObjectKey> {
        self.owners.get(id)
    }

    /// The virtual server that a session affinity fwmark server belongs to. Any other `id` is returned unchanged.
    pub fn original(&self, id: VirtualServerId) -> VirtualServerId {
        let service = self.owner(&id).and_then(|key| self.service(key));
        service.and_then(|s| s.original(&id)).unwrap_or(id)
    }

    /// The Service of each virtual server. A Service appears once per virtual server.
    pub fn owners(&self) -> impl Iterator<Item = &ObjectKey> {
        self.owners.values()
    }

    /// The virtual server after the given one, wrapping around. `None` if there is none.
    pub fn server_after(&self, id: Option<&VirtualServerId>) -> Option<VirtualServerId> {
        let after = id.and_then(|id| {
            let mut rest = self.owners.range((Bound::Excluded(*id), Bound::Unbounded));
            rest.next()
        });
        after
            .or_else(|| self.owners.first_key_value())
            .map(|(id, _)| *id)
    }

    /// The desired element under `key` in a set or map.
    pub fn element(&self, set: &str, key: &ElementKey) -> Option<Cow<'_, Element>> {
        if let Some(Key::Addr(addr)) = key.parts().next()
            && let (of, vip) = nft::vip(addr)
            && of == set
        {
            return self.has_address(addr).then_some(Cow::Owned(vip));
        }
        if let Some((addr, protocol, port)) = key.server() {
            let owner = self.owners.get(&ipvs::address_id((addr, port, protocol)))?;
            return self
                .services
                .get(owner)?
                .element(set, key)
                .map(Cow::Borrowed);
        }
        let first = Element {
            key: key.clone(),
            value: None,
        };
        let (element, _) = self.shared.get(set)?.range(first..).next()?;
        (element.key == *key).then_some(Cow::Borrowed(element))
    }

    /// The desired kernel state of one Service.
    pub fn service(&self, key: &ObjectKey) -> Option<&LoweredService> {
        self.services.get(key)
    }

    fn add(&mut self, key: &ObjectKey, service: &LoweredService) {
        if !service.unmarked().is_empty() {
            self.unmarked.insert(key.clone());
        }
        if service.loose() == Some(AffinityLimit::NoMarks) {
            self.without_affinity_marks.insert(key.clone());
        }
        for addr in service.addresses() {
            self.users.entry(*addr).or_default().insert(key.clone());
        }
        for id in service.servers().keys() {
            self.owners.insert(*id, key.clone());
        }
        self.add_items(service.elements());
    }

    fn forget(&mut self, key: &ObjectKey, service: &LoweredService) {
        self.unmarked.remove(key);
        self.without_affinity_marks.remove(key);
        for addr in service.addresses() {
            if let Some(users) = self.users.get_mut(addr) {
                users.remove(key);
                if users.is_empty() {
                    self.users.remove(addr);
                }
            }
        }
        for id in service.servers().keys() {
            self.owners.remove(id);
        }
        self.forget_items(service.elements());
    }

    fn add_items<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        for (set, element) in shared(items) {
            let elements = self.shared.entry(set).or_default();
            *elements.entry(element.clone()).or_default() += 1;
        }
    }

    fn forget_items<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        for (set, element) in shared(items) {
            let Some(elements) = self.shared.get_mut(set) else {
                continue;
            };
            uncount(elements, element);
        }
    }
}

impl AsRef<Self> for Lowered {
    fn as_ref(&self) -> &Self {
        self
    }
}

/// Filters `items` to the nftables elements whose key is not a virtual server's.
fn shared<'a>(items: impl IntoIterator<Item = &'a Item>) -> impl Iterator<Item = &'a Item> {
    let all = items.into_iter();
    all.filter(|(_, element)| element.key.server().is_none())
}
