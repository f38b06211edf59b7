//! The IPVS datapath: virtual servers, their addresses on `kube-ipvs0`, and the elements of one nftables table.
//!
//! [`lower`] translates plans into these, [`mod@diff`] compares them with the record of what the kernel holds, and [`mod@apply`] changes the
//! kernel through [`Kernel`].
//!
//! IPVS tells nobody of a change, so an audit compares all of the kernel with the record. A *resync* reads the kernel anew and diffs
//! every Service. It costs several times as much, and takes place only if the record is or may be wrong. A refusal says nothing
//! against the record, so only what was refused is sent again.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;

use super::flows::{Ending, FlowCleaner};
use super::inspector::Inspector;
use super::kernel::{Damage, Inspect, Kernel, Observed};
use super::resync::{Reading, Resync};
use super::{Audit, Datapath, Error, Pass, Report, ServiceReport};
use crate::config::{Config, Kind};
use crate::linux::Op;
use crate::linux::ipvs::{RealServer, VirtualServerId};
use crate::meter::Meter;
use crate::plan::Update;
use crate::planner::Planner;
use crate::surroundings::Surroundings;

pub mod apply;
mod comparison;
pub mod desired;
pub mod diff;
mod excluded_cidrs;
mod flush;
pub(crate) mod kernel;
pub mod lower;
pub(crate) mod parts;
mod readiness;
mod refusals;
pub(crate) mod rules;
mod schedulers;

use apply::{Applied, apply, share};
use comparison::{Comparison, Verdict};
use diff::{diff, elements_last, full, unwanted_servers};
use flush::FlushDetector;
use lower::leaving::Clock;
use lower::{Lowered, Touched};
use readiness::Readiness;
use refusals::Refusals;

/// The IPVS datapath of one node.
#[derive(Debug)]
pub struct Ipvs<K> {
    kernel: K,
    /// What the kernel should hold.
    lowered: Lowered,
    /// The record of what it holds.
    held: Observed,
    resync: Resync,
    /// Set from a reading until every Service has been compared with it.
    reading: Option<Reading>,
    /// At the start, the kernel had rules of kube-proxy and no address of a Service.
    replaces_kube_proxy: bool,
    refusals: Refusals,
    readiness: Readiness,
    comparison: Comparison,
    flows: FlowCleaner,
    flushes: FlushDetector,
    inspector: Inspector,
    marks: Range<u32>,
    drain: Duration,
    audit_period: Duration,
    meter: Meter,
}

impl<K: Kernel + Inspect> Ipvs<K> {
    /// Changes nothing yet.
    pub fn new(kernel: K, config: &Config) -> Self {
        Self {
            flows: FlowCleaner::new(Kind::Ipvs, &kernel),
            kernel,
            lowered: Lowered::new(config.marks.clone()),
            held: Observed::default(),
            resync: Resync::BeforeNextChange,
            reading: None,
            replaces_kube_proxy: false,
            refusals: Refusals::default(),
            readiness: Readiness::default(),
            comparison: Comparison::default(),
            flushes: FlushDetector::default(),
            inspector: Inspector::new(Kind::Ipvs, config.meter.clone()),
            marks: config.marks.clone(),
            drain: config.drain,
            audit_period: config.audit,
            meter: config.meter.clone(),
        }
    }

    fn clock(&self) -> Clock {
        Clock {
            now: tokio::time::Instant::now().into_std(),
            drain: self.drain,
        }
    }

    fn request(&mut self, resync: Resync) {
        self.resync = self.resync.max(resync);
    }

    /// Replaces the record with what the kernel holds.
    async fn read(&mut self) -> Result<(), Error> {
        self.held = self.kernel.read().await?;
        self.resync = Resync::NotNeeded;
        Ok(())
    }

    async fn take_counters(&mut self, planner: &Planner) {
        let (kernel, held) = (&mut self.kernel, &mut self.held);
        let owner = |id| self.lowered.owner(&self.lowered.original(id));
        let taken = self.inspector.take_counters(kernel, held, owner, planner);
        taken.await;
    }

    /// Reads the kernel, and restores the interface and the table if they are wrong.
    async fn read_and_restore(&mut self, planner: &Planner) -> Result<(), Error> {
        self.read().await?;
        self.take_counters(planner).await;
        if !self.held.rules_loaded {
            self.readiness.set_prepared(false);
        }
        self.readiness.withdraw_lost(&self.held, &self.lowered);
        if !self.readiness.is_prepared() {
            tracing::warn!(
                "something else changed the interface or the nftables table; restoring them"
            );
            self.kernel.prepare().await?;
            self.read().await?;
            self.readiness.set_prepared(true);
        }
        Ok(())
    }

    fn lower(&mut self, update: Update, planner: &Planner) -> Touched {
        let (scheduler, clock) = (planner.state().proxy().scheduler, self.clock());
        let plan = |key: &ObjectKey| planner.plan(key);
        self.flows.planned(&update.services);
        self.lowered
            .take_in(update, plan, scheduler, &self.held, clock)
    }

