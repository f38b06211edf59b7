//! The `Authority` for standalone mode, which has no API server. Services get the IPs that the members agreed on, and the proxy and the
//! speaker see the Services as the Kubernetes API would show them.
//!
//! This module drives the allocator and the agreement. The network and the clock stay outside; the disk is the [`Store`].

mod comparison;
mod explain;
mod faults;
mod inventory;
mod problems;
mod reports;
mod unmet;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Problem, list};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_controller::allocator::Allocator;
use ferrolb_controller::assignment::{moved, overlay};
use ferrolb_controller::state::{Settings, State};
use ferrolb_speaker::snapshot::{Address, Reserved};
use tracing::{debug, info};

use self::comparison::Comparison;
use self::faults::Faults;
use self::problems::ProblemLog;
use self::reports::Reports;
use crate::agreement::machine::{Action, Event, Machine, View};
use crate::agreement::message::Message;
use crate::agreement::table::{Ballot, Name, Table, Version};
use crate::authority::{Allocation, Authority, Effects};
use crate::lan_owners::LanOwners;
use crate::membership::Members;
use crate::report::model::PoolUsage;
use crate::report::pools;
use crate::store::{Store, StoreError};

/// How long a newly elected leader keeps the addresses of Services that are not in its own copy of the manifests yet.
const ABSENT_SERVICE_GRACE: Duration = Duration::from_secs(10);

/// Runs the allocator and the agreement protocol on one standalone node.
pub(crate) struct Standalone<S> {
    state: State,
    allocator: Allocator,
    agreement: Machine,
    store: S,
    agreed: Arc<Table>,
    leading: Option<Ballot>,
    keep_until: Option<Instant>,
    /// Objects held back from the proxy until the first assignment table is agreed.
    waiting: Option<BTreeMap<(Kind, ObjectKey), Object>>,
    /// Services whose IP allocation may have changed.
    touched: BTreeSet<ObjectKey>,
    /// Services whose assigned VIPs and node ports must be compared with their manifests again.
    uncompared: BTreeSet<ObjectKey>,
    /// Whether a majority was alive, and whether a majority could write to disk, at the last call of `touched`.
    could_agree: (bool, bool),
    /// The Services as last delivered to the proxy and the speaker, with their assigned IPs.
    shown: BTreeMap<ObjectKey, Arc<Service>>,
    /// Whether the initial list of objects has arrived.
    has_initial_list: bool,
    log: ProblemLog,
    faults: Faults,
    me: Name,
    lan_owners: LanOwners,
    reports: Reports,
    comparison: Comparison,
}

impl<S: Store> Standalone<S> {
    /// Restores the agreed assignments from `store`.
    pub(crate) fn new(
        me: &str,
        boot: u64,
        settings: Settings,
        mut store: S,
    ) -> Result<Self, StoreError> {
        let saved = store.load()?.unwrap_or_default();
        let agreement = Machine::new(me.into(), boot, saved);
        let agreed = agreement.agreed().clone();
        let mut state = State::new(settings);
        state.used(&agreed.assignments);
        Ok(Self {
            state,
            allocator: Allocator::new(agreed.assignments.clone()),
            agreement,
            store,
            agreed,
            leading: None,
            keep_until: None,
            waiting: Some(BTreeMap::new()),
            touched: BTreeSet::new(),
            uncompared: BTreeSet::new(),
            could_agree: (false, false),
            shown: BTreeMap::new(),
            has_initial_list: false,
            log: ProblemLog::default(),
            faults: Faults::default(),
            me: me.into(),
            lan_owners: LanOwners::default(),
            reports: Reports::default(),
            comparison: Comparison::new(me.into()),
        })
    }

    /// Scales the Paxos retransmission timers by `factor`.
    pub(crate) fn scaled(mut self, factor: f64) -> Self {
        self.agreement.scale(factor);
        self
    }

    /// Runs the IP allocator for the dirty Services, and logs new problems. Returns whether an assignment or its outcome changed.
    fn allocate(&mut self) -> bool {
        self.confirm();
        let dirty = self.state.take_dirty();
        let changed = self.allocator.decide(&self.state, &dirty);
        let outcomes = self.allocator.outcomes();
        self.log
            .outcomes(changed.iter().map(|key| (key, outcomes.get(key))));
        let any = !changed.is_empty();
        if any || dirty.all {
            // Recheck the Services that did not get a requested VIP or node port: their messages name pools and Services that may have
            // changed.
            self.uncompared.extend(self.log.unmet().cloned());
        }
        self.touched.extend(changed);
        any
    }

