//! The IP allocator: assigns IPs incrementally, one batch of changes at a time, using an index of the Services that hold each IP.
//!
//! A batch runs in the same order as a full pass, but only for the affected Services and for those that could not be served
//! before:
//!
//! 1. Free the addresses of deleted Services.
//! 2. Assign ClusterIPs and node ports.
//! 3. Adopt existing assignments, Services with unchanged terms first: if a Service changes its ports so that it clashes with
//!    another, the changed one has to move.
//! 4. Place the Services that lack something, or whose request or pools changed: requested addresses first, then those that
//!    a manifest's status shows, then requested pools, then the rest, each ordered by key. Repeat while this frees something. A
//!    Service whose request cannot be met keeps what it has.
//!
//! No search walks a pool, and unchanged Services are not visited. A change of pools triggers a full pass.

mod arrivals;
mod cluster;
mod context;
mod cooldown;
mod decision;
mod exclusions;
mod index;
mod node_ports;
mod placement;
mod request;
mod search;
mod usage;
mod vacancies;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use arrivals::Arrivals;
use cluster::ClusterIps;
use context::Context;
use cooldown::Cooldowns;
use decision::Decision;
use exclusions::Exclusions;
use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::view::Service;
use index::Index;
use node_ports::NodePorts;
pub use node_ports::gets_node_ports;
use placement::{Batch, Placement};
pub use usage::{Count, Quota, Usage};

use crate::assignment::{Assignment, Assignments, moved};
use crate::outcome::{Desired, Outcome};
use crate::state::{Dirty, State};

/// A Service to reallocate, with its previous assignment.
type Open = (Arc<Service>, Arc<Assignment>);

/// Assigns VIPs, ClusterIPs and node ports to Services, with indexes that make incremental decisions cheap.
#[derive(Debug)]
pub struct Allocator {
    assignments: Assignments,
    outcomes: BTreeMap<ObjectKey, Outcome>,
    index: Index,
    cluster: ClusterIps,
    node_ports: NodePorts,
    arrivals: Arrivals,
    cooldowns: Cooldowns,
    /// Whether the indexes must be rebuilt from `assignments` by a full allocation pass.
    fresh: bool,
    /// Unserved Services that are retried in every batch: they request specific IPs, could swap VIPs with a Service in the batch, or are
    /// missing a ClusterIP or a node port.
    retry: BTreeSet<ObjectKey>,
    /// Pending Services that request no specific IP. They are retried when any VIP is freed.
    retry_when_freed: BTreeSet<ObjectKey>,
    /// Whether a VIP was freed since the last allocation pass.
    freed: bool,
    /// The ClusterIPs released since the last allocation pass by assignments that were made outside this allocator.
    left: Vec<IpAddr>,
}

impl Allocator {
    /// Creates an allocator from `existing` assignments. The first [`Allocator::decide`] visits every Service.
    pub fn new(existing: Assignments) -> Self {
        Self {
            assignments: existing,
            outcomes: BTreeMap::new(),
            index: Index::default(),
            cluster: ClusterIps::default(),
            node_ports: NodePorts::default(),
            arrivals: Arrivals::default(),
            cooldowns: Cooldowns::default(),
            fresh: true,
            retry: BTreeSet::new(),
            retry_when_freed: BTreeSet::new(),
            freed: false,
            left: Vec::new(),
        }
    }

    /// Sets the clock, without which VIP reuse delays are disabled. Returns true if a VIP has become free since the last `decide`.
    pub fn advance(&mut self, now: Instant) -> bool {
        self.freed |= self.cooldowns.advance(now);
        self.freed
    }

    /// The earliest time at which a released VIP's reuse delay can end.
    pub fn due(&self) -> Option<Instant> {
        self.cooldowns.due()
    }

    /// Restores a previous allocator's [`Allocator::recently_used`] ranges. Their unassigned IPs start a reuse delay with the first
    /// allocation pass.
    pub fn recall(&mut self, used: &[AddressRange]) {
        self.cooldowns.recall(used);
    }

