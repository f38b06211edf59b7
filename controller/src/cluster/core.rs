//! Combines the controller's state, allocator and queue: changes from the source go in, writes and events come out. Pure, except
//! for the log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::list::{MAX_PROBLEMS, lines, news, only_in};
use ferrolb_api::problem::{Cause, Problem};
use ferrolb_api::reason::Reason;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;
use tracing::{info, warn};

use super::adopt::{adopt, correct_pools, exclude_node_ips, remove_forged, shown};
use super::diff::{Write, diff};
use super::duplicate::{Duplicate, DuplicateDetector};
use super::event::{Event, Limiter};
use super::foreign::ForeignStatuses;
use super::handover::Handovers;
use super::known;
use super::lease::ReportedOwners;
use super::meter::{Configuration, Meter};
use super::pool_status::{Statuses, statuses};
use super::queue::Queue;
use super::recent::RecentAddresses;
use super::verdict::Verdict;
use crate::allocator::Allocator;
use crate::assignment::Assignments;
use crate::node_ips::NodeIps;
use crate::node_ips::scope::NodeIpScope;
use crate::outcome::Outcome;
use crate::state::{Settings, State};

/// Which Service statuses the controller writes, and with which IPs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mandate {
    /// Never change a status that a controller other than ferrolb or MetalLB wrote.
    pub keeps_foreign: bool,
    /// Give node IPs to Services that neither have nor request a pool IP.
    pub node_ips: bool,
}

/// The controller without its I/O.
#[derive(Debug)]
pub(super) struct Core {
    state: State,
    allocator: Allocator,
    node_ips: NodeIps,
    queue: Queue,
    handovers: Handovers,
    duplicates: DuplicateDetector,
    limiter: Limiter,
    began: bool,
    found: ReportedOwners,
    /// The watch and decoding errors reported for Kubernetes objects.
    problems: Vec<Problem>,
    /// The warnings about configuration objects in the wrong namespace. Stored apart from decoding errors, so that the allocator does not
    /// mistake a misplaced pool for an unreadable one.
    unused: Vec<Problem>,
    /// Services whose request cannot be met, with the outcome that was last reported.
    reported: BTreeMap<ObjectKey, Outcome>,
    /// Services that had an address outside the pools after the last change of the pools.
    strays: Vec<ObjectKey>,
    recent: RecentAddresses,
    foreign: ForeignStatuses,
}

impl Core {
    pub(super) fn new(settings: Settings, mandate: Mandate) -> Self {
        let mut foreign = ForeignStatuses::default();
        foreign.are_kept = mandate.keeps_foreign;
        let scope = if mandate.node_ips {
            NodeIpScope::WithoutPool
        } else {
            NodeIpScope::ClassOnly
        };
        Self {
            foreign,
            state: State::new(settings).with_node_ips(scope),
            node_ips: NodeIps::default(),
            allocator: Allocator::new(Assignments::new()),
            queue: Queue::default(),
            handovers: Handovers::default(),
            duplicates: DuplicateDetector::default(),
            limiter: Limiter::default(),
            began: false,
            found: ReportedOwners::new(),
            problems: Vec::new(),
            unused: Vec::new(),
            reported: BTreeMap::new(),
            strays: Vec::new(),
            recent: RecentAddresses::default(),
        }
    }

    fn class(&self) -> Option<&str> {
        self.state.settings().class.as_deref()
    }

