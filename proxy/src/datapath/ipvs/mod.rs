//! The IPVS datapath: virtual servers, their addresses on `kube-ipvs0`, and the elements of one nftables table.
//!
//! [`lower`] translates plans into these, [`mod@diff`] compares them with the recorded kernel state, and [`mod@apply`] changes the kernel
//! through [`Kernel`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;

use super::backend::Backend;
use super::flows::{Ending, FlowCleaner};
use super::inspector::Inspector;
use super::kernel::{Damage, Inspect, Kernel};
use super::{Error, Pass, Report, ServiceReport};
use crate::config::{Config, Kind};
use crate::linux::Op;
use crate::linux::ipvs::{RealServer, VirtualServerId};
use crate::meter::Meter;
use crate::plan::Update;
use crate::planner::Planner;
use crate::reconciler::{Reading, Reconciler, Resync};

pub mod apply;
pub mod desired;
pub mod diff;
mod dns_caches;
pub(super) mod excluded_cidrs;
pub mod lower;
mod readiness;
pub(crate) mod rules;
mod sampler;
mod schedulers;

use apply::{Applied, apply, share};
use diff::{diff, elements_last, full, unwanted_servers};
use dns_caches::DnsCaches;
use lower::leaving::Clock;
use lower::{Lowered, Touched};
use readiness::Readiness;
use sampler::Sampler;

/// The IPVS [datapath](super::Datapath) of one node.
#[derive(Debug)]
pub struct Ipvs<K> {
    reconciler: Reconciler<K>,
    /// The desired kernel state.
    lowered: Lowered,
    /// True from the first read of the kernel until the first full sync.
    is_starting: bool,
    /// Whether the kernel had kube-proxy rules and no Service IP at startup.
    replaces_kube_proxy: bool,
    /// The kernel objects whose operations failed in the last audit or since. They are retried without rereading the kernel.
    refused: Touched,
    readiness: Readiness,
    flows: FlowCleaner,
    dns_caches: DnsCaches,
    sampler: Sampler,
    inspector: Inspector,
    marks: Range<u32>,
    drain: Duration,
    audit_period: Duration,
    meter: Meter,
}