    /// Lowers the Services again that are concerned if the kernel lacks just these schedulers.
    fn set_lacking(&mut self, lacking: BTreeSet<&'static str>, planner: &Planner) -> Touched {
        let keys = self.lowered.set_lacking(lacking).into_iter();
        let services = keys.map(|key| (key.clone(), planner.plan(&key))).collect();
        let ranges = None;
        self.lower(Update { services, ranges }, planner)
    }

    /// Applies operations. Services whose scheduler turns out to be lacking get the usual one at once.
    async fn send(&mut self, ops: &[Op], mut touched: Touched, planner: &Planner) -> Applied {
        let removes = |op: &Op| matches!(op, Op::DelRealServer(..) | Op::DelVirtualServer(_));
        let defers = self.flows.has_left_out() && ops.iter().any(removes);
        if defers {
            self.kernel.defer_expiry(true);
        }
        let mut applied = apply(&mut self.kernel, &mut self.held, ops).await;
        if defers {
            self.kernel.defer_expiry(false);
        }
        for op in ops {
            if let Op::SetRealServer(id, real @ RealServer { weight: 0, .. }) = op
                && let VirtualServerId::Address {
                    addr,
                    port,
                    protocol,
                } = *id
            {
                self.flows
                    .end((addr, port, protocol), real.addr, Ending::Attempts);
            }
        }
        if let Some(lacking) = schedulers::newly_lacking(&applied, &self.lowered, self.audit_period)
        {
            let again = self.set_lacking(lacking, planner);
            let ops = diff(&self.held, &self.lowered, &again);
            applied.extend(apply(&mut self.kernel, &mut self.held, &ops).await);
            touched.extend(again);
        }
        schedulers::keep_errors(&mut applied, &self.lowered);
        if applied.unknown {
            self.request(Resync::BeforeNextChange);
        }
        share(&mut self.held, &self.lowered, &touched);
        self.readiness.update(touched, &self.held, &self.lowered);
        applied
    }

    /// Tries each scheduler that the kernel lacked on one virtual server. Returns what changes if it has some now.
    async fn retry_schedulers(&mut self, planner: &Planner) -> Option<Touched> {
        let tried = schedulers::retry(&mut self.kernel, &mut self.held, &self.lowered);
        let (lacking, is_unknown) = tried.await;
        if is_unknown {
            self.request(Resync::BeforeNextChange);
        }
        (lacking != *self.lowered.lacking()).then(|| self.set_lacking(lacking, planner))
    }

    async fn end_pass(&mut self, operations: usize, is_complete: bool) -> Pass {
        // IPVS chooses again by itself, but drops a SYN to get rid of the conntrack entry (`ip_vs_in_hook`).
        let is_withdrawn = |front, endpoint, _| {
            let server = self.held.servers.get(&lower::ipvs::address_id(front));
            server
                .and_then(|(_, reals)| reals.get(&endpoint))
                .is_some_and(|real| real.weight == 0)
        };
        self.flows
            .clean(&mut self.kernel, is_complete, is_withdrawn)
            .await;
        self.meter.missing_schedulers(self.lowered.lacking().len());
        Pass {
            operations,
            is_complete,
            is_failing: self.readiness.is_failing(&self.lowered),
            unprogrammed: self.readiness.unprogrammed().len(),
            virtual_servers: self.held.servers.len(),
        }
    }
}

