//! The nftables datapath: destination NAT by the elements of one static table, and a local route for each Service IP.
//!
//! `lower` translates plans into virtual servers, `desired` keeps them, and `diff` compares their elements with the record of what the
//! kernel holds. `stale` says which TCP connections must end afterwards. The rules are in `rules`.

use std::collections::BTreeSet;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::kinds;
use ferrolb_api::scheduler::Scheduler;

use super::backend::Backend;
use super::elements::server_key;
use super::flows::{Ending, FlowCleaner};
use super::inspector::Inspector;
use super::kernel::{Damage, NatKernel, Observed};
use super::rules::set;
use super::{Error, Pass, Report, ServiceReport};
use crate::config::{Config, Kind};
use crate::linux::Op;
use crate::linux::ipvs::VirtualServerId;
use crate::linux::nft::rule::{Family, Key};
use crate::meter::Meter;
use crate::plan::{FrontKey, Update};
use crate::planner::Planner;
use crate::reconciler::{Reading, Reconciler};
use crate::snapshot::proxy_problem;

mod desired;
mod diff;
mod lower;
mod readiness;
pub(crate) mod rules;
mod slots;
mod stale;
#[cfg(test)]
mod tests;

use desired::{Desired, Object};
use readiness::Readiness;
use rules::name::View;
use stale::{StaleFlows, has_left, is_withdrawn};

/// The soft limit on operations per nftables transaction, which bounds the memory of a repair.
const MAX_OPERATIONS_PER_TRANSACTION: usize = 8192;

