//! The nftables datapath: destination NAT by the elements of one static table, and a local route for each service address.
//!
//! `lower` translates plans into virtual servers, `desired` keeps them, and `diff` compares their elements with the record of what the
//! kernel holds. `stale` says which TCP connections must end afterwards. The rules are in [`rules`].

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::kinds;
use ferrolb_api::scheduler::Scheduler;

use super::apply::apply;
use super::elements::server_key;
use super::errors::KernelErrors;
use super::flows::{Ending, FlowCleaner};
use super::inspector::Inspector;
use super::kernel::{NatKernel, Observed};
use super::resync::{Reading, Resync};
use super::rules::set;
use super::{Audit, Datapath, Error, Pass, Report, ServiceReport};
use crate::config::{Config, Kind};
use crate::linux::Op;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::Family;
use crate::meter::Meter;
use crate::plan::Update;
use crate::planner::Planner;
use crate::snapshot::proxy_problem;
use crate::surroundings::Surroundings;

mod desired;
mod diff;
mod flush;
pub(crate) mod kernel;
mod lower;
mod readiness;
pub(crate) mod rules;
mod slots;
mod stale;
#[cfg(test)]
mod tests;

use desired::{Desired, Object};
use flush::FlushDetector;
use readiness::Readiness;
use stale::{StaleFlows, has_left, is_withdrawn};

/// A transaction takes no further object once it has so many operations. That bounds the memory of a repair.
const MAX_OPERATIONS_PER_TRANSACTION: usize = 8192;