    /// Applies Service and pool deletions once a majority of members' manifests agree. Returns true if the allocator must run again.
    fn confirm(&mut self) -> bool {
        let is_deleted = |key: &ObjectKey| self.comparison.is_deleted(key);
        self.state
            .confirm(is_deleted, self.comparison.are_pools_shared())
    }

    /// Resets the allocator to the agreed assignment table, discarding this node's provisional assignments.
    fn follow(&mut self) {
        let next = self.allocator.rebase(&self.agreed.assignments);
        self.state.decide_again(next);
    }

    /// Whether a majority of members is alive, and whether a majority can write to disk.
    fn can_agree(&self) -> (bool, bool) {
        (self.agreement.has_majority(), self.agreement.can_store())
    }

    /// Reruns the allocator if the IP conflicts that members report have changed.
    fn find(&mut self, now: Instant) -> Option<Effects> {
        if let Some(found) = self.lan_owners.take_changes(now) {
            self.reports.own(found, now);
        }
        let news = self.reports.take_changes(now);
        if news.is_empty() {
            return None;
        }
        self.update(|state| {
            for (ip, owner) in news {
                state.set_found(ip, owner);
            }
        });
        if self.leading.is_none() {
            self.follow();
        }
        Some(self.decide(now, Vec::new()))
    }

    fn step(&mut self, event: Event, now: Instant) -> Effects {
        self.allocator.advance(now);
        let mut effects = Effects::default();
        let mut changes = Vec::new();
        self.run(event, now, &mut effects.send, &mut changes);
        self.release(changes, effects)
    }

    /// Runs the IP allocator for the dirty Services, and proposes the result if this node is the leader.
    fn decide(&mut self, now: Instant, mut changes: Vec<Change>) -> Effects {
        let mut effects = Effects::default();
        self.allocator.advance(now);
        // Propose only if the allocator's result changed, to avoid copying and comparing the whole assignment table.
        if self.allocate()
            && let Some(ballot) = self.leading.clone()
        {
            let event = Event::Wanted {
                ballot,
                assignments: self.allocator.assignments().clone(),
            };
            self.run(event, now, &mut effects.send, &mut changes);
        }
        self.release(changes, effects)
    }