/// The nftables [datapath](super::Datapath) of one node.
#[derive(Debug)]
pub struct Nftables<K> {
    reconciler: Reconciler<K>,
    desired: Desired,
    /// The default scheduler that was configured when the desired state was computed.
    scheduler: Scheduler,
    readiness: Readiness,
    stale: StaleFlows,
    flows: FlowCleaner,
    /// The virtual server that the last spot check looked up in the kernel to detect a flush.
    sentinel: Option<FrontKey>,
    inspector: Inspector,
    meter: Meter,
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl<K: NatKernel> Nftables<K> {
    /// Creates the datapath without changing the kernel.
    pub fn new(kernel: K, config: &Config) -> Self {
        Self {
            flows: FlowCleaner::new(Kind::Nftables, &kernel),
            reconciler: Reconciler::new("the nftables datapath", kernel, config.meter.clone()),
            desired: Desired::default(),
            scheduler: config.proxy.scheduler,
            readiness: Readiness::default(),
            stale: StaleFlows::new(config.drain),
            sentinel: None,
            inspector: Inspector::new(Kind::Nftables, config.meter.clone()),
            meter: config.meter.clone(),
        }
    }

    /// Applies new plans to the desired state. Returns the objects that may have changed.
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

    /// Brings the `touched` kernel objects to their desired state.
    async fn sync(&mut self, touched: &BTreeSet<Object>, planner: &Planner) -> Pass {
        let (mut operations, mut errors, mut failed) = (0, Vec::new(), BTreeSet::new());
        let mut objects = touched.iter().peekable();
        while objects.peek().is_some() {
            let mut ops = Vec::new();
            while let Some(object) = objects.next_if(|_| ops.len() < MAX_OPERATIONS_PER_TRANSACTION)
            {
                diff::diff(*object, &self.desired, self.reconciler.record(), &mut ops);
            }
            operations += ops.len();
            diff::sort(&mut ops);
            let mut routes =
                ops.split_off(ops.partition_point(|op| !matches!(op, Op::AddAddress(_))));
            let mut applied = self.reconciler.apply(&ops).await;
            // A Service IP with a local route would expose this node's sockets unless the IP is also in the nftables set `vip`.
            let held = self.reconciler.record();
            routes.retain(|op| matches!(op, Op::AddAddress(addr) if held.is_service_ip(*addr)));
            applied.extend(self.reconciler.apply(&routes).await);
            let now = now();
            for op in &ops {
                self.stale.applied(op, &self.desired, now);
            }
            failed.extend(applied.failed.iter().filter_map(diff::object_of));
            errors.extend(applied.errors);
        }
        let has_rules = self.reconciler.is_prepared() && self.reconciler.record().rules_loaded;
        for object in touched {
            let is_pending = failed.contains(object) || !has_rules;
            self.readiness
                .set_pending(*object, is_pending, &self.desired);
            // Delete the UDP and SCTP flows of any unwanted virtual server here: a Service deleted while no agent ran
            // causes no change event.
            if let Object::Server(front) = object
                && self.desired.server(front).is_none()
            {
                self.flows.removed(*front);
            }
        }
        if !errors.is_empty() || self.readiness.pending().is_empty() {
            self.reconciler.set_errors(errors);
        }
        let endpoints = planner.state().failed_endpoints();
        for (front, endpoint) in self.stale.take_expired(&self.desired, endpoints, now()) {
            self.flows.end(front, endpoint, Ending::All);
        }
        let applies = |front, endpoint, ending| match ending {
            Ending::Attempts => is_withdrawn(&self.desired, front, endpoint),
            Ending::All => has_left(&self.desired, front, endpoint),
        };
        self.flows
            .clean(
                self.reconciler.kernel(),
                failed.is_empty(),
                endpoints,
                applies,
            )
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

impl<K: NatKernel> Backend for Nftables<K> {
    type Kernel = K;

    fn reconciler(&self) -> &Reconciler<K> {
        &self.reconciler
    }

    fn parts(&mut self) -> (&mut Reconciler<K>, &mut Inspector) {
        (&mut self.reconciler, &mut self.inspector)
    }

    async fn sync_changes(&mut self, update: Update, planner: &Planner) -> Pass {
        let touched = self.lower(update, planner);
        self.sync(&touched, planner).await
    }

    async fn sync_all(&mut self, update: Update, planner: &Planner) -> Pass {
        let mut touched = self.lower(update, planner);
        touched.extend(self.readiness.pending());
        let reading = self.reconciler.take_reading();
        if reading.is_some() {
            touched.extend(
                self.desired
                    .objects()
                    .chain(diff::held_objects(self.reconciler.record())),
            );
            self.flows.check_all();
        }
        let pass = self.sync(&touched, planner).await;
        if reading == Some(Reading::ForeignChange) && pass.operations > 0 {
            self.reconciler.report_repair(None);
        }
        pass
    }

    /// Spot-checks the nftables table, and a different virtual server each time.
    async fn find_damage(&mut self) -> Result<Option<Damage>, Error> {
        let (kernel, held) = self.reconciler.split();
        if let Some(damage) = kernel.damage(None).await? {
            return Ok(Some(damage));
        }
        self.sentinel = self.desired.front_after(self.sentinel);
        for op in self
            .sentinel
            .map_or(Vec::new(), |front| samples(front, held))
        {
            if !kernel.has(&op).await? {
                return Ok(Some(Damage::Server));
            }
        }
        Ok(None)
    }

    fn describe(_: Damage) -> (&'static str, &'static str) {
        (
            "ferrolb's nftables table, its set elements, or ferrolb's local routes",
            "a firewall that reloads with `nft flush ruleset`, or from a file with ferrolb's tables",
        )
    }

    fn withdraw_lost(&mut self) {
        if !self.reconciler.is_prepared() {
            for object in self.desired.objects() {
                self.readiness.set_pending(object, true, &self.desired);
            }
        }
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
        let (kernel, held) = self.reconciler.split();
        self.inspector
            .take_counters(kernel, held, owner, planner)
            .await;
    }

    fn deadline(&self) -> Option<Instant> {
        let all = [self.stale.next_deadline(), self.flows.next_deadline()];
        all.into_iter().flatten().min()
    }

    fn take_changes(&mut self, _: &Planner) -> Report {
        let scheduler = lower::why_substituted(self.scheduler);
        let mut missing = self.desired.missing_schedulers();
        if scheduler.is_some() {
            missing.insert(self.scheduler.name);
        }
        self.meter.missing_schedulers(missing.len());
        let problem = |why| proxy_problem(kinds::NO_SCHEDULER, &format!("ipvs.scheduler: {why}"));
        Report {
            problems: Vec::from_iter(scheduler.map(problem)),
            addresses: self.readiness.take_addresses(&self.desired),
            services: self.readiness.take_services(),
            ..Report::default()
        }
    }

    fn service_report(&self, key: &ObjectKey) -> ServiceReport {
        ServiceReport {
            is_programmed: self.readiness.is_programmed(key, &self.desired),
            ..self.desired.report(key).cloned().unwrap_or_default()
        }
    }
}

/// A virtual server's route and two elements to spot-check. They come from the cached kernel state, so an object that the kernel refused to
/// create is not mistaken for a flush.
fn samples(front: FrontKey, held: &Observed) -> Vec<Op> {
    let (family, first_slot) = (Family::of(front.0), diff::key_with(front, Key::Number(0)));
    let keys = [
        (set::svc(family), server_key(front).into()),
        (View::Policy.slots(family), first_slot),
    ];
    let elements = keys
        .iter()
        .filter_map(|(set, key)| Some(Op::AddElement(set, held.element(set, key)?.clone())));
    let route = held.addresses.get(&front.0).copied().map(Op::AddAddress);
    elements.chain(route).collect()
}