    /// Processes a batch of object changes. The first batch is a full list, and the VIPs in its Service statuses are adopted.
    pub(super) fn batch(&mut self, mut batch: Batch, now: Instant) -> Vec<Event> {
        if self.foreign.are_kept {
            self.hide_foreign(&mut batch.changes);
        }
        let mut events = Vec::new();
        if let Some(problems) = batch.problems {
            events.extend(report(&problems, &self.problems));
            // Tell the allocator which pools and Services failed to decode. A failure to list a whole kind does not count, because the
            // objects from an earlier list stay in use.
            self.state.set_unreadable(&problems);
            self.problems = problems;
        }
        let before = self.state.problems().to_vec();
        let is_first = !std::mem::replace(&mut self.began, true);
        let adopted = is_first.then(|| adopt(&batch.changes, self.class()));
        if let Some(adopted) = &adopted {
            self.state.used(&adopted.assignments);
        }
        let changes = batch.changes.iter().filter(|_| !is_first);
        let find = |change| {
            self.duplicates
                .find(change, &self.state, &self.allocator, now)
        };
        let duplicates: Vec<Duplicate> = changes.filter_map(find).collect();
        self.state.apply_all(&batch.changes);
        events.extend(self.follow_up(&before));
        if let Some(mut adopted) = adopted {
            exclude_node_ips(&mut adopted, &self.state);
            correct_pools(
                &mut adopted.assignments,
                self.state.settings().known.as_deref().unwrap_or_default(),
            );
            for (service, address) in
                remove_forged(&mut adopted.assignments, |ip| self.state.is_forged(ip))
            {
                warn!(
                    "Service {service} loses {address}: the IP is in its status, but is in no pool and was not assigned by a controller"
                );
            }
            info!(
                services = self.state.services().len(),
                adopted = adopted.assignments.len(),
                "adopting the IPs in the Services' statuses"
            );
            for duplicate in &adopted.duplicates {
                let loser = self.state.services().get(&duplicate.loser);
                events.extend(loser.map(|loser| {
                    report_lost_duplicate(loser, duplicate.address, &duplicate.holder)
                }));
            }
            self.strays = self.strays(&adopted.assignments);
            self.duplicates = DuplicateDetector::new(adopted.assignments.clone(), now);
            self.allocator = Allocator::new(adopted.assignments);
            self.allocator.recall(&self.state.settings().recently_used);
        }
        for duplicate in &duplicates {
            events.push(report_lost_duplicate(
                &duplicate.loser,
                duplicate.address,
                &duplicate.holder,
            ));
            if let Some(older) = &duplicate.older {
                self.allocator.observe(&duplicate.loser.key, None);
                self.allocator
                    .observe(&older.key, shown(older, self.class()));
                self.state.mark_dirty(duplicate.loser.key.clone());
            }
        }
        let events = self.decide(events, now);
        for duplicate in duplicates {
            self.queue.expedite(&duplicate.loser.key, now);
        }
        events
    }

    /// Rewrites `changes` so that the allocator skips Services whose status another load balancer's controller wrote. If a Service returns
    /// to ferrolb, the allocator adopts the VIPs in its status.
    fn hide_foreign(&mut self, changes: &mut Vec<Change>) {
        let class = self.state.settings().class.as_deref();
        self.foreign.hide(changes, class, false);
        for change in changes {
            if let Change::Upsert(Object::Service(new)) = change
                && let Some(old) = self.state.services().get(&new.key)
                && (old.balancer(class), new.balancer(class)) == (Balancer::Other, Balancer::Ours)
            {
                self.allocator.observe(&new.key, shown(new, class));
            }
        }
    }

    /// Updates the metrics, and returns the desired status of each pool.
    pub(super) fn measure(&self, meter: &Meter) -> Statuses {
        let pools = self.state.pools();
        let usage = self.allocator.usage(&self.state);
        let statuses = statuses(&self.state, &usage, &self.allocator);
        meter.set_unused(self.unused.len());
        meter.configured(Some(Configuration {
            loaded: !pools.is_empty(),
            stale: self.state.is_stale(),
            pools: usage,
        }));
        statuses
    }