    /// Replaces the assignments with those that the standalone agents agreed on. Returns the Services to pass to the next `decide`.
    #[must_use = "an unchanged assignment is missing from the index"]
    pub fn rebase(&mut self, agreed: &Assignments) -> BTreeSet<ObjectKey> {
        let moved = moved(&self.assignments, agreed);
        // If many assignments changed, rebuilding the indexes is cheaper than updating them per Service.
        if self.fresh || moved.len() > 16 + agreed.len() / 8 {
            self.fresh |= !moved.is_empty();
            for (key, old) in moved
                .iter()
                .filter_map(|k| self.assignments.get_key_value(k))
            {
                self.cooldowns.leave(&old.addresses, key);
            }
            self.assignments.clone_from(agreed);
            return BTreeSet::new();
        }
        let mut next = BTreeSet::new();
        for key in moved {
            let given = agreed.get(&key).map(|given| Assignment::clone(given));
            next.extend(self.observe(&key, given));
            next.insert(key);
        }
        next
    }

    /// Records an assignment for the Service `key` that was made elsewhere, such as one read from the API server. Returns the other
    /// Services whose VIPs or node ports it may affect. Mark them and `key` as dirty for the next `decide`.
    pub fn observe(&mut self, key: &ObjectKey, given: Option<Assignment>) -> Vec<ObjectKey> {
        let none = Assignment::default();
        let old = self.assignments.get(key).map_or(&none, AsRef::as_ref);
        let new = given.as_ref().unwrap_or(&none);
        if old.addresses != new.addresses {
            // Retry pending Services if a VIP was released. With quotas, also retry after a Service gains a VIP: other Services in its
            // namespace can share that VIP without using more quota.
            self.freed |= !old.addresses.is_empty() || self.index.has_quotas();
            self.cooldowns.leave(&old.addresses, key);
        }
        let mut touched = new.addresses.clone();
        if old.cluster_ips != new.cluster_ips {
            touched.extend(old.cluster_ips.iter().chain(&new.cluster_ips));
            self.left.extend(&old.cluster_ips);
        }
        let mut others = self.index.others(&touched, key);
        let numbers = new.node_ports.iter().filter_map(|port| port.number);
        let users = numbers.flat_map(|number| self.node_ports.users(number));
        others.extend(users.filter(|user| *user != key).cloned());
        // Remove the old IPs from the indexes now, because the next allocation pass no longer knows the old assignment.
        self.index.remove(&old.addresses, key);
        self.cluster.remove(&old.cluster_ips, key);
        self.node_ports.remove(key);
        self.arrivals.remove(old.arrival, key);
        match given {
            Some(given) => self.assignments.insert(key.clone(), Arc::new(given)),
            None => self.assignments.remove(key),
        };
        others
    }

    /// The VIPs, ClusterIPs and node ports currently assigned to each Service.
    pub fn assignments(&self) -> &Assignments {
        &self.assignments
    }

    /// The Services other than `key` that hold the VIP.
    pub fn holders(&self, ip: IpAddr, key: &ObjectKey) -> Vec<ObjectKey> {
        self.index.others(&[ip], key)
    }

    /// The Service for which a node port was chosen.
    pub fn node_port_holder(&self, number: u16) -> Option<&ObjectKey> {
        self.node_ports.holder(number)
    }

    /// The allocation result of each Service, with its reason.
    pub fn outcomes(&self) -> &BTreeMap<ObjectKey, Outcome> {
        &self.outcomes
    }

    /// A snapshot of all assignments, outcomes and problems.
    pub fn desired(&self, state: &State) -> Desired {
        let of_services = self.outcomes.iter().filter_map(|(k, o)| o.problem(k));
        Desired {
            assignments: self.assignments.clone(),
            outcomes: self.outcomes.clone(),
            problems: state
                .problems()
                .iter()
                .cloned()
                .chain(of_services)
                .collect(),
        }
    }

    /// The usage of each pool, by name.
    pub fn usage(&self, state: &State) -> BTreeMap<String, Usage> {
        usage::of_pools(state, &self.index, &self.cooldowns)
    }

    /// The quota usage of each namespace that the pool lists or that holds its IPs, sorted by namespace.
    pub fn quotas(&self, pool: &IpAddressPool) -> Vec<Quota> {
        usage::quotas(pool, &self.index)
    }