impl<K: Kernel + Inspect> Ipvs<K> {
    /// Creates the datapath without changing the kernel.
    pub fn new(kernel: K, config: &Config) -> Self {
        Self {
            flows: FlowCleaner::new(Kind::Ipvs, &kernel),
            reconciler: Reconciler::new("the IPVS datapath", kernel, config.meter.clone()),
            lowered: Lowered::new(config.marks.clone()),
            is_starting: false,
            replaces_kube_proxy: false,
            refused: Touched::default(),
            readiness: Readiness::default(),
            dns_caches: DnsCaches::default(),
            sampler: Sampler::default(),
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

    fn lower(&mut self, update: Update, planner: &Planner) -> Touched {
        let (scheduler, clock) = (planner.state().proxy().scheduler, self.clock());
        let plan = |key: &ObjectKey| planner.plan(key);
        self.flows.planned(&update.services);
        let touched =
            self.lowered
                .take_in(update, plan, scheduler, self.reconciler.record(), clock);
        self.lowered
            .end_dead_drains(planner.state().failed_endpoints(), clock.now);
        touched
    }

    /// Adds the Services whose node-local DNS cache has started or stopped to `update`.
    async fn follow_dns_caches(&mut self, update: &mut Update, planner: &Planner) {
        let cached = self
            .dns_caches
            .update(planner, self.reconciler.kernel())
            .await;
        for address in cached ^ self.lowered.cached() {
            if cached.contains(&address) {
                tracing::info!(%address, "a node-local DNS cache serves port 53 of this ClusterIP");
            } else {
                tracing::info!(%address, "no node-local DNS cache serves this ClusterIP any more");
            }
            if let Some(key) = dns_caches::service_at(planner, address) {
                update.services.insert(key.clone(), planner.plan(key));
            }
            self.flows.check_all();
        }
        self.lowered.set_cached(cached.clone());
    }

    /// Records which IPVS schedulers are missing from the kernel, and recomputes the desired state of the affected Services.
    fn set_lacking(&mut self, lacking: BTreeSet<&'static str>, planner: &Planner) -> Touched {
        let keys = self.lowered.set_lacking(lacking).into_iter();
        let services = keys.map(|key| (key.clone(), planner.plan(&key))).collect();
        let ranges = None;
        self.lower(Update { services, ranges }, planner)
    }

    /// Applies operations. Services whose scheduler turns out to be missing get the default scheduler at once.
    async fn send(&mut self, ops: &[Op], mut touched: Touched, planner: &Planner) -> Applied {
        let (kernel, held) = self.reconciler.split();
        let mut applied = apply(kernel, held, ops).await;
        self.sampler.note(ops);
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
        if let Some(lacking) = schedulers::newly_missing(&applied, &self.lowered, self.audit_period)
        {
            let again = self.set_lacking(lacking, planner);
            let ops = diff(self.reconciler.record(), &self.lowered, &again);
            applied.extend(self.reconciler.apply(&ops).await);
            touched.extend(again);
        }
        schedulers::keep_errors(&mut applied, &self.lowered);
        if applied.unknown {
            self.reconciler.request(Resync::BeforeNextChange);
        }
        share(self.reconciler.record_mut(), &self.lowered, &touched);
        self.readiness
            .update(touched, self.reconciler.record(), &self.lowered);
        applied
    }

    /// Retries each missing scheduler on one virtual server. Returns the affected objects if the set of missing schedulers changed.
    async fn retry_schedulers(&mut self, planner: &Planner) -> Option<Touched> {
        let lacking = schedulers::retry(&mut self.reconciler, &self.lowered).await;
        (lacking != *self.lowered.lacking()).then(|| self.set_lacking(lacking, planner))
    }

    async fn end_pass(&mut self, operations: usize, applied: Applied, planner: &Planner) -> Pass {
        let is_complete = applied.errors.is_empty();
        // Replace the reported errors only if this sync failed: a successful incremental sync does not fix earlier failures.
        if !is_complete {
            self.reconciler.set_errors(applied.errors);
            for op in &applied.failed {
                self.refused.object_of(op);
            }
        }
        let (kernel, held) = self.reconciler.split();
        // Delete the conntrack entries of unanswered SYNs to real servers with weight 0. IPVS would pick another real server by itself, but
        // only after dropping one SYN to get rid of the old entry (`ip_vs_in_hook`).
        let is_withdrawn = |front, endpoint, _| {
            let server = held.servers.get(&lower::ipvs::address_id(front));
            server
                .and_then(|(_, reals)| reals.get(&endpoint))
                .is_some_and(|real| real.weight == 0)
        };
        let failed = planner.state().failed_endpoints();
        self.flows
            .clean(kernel, is_complete, failed, is_withdrawn)
            .await;
        self.meter.missing_schedulers(self.lowered.lacking().len());
        Pass {
            operations,
            is_complete,
            is_failing: self.readiness.is_failing(&self.lowered),
            unprogrammed: self.readiness.unprogrammed().len(),
            virtual_servers: self.reconciler.record().servers.len(),
        }
    }
}

impl<K: Kernel + Inspect> Backend for Ipvs<K> {
    type Kernel = K;

    fn reconciler(&self) -> &Reconciler<K> {
        &self.reconciler
    }

    fn parts(&mut self) -> (&mut Reconciler<K>, &mut Inspector) {
        (&mut self.reconciler, &mut self.inspector)
    }

    fn inherit(&mut self) {
        let held = self.reconciler.record();
        self.is_starting = true;
        self.replaces_kube_proxy =
            held.addresses.is_empty() && self.inspector.has_found_kube_proxy();
        self.lowered.adopt(held);
    }

    async fn sync_changes(&mut self, mut update: Update, planner: &Planner) -> Pass {
        self.follow_dns_caches(&mut update, planner).await;
        if self.is_starting && self.reconciler.needs_resync() {
            // Ignore a failed read of the kernel's state. Programming continues from the cached state, and the next
            // audit corrects any drift.
            let _ = self.reconciler.read().await;
        }
        if !self.is_starting && update.ranges.is_some() {
            // The CIDRs changed, so ferrolb may now own other IPs and virtual servers.
            self.reconciler.request(Resync::AtNextAudit);
        }
        let touched = self.lower(update, planner);
        let mut ops = diff(self.reconciler.record(), &self.lowered, &touched);
        if self.is_starting && self.replaces_kube_proxy {
            elements_last(&mut ops);
        }
        let applied = self.send(&ops, touched, planner).await;
        self.end_pass(ops.len(), applied, planner).await
    }

    async fn sync_all(&mut self, mut update: Update, planner: &Planner) -> Pass {
        self.follow_dns_caches(&mut update, planner).await;
        self.is_starting = false;
        self.lowered.adopted();
        self.readiness.set_prepared(self.reconciler.is_prepared());
        let (reading, state) = (self.reconciler.take_reading(), planner.state());
        let is_full = reading.is_some() || update.ranges.is_some();
        let mut touched = self.lower(update, planner);
        let is_foreign = reading == Some(Reading::ForeignChange) && touched == Touched::default();
        if reading.is_some() {
            self.flows.check_all();
        }
        let (held, lowered) = (self.reconciler.record(), &self.lowered);
        if is_full {
            touched.extend(full(held, lowered, state, &self.marks));
        } else {
            touched.extend(self.refused.clone());
            touched.extend(lowered.touch(self.readiness.unprogrammed()));
            // ferrolb owns a third-party virtual server once its IP becomes a Service IP, even if the virtual server is unchanged.
            let unwanted = unwanted_servers(held, lowered, state, &self.marks);
            touched.servers.extend(unwanted);
        }
        let ops = diff(held, lowered, &touched);
        if is_foreign && let Some(first) = ops.iter().find(|op| !self.refused.has_object_of(op)) {
            self.reconciler.report_repair(Some(first));
        }
        let mut operations = ops.len();
        let mut applied = self.send(&ops, touched, planner).await;
        if let Some(touched) = self.retry_schedulers(planner).await {
            let ops = diff(self.reconciler.record(), &self.lowered, &touched);
            operations += ops.len();
            applied.extend(self.send(&ops, touched, planner).await);
        }
        self.refused = Touched::default();
        if applied.errors.is_empty() {
            self.reconciler.set_errors(Vec::new());
        }
        self.end_pass(operations, applied, planner).await
    }

    async fn find_damage(&mut self) -> Result<Option<Damage>, Error> {
        self.dns_caches.poll(self.reconciler.kernel()).await;
        self.sampler
            .check(&mut self.reconciler, &self.lowered)
            .await
    }

    fn describe(damage: Damage) -> (&'static str, &'static str) {
        match damage {
            Damage::Ground => (
                "ferrolb's nftables table or the interface kube-ipvs0",
                "a firewall that reloads with `nft flush ruleset`, or from a file with ferrolb's tables",
            ),
            Damage::Server => (
                "IPVS virtual servers or their IPs",
                "`ipvsadm -C`, `ipvsadm-restore`, a kube-proxy, or a node IP that was briefly removed",
            ),
        }
    }

    fn withdraw_lost(&mut self) {
        self.readiness.set_prepared(self.reconciler.is_prepared());
        self.readiness
            .withdraw_lost(self.reconciler.record(), &self.lowered);
    }

    async fn take_counters(&mut self, planner: &Planner) {
        let (kernel, held) = self.reconciler.split();
        let owner = |id| self.lowered.owner(&self.lowered.original(id));
        let taken = self.inspector.take_counters(kernel, held, owner, planner);
        taken.await;
    }

    fn deadline(&self) -> Option<Instant> {
        let all = [
            self.lowered.next_leaver(),
            self.flows.next_deadline(),
            self.dns_caches.changed_at(),
        ];
        all.into_iter().flatten().min()
    }

    fn take_changes(&mut self, planner: &Planner) -> Report {
        let configured = planner.state().proxy().scheduler;
        Report {
            problems: Vec::from_iter(schedulers::problem(configured, &self.lowered)),
            addresses: self.readiness.take_addresses(&self.lowered),
            services: self.readiness.take_services(),
            ..Report::default()
        }
    }

    fn service_report(&self, key: &ObjectKey) -> ServiceReport {
        let report = self.lowered.service(key).map(|s| s.report(key));
        ServiceReport {
            is_programmed: self.readiness.is_programmed(key),
            ..report.unwrap_or_default()
        }
    }
}