    /// Passes `event` to the Paxos state machine, and performs the resulting actions until none remain.
    fn run(
        &mut self,
        event: Event,
        now: Instant,
        send: &mut Vec<(Name, Vec<u8>)>,
        changes: &mut Vec<Change>,
    ) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            for action in self.agreement.step(event, now) {
                match action {
                    Action::Send { to, bytes } => send.push((to, bytes)),
                    Action::Persist(saved) => {
                        self.store.save(saved);
                        let end = self.store.try_saved();
                        events.extend(end.map(|end| self.write_result_event(end)));
                    }
                    Action::Stalled => self.faults.failed(&StoreError::Stalled {
                        path: self.store.folder().to_owned(),
                    }),
                    Action::Leapt { from, round } => {
                        self.faults.record_round_jump(from, round, now)
                    }
                    Action::Agreed(table) => self.agree(table, changes),
                    Action::Lead { ballot, base } => {
                        info!("this node allocates addresses");
                        self.leading = Some(ballot.clone());
                        self.keep_until = Some(now + ABSENT_SERVICE_GRACE);
                        self.state.keep_absent();
                        self.state.await_majority(base.assignments.keys());
                        let next = self.allocator.rebase(&base.assignments);
                        self.state.decide_again(next);
                        self.allocate();
                        self.log.end_delay(&self.state);
                        events.push(Event::Wanted {
                            ballot,
                            assignments: self.allocator.assignments().clone(),
                        });
                    }
                    Action::Follow => self.leading = None,
                    Action::Found { from, text } => self.reports.record(from, &text, now),
                    Action::Manifests { from, message } => {
                        let answer = self.comparison.receive(&from, message);
                        send.extend(answer.map(|m| (from, Message::Manifests(m).encode())));
                    }
                    Action::Refused { from, why } => {
                        debug!(%from, why, "rejected an assignment message")
                    }
                }
            }
        }
    }

    /// Turns the result of a disk write into an event for the Paxos state machine.
    fn write_result_event(&mut self, end: Result<(), StoreError>) -> Event {
        match end {
            Ok(()) => {
                self.faults.clear_disk_fault();
                Event::Persisted
            }
            Err(error) => {
                self.faults.failed(&error);
                Event::PersistFailed
            }
        }
    }

    fn agree(&mut self, table: Arc<Table>, changes: &mut Vec<Change>) {
        let before = std::mem::replace(&mut self.agreed, table);
        if self.leading.is_none() {
            // Followers also run the allocator, starting from the agreed assignment table, so that their status can give reasons.
            self.follow();
            self.allocate();
            self.log.end_delay(&self.state);
        }
        let touched = moved(&before.assignments, &self.agreed.assignments);
        for key in &touched {
            if let Some(a) = self
                .agreed
                .assignments
                .get(key)
                .filter(|a| !a.addresses.is_empty())
            {
                let old = before.assignments.get(key);
                let old = old.map_or(&[][..], |old| &old.addresses);
                let pool = a.pool.as_deref();
                match old {
                    [] => {
                        info!(event = "ipAllocated", service = %key, addresses = ?a.addresses, pool, "addresses assigned")
                    }
                    old if *old == a.addresses => {}
                    old => {
                        info!(service = %key, ?old, addresses = ?a.addresses, pool, "addresses changed")
                    }
                }
            }
            self.deliver_service(key, changes);
        }
    }

    /// Applies `change` to the allocator's state, and logs any new pool problems.
    fn update(&mut self, change: impl FnOnce(&mut State)) {
        let before = self.state.problems().to_vec();
        change(&mut self.state);
        self.log.pools(self.state.problems(), &before);
    }

    /// Appends the Service with its agreed IPs, or its removal, to `changes` if that differs from the last delivered version.
    fn deliver_service(&mut self, key: &ObjectKey, changes: &mut Vec<Change>) {
        self.touched.insert(key.clone());
        self.uncompared.insert(key.clone());
        let Some(service) = self.state.services().get(key) else {
            if self.shown.remove(key).is_some() {
                changes.push(Change::Remove(Kind::Service, key.clone()));
            }
            return;
        };
        let class = self.state.settings().class.as_deref();
        let given = self.agreed.assignments.get(key);
        let view = Arc::new(overlay(service, given.map(AsRef::as_ref), class));
        if self.shown.get(key) != Some(&view) {
            changes.push(Change::Upsert(Object::Service(Arc::clone(&view))));
            self.shown.insert(key.clone(), view);
        }
    }

    /// Records the VIPs and node ports that the changed Services' manifests specify but that were not assigned.
    fn compare(&mut self) {
        for key in std::mem::take(&mut self.uncompared) {
            let shown = self.shown.get(&key);
            let unmet = shown.map(|shown| unmet::problems(shown, &self.state, &self.allocator));
            let is_agreed =
                self.agreed.assignments.get(&key) == self.allocator.assignments().get(&key);
            self.log
                .set_unmet(&key, unmet.unwrap_or_default(), is_agreed);
        }
    }

    /// Delivers object changes to the speaker immediately, and to the proxy once an assignment table is agreed. The first delivery to the
    /// proxy includes everything that waited.
    fn release(&mut self, changes: Vec<Change>, mut effects: Effects) -> Effects {
        self.compare();
        effects.speaker.clone_from(&changes);
        let Some(waiting) = &mut self.waiting else {
            effects.proxy = (!changes.is_empty()).then_some(changes);
            return effects;
        };
        for change in changes {
            match change {
                Change::Upsert(object) => {
                    waiting.insert((object.kind(), object.key()), object);
                }
                Change::Remove(kind, key) => {
                    waiting.remove(&(kind, key));
                }
            }
        }
        if self.agreed.version != Version::default() && self.has_initial_list {
            let all = self.waiting.take().unwrap_or_default();
            effects.proxy = Some(all.into_values().map(Change::Upsert).collect());
        }
        effects
    }
}