    /// The desired status of the ConfigurationState, with the configuration errors and warnings. `None` before the first batch.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let is_configuration = |p: &&Problem| {
            let kinds = [
                Kind::IpAddressPool,
                Kind::L2Advertisement,
                Kind::LegacyConfig,
            ];
            p.subject
                .kind()
                .is_some_and(|kind| kinds.contains(&kind) || kind.is_bgp())
        };
        // An overloaded API server is not a configuration error.
        let is_busy = |p: &Problem| {
            matches!(
                p.cause,
                Cause::Api {
                    refusal: Refusal::Busy { .. }
                }
            )
        };
        let unread = self.problems.iter().filter(is_configuration);
        let unread = unread.filter(|problem| !is_busy(problem));
        let refusals = self.state.refusals();
        let warnings = self.state.problems().iter().skip(refusals.len()).cloned();
        let warnings = warnings.chain(self.state.unadvertised());
        let warnings = warnings.chain(self.unused.iter().cloned());
        let (pools, given) = (self.state.pools(), self.allocator.assignments());
        let kept = self.strays.iter().filter_map(|key| given.get(key));
        let kept = kept.flat_map(|given| given.addresses.iter().copied());
        let kept = kept.filter(|ip| pools.containing(*ip).is_none());
        let known = known::of(self.class(), pools, kept);
        self.began
            .then(|| Verdict::of(refusals.iter().chain(unread), warnings, known))
    }

    /// All current problems with the input, the pools and the requests of Services.
    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let unmet = self.reported.keys().take(MAX_PROBLEMS);
        let unmet = unmet.filter_map(|key| self.outcome_of(key)?.problem(key));
        let known = self.problems.iter().chain(self.state.problems());
        let known = known.chain(&self.unused).cloned();
        known.chain(self.state.unadvertised()).chain(unmet)
    }

    /// The distinct API errors of the Service status writes that are currently failing.
    pub(super) fn write_failures(&self) -> impl Iterator<Item = &Refusal> {
        self.queue.failures()
    }

    /// The Services that have an address outside the pools.
    fn strays(&self, given: &Assignments) -> Vec<ObjectKey> {
        let is_outside = |ip: &IpAddr| self.state.pools().containing(*ip).is_none();
        let strays = given
            .iter()
            .filter(|(_, given)| given.addresses.iter().any(is_outside));
        strays.map(|(key, _)| key.clone()).collect()
    }

    /// Applies the IP conflicts that nodes report in their Leases, and reallocates if necessary.
    pub(super) fn found(&mut self, found: &ReportedOwners, now: Instant) -> Vec<Event> {
        let before = self.state.problems().to_vec();
        let old = std::mem::replace(&mut self.found, found.clone());
        for addr in old.keys().filter(|addr| !found.contains_key(*addr)) {
            self.state.set_established(*addr, false);
            self.state.set_found(*addr, None);
        }
        for (addr, owner) in found {
            if old.get(addr) != Some(owner) {
                self.state
                    .set_established(*addr, !self.recent.has(*addr, now));
                self.state.set_found(*addr, Some(owner.clone()));
            }
        }
        if !self.began {
            return Vec::new();
        }
        let events = self.follow_up(&before);
        self.decide(events, now)
    }

    /// Replaces the problems about objects in the wrong namespace. Returns events for the new ones.
    pub(super) fn unused(&mut self, unused: Vec<Problem>) -> Vec<Event> {
        let before = std::mem::replace(&mut self.unused, unused);
        report(&self.unused, &before)
    }

    /// Assigns VIPs whose reuse delay has ended to pending Services. Returns the events to publish.
    pub(super) fn wake(&mut self, now: Instant) -> Vec<Event> {
        self.decide(Vec::new(), now)
    }

    /// Logs the pool problems that are not in `before`, and returns their events.
    fn follow_up(&self, before: &[Problem]) -> Vec<Event> {
        let mut events = Vec::new();
        for problem in news(self.state.problems(), before) {
            warn!("{problem}");
            events.extend(Event::of_pool(&problem));
        }
        events
    }

    /// Runs the allocator for the dirty Services, and queues the status writes. Returns `events` plus the new events, rate-limited.
    fn decide(&mut self, mut events: Vec<Event>, now: Instant) -> Vec<Event> {
        let dirty = self.state.take_dirty();
        self.allocator.advance(now);
        let before = self.allocator.assignments().clone();
        let mut changed = self.allocator.decide(&self.state, &dirty);
        self.recent.begin(&changed, &before, &self.allocator, now);
        changed.extend(self.node_ips.decide(&self.state, &dirty));
        if dirty.all {
            self.strays = self.strays(self.allocator.assignments());
        }
        events.retain(|event| self.limiter.allow(&event.object, now));
        let mut new = Vec::new();
        for key in &changed {
            let event = self.outcome(key, dirty.services.contains(key), &mut new);
            events.extend(event.filter(|_| self.limiter.allow(key, now)));
        }
        for line in lines(&new) {
            warn!("{line}");
        }
        let mut concerned: BTreeSet<ObjectKey> = dirty.services;
        concerned.extend(changed);
        let mut released = Vec::new();
        for key in &concerned {
            released.extend(self.handovers.note(key, self.write(key).as_ref()));
        }
        concerned.extend(released);
        for key in &concerned {
            if self.state.services().contains_key(key) {
                let want = self.write(key).filter(|write| {
                    self.node_ips.get(key).is_some() || !self.handovers.delays(write)
                });
                self.queue.want(key, want, now);
            } else {
                self.queue.forget(key);
            }
        }
        events
    }

    /// Why a Service has its node IPs or pool IPs, or has none.
    fn outcome_of(&self, key: &ObjectKey) -> Option<&Outcome> {
        let on_nodes = self.node_ips.get(key).map(|listing| &listing.outcome);
        on_nodes.or_else(|| self.allocator.outcomes().get(key))
    }

    /// The status write that a Service needs. `None` if the Service is up to date or deleted.
    fn write(&self, key: &ObjectKey) -> Option<Write> {
        let service = self.state.services().get(key)?;
        if let Some(listing) = self.node_ips.get(key) {
            let class = service.load_balancer_class.as_deref();
            return diff(service, Some(&listing.assignment), &[], class);
        }
        let given = self.allocator.assignments().get(key).map(AsRef::as_ref);
        let outcome = self.allocator.outcomes().get(key);
        let clashing = given.filter(|_| outcome.is_some_and(|o| o.reason == Reason::PortClash));
        let addresses = clashing.into_iter().flat_map(|given| &given.addresses);
        let sharers = addresses.flat_map(|ip| self.allocator.holders(*ip, key));
        let services = self.state.services();
        let sharers: Vec<&Service> = sharers
            .filter_map(|key| Some(&**services.get(&key)?))
            .collect();
        diff(service, given, &sharers, self.class())
    }

    /// Returns a Kubernetes event if the Service's IP allocation has a new failure, and appends the failure to `new` for logging. A changed
    /// message with an unchanged reason counts as new only if the Service itself changed (`touched`).
    fn outcome(&mut self, key: &ObjectKey, touched: bool, new: &mut Vec<Problem>) -> Option<Event> {
        let service = self.state.services().get(key);
        let on_nodes = self.node_ips.get(key).is_some();
        let ours = service.filter(|s| on_nodes || s.balancer(self.class()) == Balancer::Ours);
        let outcome = self.outcome_of(key);
        let wrong = outcome.filter(|o| o.is_problem() && o.reason != Reason::NotProxied);
        let (Some(service), Some(outcome)) = (ours, wrong) else {
            self.reported.remove(key);
            return None;
        };
        let known = |reported: &Outcome| {
            reported == outcome
                || !touched && (reported.reason, reported.field) == (outcome.reason, outcome.field)
        };
        if self.reported.get(key).is_some_and(known) {
            return None;
        }
        // The decoder has already reported an invalid IP request, with its field.
        let known = outcome.reason == Reason::InvalidRequest
            && self.problems.iter().any(|p| p.is_about(Kind::Service, key));
        new.extend(outcome.problem(key).filter(|_| !known));
        let event = Event::failed(service, outcome);
        self.reported.insert(key.clone(), outcome.clone());
        Some(event)
    }

    /// Starts and returns the next status write that is due, if any.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Write> {
        let mut write = self.queue.begin(now)?;
        // Always require the `resourceVersion` while other load balancers' Service statuses must be preserved: an unconditional write, as
        // used after repeated conflicts, could overwrite one.
        if self.foreign.are_kept
            && let Some(service) = self.state.services().get(&write.key)
        {
            write.version = service.version;
        }
        Some(write)
    }

    /// When the next Service status write is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.queue.due()
    }

    /// The earliest time at which a released VIP's reuse delay can end.
    pub(super) fn reuse_due(&self) -> Option<Instant> {
        self.allocator.due()
    }

    /// Exposes the internal state, for consistency checks in tests.
    #[cfg(test)]
    pub(super) fn parts(&self) -> (&State, &Allocator, &Queue) {
        (&self.state, &self.allocator, &self.queue)
    }

    /// The numbers of Service status writes that are (in flight, queued).
    pub(super) fn left(&self) -> (usize, usize) {
        self.queue.left()
    }

    /// Records the result of a status write, and returns the event to publish. `chance` is a random number for the retry jitter.
    pub(super) fn done(
        &mut self,
        key: &ObjectKey,
        result: Result<(), Refusal>,
        now: Instant,
        chance: u64,
    ) -> Option<Event> {
        let write = self.queue.done(key, result, now, chance)?;
        let pool = write.pool.as_deref().unwrap_or_default();
        if write.releases() {
            info!(event = "clearAssignment", service = %key, "load-balancer IPs released");
        } else if write.addresses != write.before {
            info!(event = "ipAllocated", service = %key, addresses = ?write.addresses, pool, "addresses assigned");
        }
        let event = Event::written(&write, self.outcome_of(key))?;
        self.limiter.allow(key, now).then_some(event)
    }
}

/// Logs the problems that are new, and returns their events.
fn report(problems: &[Problem], before: &[Problem]) -> Vec<Event> {
    let new: Vec<&Problem> = only_in(problems, before).collect();
    for line in lines(new.iter().copied()) {
        warn!("{line}");
    }
    new.into_iter().filter_map(Event::of_pool).collect()
}

/// Logs that `service` loses a duplicate VIP to `holder`, and returns the Kubernetes event.
fn report_lost_duplicate(service: &Service, address: IpAddr, holder: &str) -> Event {
    let event = Event::duplicate_lost(service, address, holder);
    warn!("Service {}: {}", event.object, event.note);
    event
}