    /// The pool's IPs that are assigned or in their reuse delay. Empty if the pool has no reuse delay. The next allocator needs both kinds,
    /// because a Service may be deleted while no allocator runs.
    pub fn recently_used(&self, pool: &IpAddressPool) -> Vec<AddressRange> {
        usage::recently_used(pool, &self.index, &self.cooldowns)
    }

    /// Runs an allocation pass over the dirty Services. Returns the Services whose assignment or outcome changed.
    pub fn decide(&mut self, state: &State, dirty: &Dirty) -> BTreeSet<ObjectKey> {
        let moving = dirty.services.union(&self.retry);
        let given = moving.clone().filter_map(|key| {
            let given = self.assignments.get(key)?;
            // A Service that is only being retried keeps its ClusterIPs, unless it requests different ones.
            let names_others = || {
                let named = state.services().get(key).map(|s| &s.cluster_ips);
                named.is_some_and(|named| !named.is_empty() && *named != given.cluster_ips)
            };
            (dirty.services.contains(key) || names_others()).then_some(given)
        });
        let given = given.flat_map(|given| &given.cluster_ips);
        // A released ClusterIP that lies in a pool becomes available to any Service, so all Services must be revisited.
        let crosses = |ip: &IpAddr| state.pools().containing(*ip).is_some();
        let all = dirty.all || self.fresh || given.chain(&self.left).any(crosses);
        let scope: BTreeSet<ObjectKey> = if all {
            self.index = Index::new(state.pools());
            self.cluster = ClusterIps::default();
            self.node_ports = NodePorts::default();
            self.arrivals = Arrivals::default();
            self.cooldowns.shorten(state.pools());
            let known = state.services().keys();
            known
                .chain(self.assignments.keys())
                .chain(self.outcomes.keys())
                .cloned()
                .collect()
        } else if dirty.is_empty() && !self.freed {
            return BTreeSet::new();
        } else {
            moving.cloned().collect()
        };
        self.fresh = false;
        self.left.clear();

        let mut changed = BTreeSet::new();
        let (open, mut freed) = self.open(state, scope, all, &mut changed);
        let (mut batch, contested) = self.assign_cluster_ips(state, open);
        freed |= self.adopt(state, &mut batch) | std::mem::take(&mut self.freed) | dirty.waiting;
        let may_free = |d: &Decision| d.pending().is_some() && !d.addresses().is_empty();
        if freed || batch.values().any(may_free) {
            self.reopen_waiting(state, &mut batch);
        }
        Placement::new(state, &mut self.index, &self.cluster, &mut self.cooldowns).run(&mut batch);
        // A Service may just have released a VIP that another Service requests as its ClusterIP.
        let mut refused = batch.values().flat_map(Decision::refused_cluster_ips);
        let again = refused.any(|ip| contested.contains(ip) && !self.index.holds(*ip));
        changed.extend(self.close(state, batch));
        if again {
            let waiting = true;
            changed.extend(self.decide(
                state,
                &Dirty {
                    waiting,
                    ..Dirty::default()
                },
            ));
        }
        changed
    }

    fn context<'a>(&'a self, state: &'a State) -> Context<'a> {
        Context::new(state, &self.index, &self.cluster, &self.cooldowns)
    }

    /// Removes the Services in `scope` from the indexes, and forgets the deleted ones. Returns the Services to reallocate, and whether a
    /// VIP was freed.
    fn open(
        &mut self,
        state: &State,
        scope: BTreeSet<ObjectKey>,
        all: bool,
        changed: &mut BTreeSet<ObjectKey>,
    ) -> (Vec<Open>, bool) {
        let (mut open, mut freed) = (Vec::new(), false);
        for key in scope {
            let old = self.assignments.get(&key).cloned().unwrap_or_default();
            self.cooldowns.leave(&old.addresses, &key);
            if !all {
                self.index.remove(&old.addresses, &key);
                self.cluster.remove(&old.cluster_ips, &key);
                self.node_ports.remove(&key);
                self.arrivals.remove(old.arrival, &key);
            }
            self.retry.remove(&key);
            self.retry_when_freed.remove(&key);
            match state.services().get(&key) {
                Some(service) => open.push((service.clone(), old)),
                None if state.keeps(&key) => {
                    self.index.insert(&old.addresses, &key, None);
                    self.cluster.insert(&old.cluster_ips, &key);
                    self.node_ports.insert(&old.node_ports, &key);
                    self.arrivals.insert(old.arrival, &key);
                }
                None => {
                    freed |= !old.addresses.is_empty();
                    let had = self.assignments.remove(&key).is_some();
                    if self.outcomes.remove(&key).is_some() || had {
                        changed.insert(key);
                    }
                }
            }
        }
        (open, freed)
    }