impl<K: Kernel + Inspect> Datapath for Ipvs<K> {
    fn set_node(&mut self, addresses: &[IpAddr]) {
        self.kernel.set_node(addresses);
        // The routes to all service addresses need another source, and only the kernel knows which have it.
        self.request(Resync::BeforeNextChange);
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
            tracing::warn!(%error, "the timeouts of the KubeProxyConfiguration could not be set; trying again at the next audit");
        }
    }

    async fn adopt(&mut self, planner: &Planner) -> Result<(), Error> {
        self.inspector.search_kube_proxy(&mut self.kernel).await;
        self.read().await?;
        self.reading = Some(Reading::Expected);
        self.replaces_kube_proxy =
            self.held.addresses.is_empty() && self.inspector.has_found_kube_proxy();
        self.take_counters(planner).await;
        self.inspector.check_affinity(&mut self.kernel).await;
        self.lowered.adopt(&self.held);
        Ok(())
    }

    async fn program(&mut self, update: Update, planner: &Planner) -> Pass {
        let is_starting = self.reading.is_some();
        if is_starting && self.needs_resync() {
            // A busy kernel may not answer. Then the rest is programmed by what is known, and the next audit corrects it.
            let _ = self.read().await;
        }
        if !is_starting && update.ranges.is_some() {
            // Other addresses and servers may be ours now.
            self.request(Resync::AtNextAudit);
        }
        let touched = self.lower(update, planner);
        let mut ops = diff(&self.held, &self.lowered, &touched);
        if is_starting && self.replaces_kube_proxy {
            elements_last(&mut ops);
        }
        let applied = self.send(&ops, touched, planner).await;
        let is_complete = applied.errors.is_empty();
        self.refusals.add(applied);
        self.end_pass(ops.len(), is_complete).await
    }

    async fn reconcile(&mut self, update: Update, planner: &Planner) -> Pass {
        self.lowered.adopted();
        let (reading, state) = (self.reading.take(), planner.state());
        let is_full = reading.is_some() || update.ranges.is_some();
        let mut touched = self.lower(update, planner);
        let is_foreign = reading == Some(Reading::ForeignChange) && touched == Touched::default();
        if reading.is_some() {
            self.flows.check_all();
        }
        let (held, lowered) = (&self.held, &self.lowered);
        if is_full {
            touched.extend(full(held, lowered, state, &self.marks));
        } else {
            touched.extend(self.refusals.to_retry());
            touched.extend(lowered.touch(self.readiness.unprogrammed()));
            // A virtual server of somebody else becomes ours when its address does, without any change of its own.
            let unwanted = unwanted_servers(held, lowered, state, &self.marks);
            touched.servers.extend(unwanted);
        }
        let ops = diff(held, lowered, &touched);
        if is_foreign && let Some(first) = ops.iter().find(|op| !self.refusals.concerns(op)) {
            tracing::warn!(
                operations = ops.len(),
                ?first,
                "something else changed the servers, addresses or sets of Services; repairing them"
            );
            self.meter.repair();
        }
        let mut operations = ops.len();
        let mut applied = self.send(&ops, touched, planner).await;
        if let Some(touched) = self.retry_schedulers(planner).await {
            let ops = diff(&self.held, &self.lowered, &touched);
            operations += ops.len();
            applied.extend(self.send(&ops, touched, planner).await);
        }
        let is_complete = applied.errors.is_empty();
        self.refusals.replace(applied);
        self.end_pass(operations, is_complete).await
    }

    async fn check(&mut self) -> bool {
        let found = self
            .flushes
            .check(&mut self.kernel, &mut self.held, &self.lowered);
        let Some(damage) = found.await else {
            return false;
        };
        if damage == Damage::Ground {
            self.readiness.set_prepared(false);
        }
        self.meter.repair();
        self.request(Resync::AtNextAudit);
        true
    }

    async fn audit(&mut self, planner: &Planner) -> Result<Audit, Error> {
        let reading = match self.resync {
            Resync::NotNeeded => match self.comparison.step(&mut self.kernel, &mut self.held).await
            {
                Verdict::Unfinished => return Ok(Audit::Unfinished),
                Verdict::Same => None,
                Verdict::Differs => Some(Reading::ForeignChange),
            },
            Resync::AtNextAudit | Resync::BeforeNextChange => Some(Reading::Expected),
        };
        self.comparison = Comparison::default();
        if reading.is_none() {
            self.take_counters(planner).await;
        } else if let Err(error) = self.read_and_restore(planner).await {
            self.request(Resync::AtNextAudit);
            self.refusals.set_unreadable(&error);
            self.readiness.withdraw_lost(&self.held, &self.lowered);
            return Err(error);
        }
        self.reading = reading;
        self.flushes.end_audit();
        self.inspector.audit(&mut self.kernel).await;
        Ok(Audit::Finished)
    }

    async fn inspect(&mut self, planner: &Planner) {
        if self
            .inspector
            .read_counters(&mut self.kernel, &mut self.held)
            .await
        {
            self.take_counters(planner).await;
        }
        self.inspector.inspect(&mut self.kernel).await;
    }

    async fn cleanup(&mut self) -> Vec<Error> {
        self.request(Resync::BeforeNextChange);
        self.kernel.cleanup().await
    }

    fn needs_resync(&self) -> bool {
        self.resync == Resync::BeforeNextChange
    }

    fn next_deadline(&self) -> Option<Instant> {
        // If the kernel must be read first, the audit removes the endpoint.
        let all = self
            .lowered
            .next_leaver()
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

    fn take_report(&mut self, planner: &Planner) -> Report {
        let configured = planner.state().proxy().scheduler;
        let problems = (self.refusals.problems())
            .chain(self.inspector.foreign_rules())
            .chain(self.flushes.problem())
            .chain(self.inspector.changed_settings())
            .chain(schedulers::problem(configured, &self.lowered))
            .chain(self.inspector.affinity_problems());
        Report {
            is_waiting: false,
            problems: problems.collect(),
            firewall: self.inspector.suspected_firewalls(),
            losses: self.inspector.losses(),
            addresses: self.readiness.take_addresses(&self.lowered),
            services: self.readiness.take_services(),
        }
    }

    fn service(&self, key: &ObjectKey) -> ServiceReport {
        let report = self.lowered.service(key).map(|s| s.report(key));
        ServiceReport {
            is_programmed: self.readiness.is_programmed(key),
            ..report.unwrap_or_default()
        }
    }
}
