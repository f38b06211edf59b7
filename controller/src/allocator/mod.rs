//! The allocator: decides Services incrementally, one batch of changes at a time, using an index of the holders of addresses.
//!
//! A batch runs in the same order as a full pass, but only for the affected Services and for those that could not be served
//! before:
//!
//! 1. Free the addresses of deleted Services.
//! 2. Assign ClusterIPs.
//! 3. Adopt existing assignments, Services with unchanged terms first: if a Service changes its ports so that it clashes with
//!    another, the changed one has to move.
//! 4. Place the Services that lack something, or whose request or pools changed: requested addresses first, then requested
//!    pools, then the rest, each ordered by key. Repeat while this frees something. A Service whose request cannot be met keeps
//!    what it has.
//!
//! No search walks a pool, and unchanged Services are not visited. A change of pools triggers a full pass.

mod arrivals;
mod barred;
mod cluster;
mod ground;
mod index;
mod place;
mod request;
mod resting;
mod seek;
mod usage;
mod vacancies;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Instant;

use arrivals::Arrivals;
use barred::Barred;
use cluster::ClusterIps;
use ferrolb_api::ObjectKey;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::reason::Reason;
use ground::Ground;
use index::Index;
use place::keeps;
use request::{Source, list};
use resting::Resting;
pub use usage::{Count, Quota, Usage};
use work::{Stand, Work};

use crate::assignment::{Assignment, Assignments, moved};
use crate::outcome::{Desired, Outcome};
use crate::state::{Dirty, State};

/// Assignments, with the index that makes incremental decisions cheap.
#[derive(Debug)]
pub struct Allocator {
    assignments: Assignments,
    outcomes: BTreeMap<ObjectKey, Outcome>,
    index: Index,
    cluster: ClusterIps,
    arrivals: Arrivals,
    resting: Resting,
    /// The index does not contain the assignments yet.
    fresh: bool,
    /// Unserved Services that are retried in every batch: they request addresses by name, could exchange theirs with a Service of the
    /// batch, or lack a ClusterIP.
    retry: BTreeSet<ObjectKey>,
    /// Unserved Services that would accept any address; retried when one is freed.
    retry_when_freed: BTreeSet<ObjectKey>,
    /// An address was freed since the last pass.
    freed: bool,
    /// What no longer is the ClusterIP of a Service that was observed since the last pass.
    left: Vec<IpAddr>,
}

impl Allocator {
    /// Starts from these assignments. The first [`Allocator::decide`] is a full pass.
    pub fn new(existing: Assignments) -> Self {
        Self {
            assignments: existing,
            outcomes: BTreeMap::new(),
            index: Index::default(),
            cluster: ClusterIps::default(),
            arrivals: Arrivals::default(),
            resting: Resting::default(),
            fresh: true,
            retry: BTreeSet::new(),
            retry_when_freed: BTreeSet::new(),
            freed: false,
            left: Vec::new(),
        }
    }

    /// Sets the clock for the reuse delays; without it, there are none. Returns whether an address has become free since the last
    /// pass, so that another pass is due.
    pub fn advance(&mut self, now: Instant) -> bool {
        self.freed |= self.resting.advance(now);
        self.freed
    }

    /// When a reuse delay may end next.
    pub fn due(&self) -> Option<Instant> {
        self.resting.due()
    }

    /// Names what [`Allocator::recently_used`] of an earlier allocator returned. The reuse delay of those addresses that no Service
    /// has begins with the first pass.
    pub fn recall(&mut self, used: &[AddressRange]) {
        self.resting.recall(used);
    }