impl<S: Store> Authority for Standalone<S> {
    fn source(&mut self, batch: Batch, now: Instant) -> Effects {
        if let Some(problems) = &batch.problems {
            self.state.set_unreadable(problems);
        }
        self.log.source(batch.problems, batch.origins, now);
        self.has_initial_list = true;
        self.update(|state| state.apply_all(&batch.changes));
        self.log.changes(&batch.changes);
        self.comparison.source(&batch.changes);
        let mut changes = Vec::new();
        for change in batch.changes {
            match change {
                Change::Upsert(Object::Service(service)) => {
                    self.deliver_service(&service.key, &mut changes)
                }
                Change::Remove(Kind::Service, key) => {
                    self.state.await_majority([&key].into_iter());
                    self.deliver_service(&key, &mut changes);
                }
                other => changes.push(other),
            }
        }
        self.decide(now, changes)
    }

    fn members(&mut self, members: &Members) {
        let listening = members
            .iter()
            .filter_map(|(name, ip)| Some(((*ip)?, name.clone())));
        let listening = listening.collect();
        self.update(|state| state.set_members(listening));
    }

    fn addresses(&mut self, changes: &Delta<IpAddr, Arc<Address>>, now: Instant) -> Effects {
        self.lan_owners.record(changes, now);
        Effects::default()
    }

    fn reserved(&mut self, reserved: &Arc<Reserved>, now: Instant) -> Effects {
        self.lan_owners.reserved(reserved);
        self.find(now).unwrap_or_default()
    }

    fn view(&mut self, view: View, now: Instant) -> Effects {
        self.lan_owners.view(&view, &self.me);
        self.comparison.set_view(view.clone());
        self.step(Event::View(view), now)
    }

    fn received(&mut self, from: Name, bytes: Vec<u8>, now: Instant) -> Effects {
        self.step(Event::Received { from, bytes }, now)
    }

    async fn disk(&mut self) -> Result<(), StoreError> {
        self.store.saved().await
    }

    fn wrote(&mut self, end: Result<(), StoreError>, now: Instant) -> Effects {
        let event = self.write_result_event(end);
        self.step(event, now)
    }

    fn is_waiting(&self) -> bool {
        self.agreement.is_waiting()
    }

    fn tick(&mut self, now: Instant) -> Effects {
        self.log.tick(&self.state, now);
        self.faults.refresh(self.agreement.yielding(), now);
        let digests = self.comparison.tick(now).map(Message::Manifests);
        let mut effects = if let Some(effects) = self.find(now) {
            effects
        } else if self.has_initial_list && self.keep_until.is_some_and(|until| now >= until) {
            self.keep_until = None;
            self.state.free_absent(self.allocator.assignments());
            self.decide(now, Vec::new())
        } else if self.has_initial_list && (self.allocator.advance(now) || self.confirm()) {
            self.decide(now, Vec::new())
        } else {
            self.step(Event::Tick, now)
        };
        let reports = self.reports.due(now).into_iter().map(Message::Found);
        for message in reports.chain(digests) {
            let bytes = message.encode();
            let others = self.agreement.others();
            effects
                .send
                .extend(others.map(|to| (to.clone(), bytes.clone())));
        }
        effects
    }

    fn allocation(&self, service: &ObjectKey) -> Option<Allocation> {
        let shown = self.shown.get(service)?;
        let given = self.agreed.assignments.get(service);
        let wanted = self.allocator.assignments().get(service);
        let (reason, message) = match self.allocator.outcomes().get(service) {
            None => (Reason::NotSettled, ""),
            Some(outcome)
                if outcome.reason == Reason::Allocated
                    && explain::differs_from_agreed(wanted, given) =>
            {
                explain::not_agreed(self.can_agree())
            }
            Some(outcome) => (outcome.reason, outcome.message.as_str()),
        };
        Some(Allocation {
            service: Arc::clone(shown),
            pool: given.and_then(|a| a.pool.clone()),
            reason,
            message: message.to_owned(),
        })
    }

    fn touched(&mut self) -> BTreeSet<ObjectKey> {
        let can_agree = self.can_agree();
        if self.could_agree != can_agree {
            self.could_agree = can_agree;
            // A majority was gained or lost, so the Services that wait for IPs now have a different reason.
            self.touched.extend(self.state.services().keys().cloned());
        }
        std::mem::take(&mut self.touched)
    }

    fn pools(&self) -> Vec<PoolUsage> {
        pools::usage(&self.state, &self.allocator)
    }

    fn pool_kind(&self) -> Option<Kind> {
        self.state.pools().kind()
    }

    fn problems(&self) -> Vec<Problem> {
        let mut all = self.log.all(&self.state);
        all.extend(self.faults.problems());
        all.extend(self.comparison.problems());
        list::limited(all)
    }
}