/// The nftables datapath of one node.
#[derive(Debug)]
pub struct Nftables<K> {
    kernel: K,
    desired: Desired,
    /// The configured scheduler with which `desired` was made.
    scheduler: Scheduler,
    /// The record of what the kernel holds.
    held: Observed,
    resync: Resync,
    /// Set from a reading until every Service has been compared with it.
    reading: Option<Reading>,
    readiness: Readiness,
    errors: KernelErrors,
    stale: StaleFlows,
    flows: FlowCleaner,
    flushes: FlushDetector,
    inspector: Inspector,
    meter: Meter,
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl<K: NatKernel> Nftables<K> {
    /// Changes nothing yet.
    pub fn new(kernel: K, config: &Config) -> Self {
        Self {
            flows: FlowCleaner::new(Kind::Nftables, &kernel),
            kernel,
            desired: Desired::default(),
            scheduler: config.proxy.scheduler,
            held: Observed::default(),
            resync: Resync::BeforeNextChange,
            reading: None,
            readiness: Readiness::default(),
            errors: KernelErrors::default(),
            stale: StaleFlows::new(config.drain),
            flushes: FlushDetector::default(),
            inspector: Inspector::new(Kind::Nftables, config.meter.clone()),
            meter: config.meter.clone(),
        }
    }

    /// Replaces the record with what the kernel holds, and restores the rules if they are wrong.
    async fn read_and_restore(&mut self) -> Result<(), Error> {
        self.held = self.kernel.read().await?;
        for object in self.desired.objects() {
            let is_there = match object {
                Object::Address(addr) => self.held.addresses.contains(&addr),
                Object::Server(front) => {
                    let set = set::svc(Family::of(front.0));
                    self.held.element(set, &server_key(front).into()).is_some()
                }
                Object::Ranges | Object::Hairpin(_) => true,
            };
            if !(is_there && self.held.rules_loaded) {
                self.readiness.set_pending(object, true, &self.desired);
            }
        }
        if !self.held.rules_loaded {
            tracing::warn!("something else changed the nftables table; restoring it");
            self.kernel.prepare().await?;
            self.held = self.kernel.read().await?;
        }
        self.resync = Resync::NotNeeded;
        Ok(())
    }

    /// If the kernel cannot be asked, reading it says why.
    async fn is_record_right(&mut self) -> bool {
        matches!(self.kernel.verify_addresses(&self.held).await, Ok(true))
            && matches!(self.kernel.verify_servers(&mut self.held).await, Ok(true))
    }

    async fn take_counters(&mut self, planner: &Planner) {
        let owner = |id| match id {
            VirtualServerId::Address {
                addr,
                port,
                protocol,
            } => Some(&self.desired.server(&(addr, port, protocol))?.service),
            VirtualServerId::Fwmark { .. } => None,
        };
        let (kernel, held) = (&mut self.kernel, &mut self.held);
        self.inspector
            .take_counters(kernel, held, owner, planner)
            .await;
    }

    /// Takes in new plans. Returns the objects that may have changed.
    fn lower(&mut self, mut update: Update, planner: &Planner) -> BTreeSet<Object> {
        let mut touched = BTreeSet::new();
        if let Some(ranges) = &update.ranges {
            self.desired.set_ranges(ranges);
            touched.insert(Object::Ranges);
        }
        let scheduler = planner.state().proxy().scheduler;
        if self.scheduler != scheduler {
            self.scheduler = scheduler;
            for key in self.desired.services() {
                update
                    .services
                    .entry(key.clone())
                    .or_insert_with(|| planner.plan(key));
            }
        }
        for (key, plan) in &update.services {
            touched.extend(self.desired.objects_of(key));
            let lowered = plan.as_ref().map(|plan| lower::lower(key, plan, scheduler));
            for (front, old) in self.desired.set(key, lowered) {
                self.stale.replaced(front, &old, &self.desired, now());
                for endpoint in old.endpoints.iter() {
                    if endpoint.takes_new && is_withdrawn(&self.desired, front, endpoint.addr) {
                        self.flows.end(front, endpoint.addr, Ending::Attempts);
                    }
                }
            }
            touched.extend(self.desired.objects_of(key));
        }
        self.flows.planned(&update.services);
        self.readiness.planned(update.services);
        touched
    }

    /// Makes these objects what they should be.
    async fn sync(&mut self, touched: &BTreeSet<Object>) -> Pass {
        let (mut operations, mut errors, mut failed) = (0, Vec::new(), BTreeSet::new());
        let mut objects = touched.iter().peekable();
        while objects.peek().is_some() {
            let mut ops = Vec::new();
            while let Some(object) = objects.next_if(|_| ops.len() < MAX_OPERATIONS_PER_TRANSACTION)
            {
                diff::diff(*object, &self.desired, &self.held, &mut ops);
            }
            operations += ops.len();
            diff::sort(&mut ops);
            let mut routes =
                ops.split_off(ops.partition_point(|op| !matches!(op, Op::AddAddress(_))));
            let mut applied = apply(&mut self.kernel, &mut self.held, &ops).await;
            // Without its element, a local address would lead to the sockets of this node.
            routes.retain(
                |op| matches!(op, Op::AddAddress(addr) if self.held.is_of_a_service(*addr)),
            );
            applied.extend(apply(&mut self.kernel, &mut self.held, &routes).await);
            let now = now();
            for op in &ops {
                self.stale.applied(op, &self.desired, now);
            }
            failed.extend(applied.failed.iter().filter_map(diff::object_of));
            errors.extend(applied.errors);
            if applied.unknown {
                self.resync = Resync::BeforeNextChange;
            }
        }
        for object in touched {
            let is_pending = failed.contains(object) || !self.held.rules_loaded;
            self.readiness
                .set_pending(*object, is_pending, &self.desired);
            // Its Service may have been deleted while no agent ran.
            if let Object::Server(front) = object
                && self.desired.server(front).is_none()
            {
                self.flows.removed(*front);
            }
        }
        if !errors.is_empty() || self.readiness.pending().is_empty() {
            self.errors.set(errors);
        }
        for (front, endpoint) in self.stale.take_expired(&self.desired, now()) {
            self.flows.end(front, endpoint, Ending::All);
        }
        let applies = |front, endpoint, ending| match ending {
            Ending::Attempts => is_withdrawn(&self.desired, front, endpoint),
            Ending::All => has_left(&self.desired, front, endpoint),
        };
        self.flows
            .clean(&mut self.kernel, failed.is_empty(), applies)
            .await;
        Pass {
            operations,
            is_complete: failed.is_empty(),
            is_failing: self.readiness.is_failing(&self.desired),
            unprogrammed: self.readiness.unprogrammed(&self.desired),
            virtual_servers: self.desired.fronts().len(),
        }
    }
}

impl<K: NatKernel> Datapath for Nftables<K> {
    fn set_node(&mut self, addresses: &[IpAddr]) {
        self.kernel.set_node(addresses);
        // The routes need another source, and only the kernel knows which have it.
        self.resync = Resync::BeforeNextChange;
    }

    async fn prepare(&mut self) -> Result<(), Error> {
        self.kernel.prepare().await
    }

    fn prepare_ipv6(&mut self) -> Result<(), Error> {
        self.kernel.prepare_ipv6()
    }

    async fn tune(&mut self, planner: &Planner) {
        self.kernel.tune(planner.state().proxy());
        if let Err(error) = self.kernel.correct_settings().await {
            tracing::warn!(%error, "the conntrack settings of the KubeProxyConfiguration could not be set; trying again at the next audit");
        }
    }