    /// Assigns the ClusterIPs and node ports. Also returns the requested ClusterIPs that are in use as VIPs.
    fn assign_cluster_ips(&mut self, state: &State, open: Vec<Open>) -> (Batch, BTreeSet<IpAddr>) {
        // The VIPs of the Services being reallocated are temporarily out of the VIP index.
        let moving = open.iter().flat_map(|(_, old)| &old.addresses);
        let exclusions = Exclusions::new(state, &self.index, moving.copied().collect());
        let named = open.iter().flat_map(|(service, _)| &service.cluster_ips);
        let contested = named
            .copied()
            .filter(|ip| exclusions.is_load_balancer_address(*ip))
            .collect();
        let services: Vec<_> = open
            .iter()
            .map(|(service, old)| (&**service, &old.cluster_ips[..]))
            .collect();
        let granted = self
            .cluster
            .assign(&services, &state.settings().service_cidrs, &exclusions);
        let services = open.iter().filter(|_| state.is_standalone());
        let services: Vec<_> = services
            .map(|(service, old)| (&**service, &old.node_ports[..]))
            .collect();
        let mut numbered = self.node_ports.assign(&services).into_iter();
        let mut batch = Batch::new();
        for ((service, old), granted) in open.into_iter().zip(granted) {
            let (key, ports) = (service.key.clone(), numbered.next().unwrap_or_default());
            batch.insert(key, Decision::new(service, old, granted, ports));
        }
        (batch, contested)
    }

    /// Restores each Service's previous VIPs, and checks them against its request. Returns true if a VIP may have become free or shareable.
    fn adopt(&mut self, state: &State, batch: &mut Batch) -> bool {
        let mut order: Vec<&mut Decision> = batch.values_mut().collect();
        order.sort_by_cached_key(|decision| decision.adoption_order(state));
        let mut freed = false;
        for decision in order {
            freed |= decision.adopt(state, &mut self.index);
        }
        for decision in batch.values_mut() {
            decision.find_clash(state, &self.index);
            decision.evaluate(self.context(state));
        }
        freed
    }

    /// Adds the Services that wait for any free VIP to `batch`. Their current VIPs stay in the index.
    fn reopen_waiting(&mut self, state: &State, batch: &mut Batch) {
        for key in std::mem::take(&mut self.retry_when_freed) {
            let Some(service) = state.services().get(&key) else {
                continue;
            };
            let old = self.assignments.get(&key).cloned().unwrap_or_default();
            self.cooldowns.leave(&old.addresses, &key);
            let mut decision = Decision::unchanged(service.clone(), old);
            decision.evaluate(self.context(state));
            batch.entry(key).or_insert(decision);
        }
    }

    /// Stores the results of an allocation pass. Returns the Services whose assignment or outcome changed.
    fn close(&mut self, state: &State, batch: Batch) -> Vec<ObjectKey> {
        let next = self
            .arrivals
            .next(batch.values().filter_map(Decision::arrival));
        let mut changed = Vec::new();
        for (key, decision) in batch {
            let decided = decision.finish(state, &mut self.arrivals, next);
            if decided.retry {
                self.retry.insert(key.clone());
            }
            if decided.retry_when_freed {
                self.retry_when_freed.insert(key.clone());
            }
            let before = match decided.assignment {
                Some(assignment) => self.assignments.insert(key.clone(), assignment),
                None => self.assignments.remove(&key),
            };
            if self.outcomes.get(&key) != Some(&decided.outcome)
                || self.assignments.get(&key) != before.as_ref()
            {
                self.outcomes.insert(key.clone(), decided.outcome);
                changed.push(key);
            }
        }
        changed
    }
}