    /// Continues from these assignments, on which the members agreed. Returns the Services to decide next.
    #[must_use = "what is not decided again is missing in the index"]
    pub fn rebase(&mut self, agreed: &Assignments) -> BTreeSet<ObjectKey> {
        let moved = moved(&self.assignments, agreed);
        // A full pass costs less than many single steps.
        if self.fresh || moved.len() > 16 + agreed.len() / 8 {
            self.fresh |= !moved.is_empty();
            for (key, old) in moved
                .iter()
                .filter_map(|k| self.assignments.get_key_value(k))
            {
                self.resting.leave(&old.addresses, key);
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

    /// Adopts what somebody else decided for a Service: a node that follows an API learns the assignments from there. Decide that
    /// Service next, and those that this returns: they hold one of its addresses, or what was or becomes its ClusterIP.
    pub fn observe(&mut self, key: &ObjectKey, given: Option<Assignment>) -> Vec<ObjectKey> {
        let none = Assignment::default();
        let old = self.assignments.get(key).map_or(&none, AsRef::as_ref);
        let new = given.as_ref().unwrap_or(&none);
        if old.addresses != new.addresses {
            // Beyond its quota a namespace still shares what it has, and now it may have more.
            self.freed |= !old.addresses.is_empty() || self.index.has_quotas();
            self.resting.leave(&old.addresses, key);
        }
        let mut touched = new.addresses.clone();
        if old.cluster_ips != new.cluster_ips {
            touched.extend(old.cluster_ips.iter().chain(&new.cluster_ips));
            self.left.extend(&old.cluster_ips);
        }
        let others = self.index.others(&touched, key);
        // Its old addresses leave the indexes now, because the next pass no longer knows the old assignment.
        self.index.remove(&old.addresses, key);
        self.cluster.remove(&old.cluster_ips, key);
        self.arrivals.remove(old.arrival, key);
        match given {
            Some(given) => self.assignments.insert(key.clone(), Arc::new(given)),
            None => self.assignments.remove(key),
        };
        others
    }

    /// The current assignments.
    pub fn assignments(&self) -> &Assignments {
        &self.assignments
    }

    /// The other Services that have the address.
    pub fn holders(&self, ip: IpAddr, key: &ObjectKey) -> Vec<ObjectKey> {
        self.index.others(&[ip], key)
    }

    /// The outcome for every Service.
    pub fn outcomes(&self) -> &BTreeMap<ObjectKey, Outcome> {
        &self.outcomes
    }

    /// Assignments and outcomes, with the problems.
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

    /// Decides everything that is dirty. Returns the Services whose assignment or outcome changed.
    pub fn decide(&mut self, state: &State, dirty: &Dirty) -> BTreeSet<ObjectKey> {
        let moving = dirty.services.union(&self.retry);
        let given = moving.clone().filter_map(|key| {
            let given = self.assignments.get(key)?;
            // One that only waits keeps its ClusterIPs, unless it names others.
            let names_others = || {
                let named = state.services().get(key).map(|s| &s.cluster_ips);
                named.is_some_and(|named| !named.is_empty() && *named != given.cluster_ips)
            };
            (dirty.services.contains(key) || names_others()).then_some(given)
        });
        let given = given.flat_map(|given| &given.cluster_ips);
        // If one of these gives up a ClusterIP that is in a pool, any Service may get that address.
        let crosses = |ip: &IpAddr| state.pools().containing(*ip).is_some();
        let all = dirty.all || self.fresh || given.chain(&self.left).any(crosses);
        let scope: BTreeSet<ObjectKey> = if all {
            self.index = Index::new(state.pools());
            self.cluster = ClusterIps::default();
            self.arrivals = Arrivals::default();
            self.resting.shorten(state.pools());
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
        let (mut work, mut freed) = self.open(state, scope, all, &mut changed);
        let balanced = self.cluster_ips(state, &mut work);
        freed |= self.adopt(state, &mut work) | std::mem::take(&mut self.freed) | dirty.waiting;
        let may_free = work
            .values()
            .any(|w| matches!(w.stand, Stand::Seeking(..)) && !w.addresses.is_empty());
        if freed || may_free {
            self.reopen_waiting(state, &mut work);
        }
        self.resting.begin(state.pools());
        self.place_all(state, &mut work);
        self.resting.end(&self.index, state.pools());
        let left = |w: &Work| {
            let owned = w
                .cluster_problem
                .as_ref()
                .is_some_and(|o| o.reason == Reason::AddressOwned);
            let mut had = w
                .service
                .cluster_ips
                .iter()
                .filter(|ip| balanced.contains(ip));
            owned && had.any(|ip| !self.index.holds(*ip))
        };
        let again = work.values().any(left);
        let next = self.arrivals.next(&work);
        for (key, w) in work {
            if self.close(state, &key, w, next) {
                changed.insert(key);
            }
        }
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

    fn ground<'a>(&'a self, state: &'a State) -> Ground<'a> {
        Ground {
            index: &self.index,
            cluster: &self.cluster,
            resting: &self.resting,
            state,
        }
    }

    /// Takes the Services in scope out of the index and finishes those that are deleted. Returns whether this freed something.
    fn open(
        &mut self,
        state: &State,
        scope: BTreeSet<ObjectKey>,
        all: bool,
        changed: &mut BTreeSet<ObjectKey>,
    ) -> (BTreeMap<ObjectKey, Work>, bool) {
        let (mut work, mut freed) = (BTreeMap::new(), false);
        for key in scope {
            let old = self.assignments.get(&key).cloned().unwrap_or_default();
            self.resting.leave(&old.addresses, &key);
            if !all {
                self.index.remove(&old.addresses, &key);
                self.cluster.remove(&old.cluster_ips, &key);
                self.arrivals.remove(old.arrival, &key);
            }
            self.retry.remove(&key);
            self.retry_when_freed.remove(&key);
            match state.services().get(&key) {
                Some(service) => {
                    work.insert(key, Work::new(service.clone(), old));
                }
                None if state.keeps(&key) => {
                    self.index.insert(&old.addresses, &key, None);
                    self.cluster.insert(&old.cluster_ips, &key);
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
        (work, freed)
    }

    /// Assigns the ClusterIPs. Returns the addresses that Services name as their ClusterIPs and that are load-balancer addresses.
    fn cluster_ips(
        &mut self,
        state: &State,
        work: &mut BTreeMap<ObjectKey, Work>,
    ) -> BTreeSet<IpAddr> {
        for w in work.values_mut() {
            w.cluster_ips = self.cluster.adopt(&w.service, &w.old.cluster_ips);
        }
        let cidrs = &state.settings().service_cidrs;
        // Those of the Services in scope are not in the index now.
        let moving = work.values().flat_map(|w| &w.old.addresses);
        let moving = moving.copied().collect();
        let barred = Barred {
            state,
            index: &self.index,
            moving,
        };
        let named = work.values().flat_map(|w| &w.service.cluster_ips);
        let balanced = named.copied().filter(|ip| barred.balances(*ip)).collect();
        // Granting one requested address can free another that a different Service requests.
        let mut progress = true;
        while progress {
            progress = false;
            for w in work.values_mut().filter(|w| cluster::has_any(&w.service)) {
                if w.service.cluster_ips.is_empty() || w.service.cluster_ips == w.cluster_ips {
                    continue;
                }
                w.cluster_problem = self
                    .cluster
                    .grant(&w.service, &mut w.cluster_ips, &barred)
                    .err();
                progress |= w.cluster_problem.is_none();
            }
        }
        let waiting = work.values().filter(|w| w.cluster_problem.is_some());
        let waiting: Vec<_> = waiting.map(|w| Arc::clone(&w.service)).collect();
        let circle = self.cluster.circle(&waiting, &barred);
        for service in &circle {
            if let Some(w) = work.get_mut(&service.key) {
                self.cluster.remove(&w.cluster_ips, &service.key);
                w.cluster_ips.clear();
            }
        }
        for service in &circle {
            if let Some(w) = work.get_mut(&service.key) {
                let granted = self.cluster.grant(service, &mut w.cluster_ips, &barred);
                w.cluster_problem = granted.err();
            }
        }
        for w in work.values_mut().filter(|w| cluster::has_any(&w.service)) {
            if w.service.cluster_ips.is_empty() {
                w.cluster_problem = self
                    .cluster
                    .fill(&w.service, &mut w.cluster_ips, cidrs, &barred)
                    .err();
            }
        }
        balanced
    }

    /// Adopts existing assignments and finds the Services that need other addresses. Returns whether this made room for others.
    fn adopt(&mut self, state: &State, work: &mut BTreeMap<ObjectKey, Work>) -> bool {
        let mut freed = false;
        let mut order: Vec<(bool, ObjectKey)> = Vec::new();
        for (key, w) in work.iter_mut() {
            if w.is_anothers(state) {
                // An address that another load balancer shows is in use, whether or not it comes from these pools.
                w.addresses = w.service.vips().collect();
                self.index.insert(&w.addresses, key, None);
                freed |= w.old.addresses != w.addresses;
            } else if w.refusal_of_type(state).is_some() {
                freed |= !w.old.addresses.is_empty();
            } else if !w.old.addresses.is_empty() {
                order.push((w.old.terms != w.terms.fingerprint(), key.clone()));
            }
        }
        order.sort();
        for (changed, key) in order {
            let Some(w) = work.get_mut(&key) else {
                continue;
            };
            if changed
                && self
                    .index
                    .clash_of(&w.old.addresses, &key, &w.terms)
                    .is_some()
            {
                freed = true;
                continue;
            }
            // A waiting Service may be compatible with the changed terms.
            freed |= changed;
            self.index
                .insert(&w.old.addresses, &key, Some(w.terms.clone()));
            w.addresses.clone_from(&w.old.addresses);
            w.pool.clone_from(&w.old.pool);
        }
        // Services that clash at this point both had the address before. To take it from either would be a guess.
        for (key, w) in work.iter_mut() {
            if !w.is_anothers(state) {
                let clash = self.index.clash_of(&w.addresses, key, &w.terms);
                w.clash = clash.map(|(reason, holder)| (reason, holder.clone()));
            }
        }
        let ground = self.ground(state);
        for w in work.values_mut() {
            w.judge(ground);
        }
        freed
    }

    /// Records the result. Returns whether anything changed.
    fn close(&mut self, state: &State, key: &ObjectKey, mut w: Work, next: NonZeroU32) -> bool {
        let arrival = self.arrivals.place(&w, next);
        w.cluster_ips.shrink_to_fit();
        w.addresses.shrink_to_fit();
        if w.clash.is_some() || w.may_exchange(state) {
            self.retry.insert(key.clone());
        }
        if w.would_complete(state.pools()) {
            self.retry_when_freed.insert(key.clone());
        }
        let named_in_vain = !w.service.cluster_ips.is_empty() && cluster::has_any(&w.service);
        let outcome = match w.stand {
            Stand::None(outcome) => outcome,
            Stand::Good => Outcome::new(
                Reason::Allocated,
                "",
                format!(
                    "has {} from pool {}",
                    list(&w.addresses),
                    w.pool.as_deref().unwrap_or_default()
                ),
            ),
            Stand::Refused(outcome) => keeps(
                outcome,
                &w.addresses,
                w.pool.as_deref(),
                w.evicted.as_ref(),
                state.pools(),
            ),
            Stand::Seeking(request, why) => {
                if matches!(request.source, Source::Addresses(..)) {
                    self.retry.insert(key.clone());
                } else {
                    self.retry_when_freed.insert(key.clone());
                }
                let why = why.unwrap_or_else(|| {
                    Outcome::new(Reason::PoolExhausted, "", "no address was found")
                });
                keeps(
                    why,
                    &w.addresses,
                    w.pool.as_deref(),
                    w.evicted.as_ref(),
                    state.pools(),
                )
            }
        };
        let outcome = match w.cluster_problem {
            Some(problem) => {
                self.retry.insert(key.clone());
                problem
            }
            None => outcome,
        };
        let assignment = Assignment {
            terms: if w.addresses.is_empty() {
                0
            } else {
                w.terms.fingerprint()
            },
            pool: w.pool.filter(|_| !w.addresses.is_empty()),
            cluster_ips: w.cluster_ips,
            addresses: w.addresses,
            arrival,
        };
        let before = if assignment == Assignment::default() && !named_in_vain {
            self.assignments.remove(key)
        } else {
            // An unchanged one stays shared with the copies of this table.
            let assignment = match assignment == *w.old {
                true => w.old,
                false => Arc::new(assignment),
            };
            self.assignments.insert(key.clone(), assignment)
        };
        let same = self.outcomes.get(key) == Some(&outcome)
            && self.assignments.get(key) == before.as_ref();
        if !same {
            self.outcomes.insert(key.clone(), outcome);
        }
        !same
    }
}