    async fn adopt(&mut self, planner: &Planner) -> Result<(), Error> {
        self.inspector.search_kube_proxy(&mut self.kernel).await;
        self.read_and_restore().await?;
        self.reading = Some(Reading::Expected);
        self.take_counters(planner).await;
        self.inspector.check_affinity(&mut self.kernel).await;
        Ok(())
    }

    async fn program(&mut self, update: Update, planner: &Planner) -> Pass {
        let touched = self.lower(update, planner);
        self.sync(&touched).await
    }

    async fn reconcile(&mut self, update: Update, planner: &Planner) -> Pass {
        let mut touched = self.lower(update, planner);
        touched.extend(self.readiness.pending());
        let reading = self.reading.take();
        if reading.is_some() {
            touched.extend(self.desired.objects().chain(diff::held_objects(&self.held)));
            self.flows.check_all();
        }
        let pass = self.sync(&touched).await;
        if reading == Some(Reading::ForeignChange) && pass.operations > 0 {
            tracing::warn!(
                operations = pass.operations,
                "something else changed the routes or sets of Services; repairing them"
            );
            self.meter.repair();
        }
        pass
    }

    async fn check(&mut self) -> bool {
        let was_flushed = self
            .flushes
            .check(&mut self.kernel, &self.held, &self.desired)
            .await;
        if was_flushed {
            self.meter.repair();
            self.resync = self.resync.max(Resync::AtNextAudit);
        }
        was_flushed
    }

    async fn audit(&mut self, planner: &Planner) -> Result<Audit, Error> {
        self.reading = match self.resync {
            Resync::NotNeeded => (!self.is_record_right().await).then_some(Reading::ForeignChange),
            Resync::AtNextAudit | Resync::BeforeNextChange => Some(Reading::Expected),
        };
        if self.reading.is_some()
            && let Err(error) = self.read_and_restore().await
        {
            self.resync = self.resync.max(Resync::AtNextAudit);
            self.errors.set_unreadable(&error);
            return Err(error);
        }
        self.take_counters(planner).await;
        self.flushes.end_audit();
        self.inspector.audit(&mut self.kernel).await;
        Ok(Audit::Finished)
    }

    async fn inspect(&mut self, planner: &Planner) {
        let (kernel, held) = (&mut self.kernel, &mut self.held);
        if self.inspector.read_counters(kernel, held).await {
            self.take_counters(planner).await;
        }
        self.inspector.inspect(&mut self.kernel).await;
    }

    async fn cleanup(&mut self) -> Vec<Error> {
        self.resync = Resync::BeforeNextChange;
        self.kernel.cleanup().await
    }

    fn needs_resync(&self) -> bool {
        self.resync == Resync::BeforeNextChange
    }

    fn next_deadline(&self) -> Option<Instant> {
        // If the kernel must be read first, the audit ends the connections.
        let all = self
            .stale
            .next_deadline()
            .into_iter()
            .chain(self.flows.next_deadline());
        all.min().filter(|_| !self.needs_resync())
    }

    async fn surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, Error> {
        self.kernel.read_surroundings(ask).await
    }

    fn local_addresses(&self) -> &BTreeSet<IpAddr> {
        &self.held.addresses
    }

    fn take_report(&mut self, _: &Planner) -> Report {
        let scheduler = lower::why_substituted(self.scheduler);
        let mut missing = self.desired.missing_schedulers();
        if scheduler.is_some() {
            missing.insert(self.scheduler.name);
        }
        self.meter.missing_schedulers(missing.len());
        let problems =
            (self.errors.problems())
                .chain(self.inspector.foreign_rules())
                .chain(self.flushes.problem())
                .chain(self.inspector.changed_settings())
                .chain(scheduler.map(|why| {
                    proxy_problem(kinds::NO_SCHEDULER, &format!("ipvs.scheduler: {why}"))
                }))
                .chain(self.inspector.affinity_problems());
        Report {
            is_waiting: false,
            problems: problems.collect(),
            firewall: self.inspector.suspected_firewalls(),
            losses: self.inspector.losses(),
            addresses: self.readiness.take_addresses(&self.desired),
            services: self.readiness.take_services(),
        }
    }

    fn service(&self, key: &ObjectKey) -> ServiceReport {
        ServiceReport {
            is_programmed: self.readiness.is_programmed(key, &self.desired),
            ..self.desired.report(key).cloned().unwrap_or_default()
        }
    }
}
