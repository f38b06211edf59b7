//! The proxy's sync loop: changes go to the [`Planner`], plans to a [`Datapath`], and its reports to the [`Reporter`]. The loop only
//! schedules work, and never accesses the kernel itself.
//!
//! The first batch of a source is complete, so the first pass may remove what no Service needs. After that, the work for a change is
//! proportional to the affected Services. Every [`Config::watch`] a quick check looks for a flush, and every [`Config::audit`] an
//! audit looks for any other external change. Audits also retry, with backoff, the operations that the kernel has refused.
//!
//! Kernel state is reported as missing only if a repair fails: open connections survive a flush, but moving their VIP may break them.

use std::future::Future;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::internal::Peers;
use ferrolb_api::object::Object;
use ferrolb_api::wait::until;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

pub use crate::compat::sync_loop::run;
use crate::config::{Config, Nodes};
use crate::datapath::{self, Audit, Datapath, Pass};
use crate::localhost::LocalhostPorts;
use crate::plan::Update;
use crate::planner::Planner;
use crate::report::Reporter;

mod schedule;
pub(crate) mod watchdog;

use schedule::Schedule;
pub use schedule::audit_period;
#[doc(hidden)]
pub use watchdog::Watchdog;

const MAX_BATCHES_PER_PASS: usize = 256;
/// How many EndpointSlice trigger times are kept for the latency metric while the kernel refuses operations.
const MAX_TRIGGER_TIMES: usize = 10_000;

/// The maximum time that the proxy takes to shut down.
pub const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Why the proxy cannot run.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The datapath's initial kernel setup failed.
    #[error("preparing the kernel: {0}")]
    Prepare(#[source] datapath::Error),
    /// The kernel's state could not be read at startup.
    #[error("reading the kernel: {0}")]
    Read(#[source] datapath::Error),
}

/// Programs a datapath until `shutdown` resolves or `changes` closes. The first batch must contain all objects.
///
/// After `shutdown` the step under way is finished, but the proxy ends within [`STOP_WITHIN`] even where the kernel does not answer.
pub(crate) async fn run_with_peers(
    datapath: impl Datapath,
    config: Config,
    peers: watch::Receiver<Peers>,
    changes: mpsc::Receiver<Batch>,
    reporter: Reporter,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ProxyError> {
    let now = Instant::now();
    let proxy = SyncLoop {
        datapath,
        localhost: LocalhostPorts::default(),
        planner: Planner::new(&config),
        reporter,
        schedule: Schedule::new(&config, now),
        has_backlog: false,
        have_peers_changed: false,
        uses_ipv6: false,
        last_pass: now,
        trigger_times: Vec::new(),
        config,
    };
    let (stop, stopped) = watch::channel(false);
    let work = proxy.run(peers, changes, stopped);
    tokio::pin!(work);
    tokio::select! {
        biased;
        result = &mut work => return result,
        () = shutdown => {}
    }
    stop.send_replace(true);
    let ended = tokio::time::timeout(STOP_WITHIN, work).await;
    ended.unwrap_or_else(|_| {
        tracing::warn!(
            "the kernel did not answer within {STOP_WITHIN:?}, so the proxy stops in the middle of a sync; the next start completes the sync"
        );
        Ok(())
    })
}

/// Waits until `stop` is true or its sender is gone.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Whether a pass is a partial or a full sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Changes,
    Everything,
}

struct SyncLoop<D> {
    config: Config,
    planner: Planner,
    datapath: D,
    localhost: LocalhostPorts,
    reporter: Reporter,
    schedule: Schedule,
    /// Whether dirty Services are waiting for the next sync pass.
    has_backlog: bool,
    /// Whether any node's liveness has changed since the last sync. The datapath must then sync even if no Service changed, to update
    /// draining endpoints and direct forwarding (DSR).
    have_peers_changed: bool,
    /// Whether this node or a Service had an IPv6 address at the last call of `prepare_ipv6`.
    uses_ipv6: bool,
    last_pass: Instant,
    /// The trigger times of EndpointSlice changes that are not programmed yet, in Unix milliseconds.
    trigger_times: Vec<i64>,
}

impl<D: Datapath> SyncLoop<D> {
    /// Runs the sync loop, and returns between two steps once `stop` is true.
    async fn run(
        mut self,
        mut peers: watch::Receiver<Peers>,
        mut changes: mpsc::Receiver<Batch>,
        mut stop: watch::Receiver<bool>,
    ) -> Result<(), ProxyError> {
        self.datapath.set_node(self.planner.state().sources());
        self.datapath.prepare().await.map_err(ProxyError::Prepare)?;
        let first = tokio::select! {
            batch = changes.recv() => batch,
            () = stopped(&mut stop) => None,
        };
        let Some(first) = first else {
            return Ok(());
        };
        self.reporter.set_failing(false, Instant::now().into_std());
        self.planner.set_peers(peers.borrow_and_update().clone());
        self.take(first);
        self.start().await.map_err(ProxyError::Read)?;
        let mut nodes = self.config.nodes.clone();
        let inspections = self.config.meter.inspections().clone();
        loop {
            self.reporter.count_turn();
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                Ok(()) = peers.changed() => {
                    let peers = peers.borrow_and_update().clone();
                    self.set_peers(peers).await;
                }
                () = sleep_until(self.schedule.next_check()) => self.check().await,
                () = sleep_until(self.schedule.audit_deadline()) => self.audit().await,
                Ok(()) = nodes.changed() => {
                    let nodes = nodes.borrow_and_update().clone();
                    // Apply the queued object changes too, so that a burst of node membership updates does not delay endpoint changes.
                    for batch in std::iter::from_fn(|| changes.try_recv().ok()).take(MAX_BATCHES_PER_PASS) {
                        self.take(batch);
                    }
                    self.set_nodes(nodes).await;
                }
                batch = changes.recv() => {
                    let Some(batch) = batch else { break };
                    self.take(batch);
                    self.gather(&mut changes).await;
                    self.sync().await;
                }
                () = std::future::ready(()), if self.has_backlog => self.sync().await,
                () = until(self.datapath.next_deadline()) => self.sync().await,
                () = inspections.requested() => self.inspect().await,
                () = sleep_until(self.schedule.next_audit()) => {
                    if self.audit_step().await == Audit::Unfinished {
                        // Netlink replies are immediate, so the audit step has not yielded to other tasks on this thread.
                        tokio::task::yield_now().await;
                    }
                }
                () = tokio::time::sleep(watchdog::MAX_IDLE_TIME) => {}
            }
        }
        // Check for a ruleset flush once more before exiting: the node keeps its VIPs, and nothing repairs the rules
        // until the next agent starts.
        self.check().await;
        Ok(())
    }

    /// The initial sync: adopts the previous proxy's kernel state, programs the Services in batches, and removes unused state.
    async fn start(&mut self) -> Result<(), datapath::Error> {
        let began = Instant::now();
        self.tune().await;
        self.prepare_ipv6();
        self.datapath.adopt(&self.planner).await?;
        self.read_surroundings().await;
        self.planner.start();
        self.has_backlog = true;
        while self.has_backlog {
            let (began, update) = (Instant::now(), self.take_some());
            let pass = self.datapath.program(update, &self.planner).await;
            self.end_pass(pass, Scope::Changes, began);
        }
        self.planner.check_ranges();
        self.reporter.set_started();
        let pass = self.reconcile().await;
        self.end_pass(pass, Scope::Everything, began);
        tracing::info!(
            addresses = self.datapath.local_addresses().len(),
            virtual_servers = pass.virtual_servers,
            incomplete_services = pass.unprogrammed,
            took = format_args!("{:.1?}", began.elapsed()),
            "the proxy's first pass is complete"
        );
        Ok(())
    }

    fn take(&mut self, batch: Batch) {
        self.config.meter.changes(&batch.changes);
        let times = batch.changes.iter().filter_map(|change| match change {
            Change::Upsert(Object::EndpointSlice(slice)) => slice.triggered,
            _ => None,
        });
        self.trigger_times.extend(times);
        self.planner.apply(batch.changes);
    }

    fn take_some(&mut self) -> Update {
        let (update, are_more) = self.planner.take_some();
        self.localhost.plan(&update.services, self.planner.state());
        self.has_backlog = are_more;
        update
    }

    /// Collects object changes until the minimum interval since the last sync has passed, so that a rollout does not cause a hundred syncs.
    /// A change after a quiet period does not wait.
    async fn gather(&mut self, changes: &mut mpsc::Receiver<Batch>) {
        let end = self.last_pass + self.config.gather;
        for _ in 0..MAX_BATCHES_PER_PASS {
            match tokio::time::timeout_at(end, changes.recv()).await {
                Ok(Some(batch)) => self.take(batch),
                Ok(None) | Err(_) => return,
            }
        }
    }

    async fn set_peers(&mut self, peers: Peers) {
        self.planner.set_peers(peers);
        self.have_peers_changed = true;
        if self.planner.needs_several_passes() {
            // A node failure may affect thousands of Services, so first reprogram the few that have recently had clients on this node.
            self.planner
                .prioritize(&self.datapath.active_servers().await);
        }
        self.sync().await;
    }

    async fn set_nodes(&mut self, nodes: Nodes) {
        if nodes.own != self.planner.state().sources() {
            tracing::info!(addresses = ?nodes.own, "this node's IPs changed");
            self.datapath.set_node(&nodes.own);
        } else {
            // Retry failed operations now: the kernel refuses routes whose source IP is missing, and this update may
            // mean that the IP is back.
            self.schedule.retry_now(Instant::now());
        }
        self.planner.set_nodes(nodes);
        self.sync().await;
    }

    /// Runs a partial sync of the changed Services.
    async fn sync(&mut self) {
        let began = Instant::now();
        // Clearing the flag cannot strand queued Services: this sync either sets the flag again, or runs an audit that programs them.
        self.has_backlog = false;
        self.tune().await;
        if self.planner.state().uses_ipv6() != self.uses_ipv6 {
            self.prepare_ipv6();
        }
        if self.datapath.needs_resync() {
            return self.audit().await;
        }
        if self.planner.state().must_look() {
            self.read_surroundings().await;
        }
        let (update, now) = (self.take_some(), Instant::now().into_std());
        let is_due = std::mem::take(&mut self.have_peers_changed)
            || self.datapath.next_deadline().is_some_and(|at| at <= now);
        if update.is_empty() && !is_due {
            self.trigger_times.clear();
            return;
        }
        if update.ranges.is_some() {
            self.planner.check_ranges();
        }
        let pass = self.datapath.program(update, &self.planner).await;
        if self.failed_from_flush(pass).await {
            return self.audit().await;
        }
        self.end_pass(pass, Scope::Changes, began);
    }

    /// Whether a sync pass failed because of a newly detected flush of kernel state. The caller then repairs the state before reporting.
    async fn failed_from_flush(&mut self, pass: Pass) -> bool {
        if pass.is_complete || self.datapath.needs_resync() || self.schedule.is_flushed_often() {
            return false;
        }
        let was_flushed = self.datapath.check().await;
        if was_flushed {
            self.schedule.checked(true, Instant::now());
        }
        was_flushed
    }

    async fn tune(&mut self) {
        if self.planner.take_tuning() {
            self.datapath.tune(&self.planner).await;
        }
    }

    /// Prepares the datapath for IPv6 if IPv6 is in use, and passes any error to the planner. Returns true if that error has changed.
    fn prepare_ipv6(&mut self) -> bool {
        self.uses_ipv6 = self.planner.state().uses_ipv6();
        if !self.uses_ipv6 {
            return false;
        }
        let error = self.datapath.prepare_ipv6().err();
        let why = error.as_ref().map(|error| error.to_string().into());
        let has_changed = self.planner.set_no_ipv6(why);
        match error {
            _ if !has_changed => {}
            Some(error) => tracing::warn!(%error, "this node serves no IPv6 address"),
            None => tracing::info!("this node serves IPv6 addresses now"),
        }
        has_changed
    }

    /// Reads the node's network environment. On failure, the decisions that depend on the reading are deferred.
    async fn read_surroundings(&mut self) {
        let state = self.planner.state();
        let local = self.datapath.local_addresses();
        let ask: Vec<IpAddr> = state.unchecked().filter(|a| !local.contains(a)).collect();
        match self.datapath.surroundings(&ask).await {
            Ok(around) => {
                let local = self.datapath.local_addresses();
                self.planner.set_surroundings(&around, local);
            }
            Err(error) => tracing::warn!(
                %error,
                "cannot read this node's addresses, routes and neighbours; new external IPs wait until the next audit"
            ),
        }
    }

    /// Detects and repairs a flush of the datapath's kernel state by another program, and retries NodePorts on localhost.
    async fn check(&mut self) {
        if self.localhost.listen() {
            self.publish();
        }
        let was_flushed = self.datapath.check().await;
        if was_flushed {
            self.audit().await;
        }
        self.schedule.checked(was_flushed, Instant::now());
    }

    /// Runs a kernel state audit to completion, resuming one that is in progress.
    async fn audit(&mut self) {
        while self.audit_step().await == Audit::Unfinished {}
    }

    async fn audit_step(&mut self) -> Audit {
        let began = self.schedule.auditing(Instant::now());
        match self.datapath.audit(&self.planner).await {
            Ok(Audit::Unfinished) => return Audit::Unfinished,
            Ok(Audit::Finished) => {
                self.planner.check_ranges();
                self.prepare_ipv6();
                self.read_surroundings().await;
                let pass = self.reconcile().await;
                if self.failed_from_flush(pass).await {
                    return Box::pin(self.audit_step()).await;
                }
                self.end_pass(pass, Scope::Everything, began);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the kernel state; retrying");
                self.publish();
                let now = Instant::now();
                self.reporter.set_failing(true, now.into_std());
                self.schedule.audited(false, now);
            }
        }
        Audit::Finished
    }

    /// Runs the full sync that ends startup or an audit.
    async fn reconcile(&mut self) -> Pass {
        let update = self.planner.take_all();
        self.localhost.plan(&update.services, self.planner.state());
        self.has_backlog = false;
        self.datapath.reconcile(update, &self.planner).await
    }

    /// Serves a request for fresh kernel counters and problems. Reuses the last result if requests exceed the rate limit.
    async fn inspect(&mut self) {
        if self.schedule.is_inspection_due(Instant::now()) {
            self.datapath.inspect(&self.planner).await;
            if self.prepare_ipv6() {
                self.sync().await;
            }
            self.planner.check_ranges();
            self.publish();
            self.schedule.inspected(Instant::now());
        }
        self.config.meter.inspections().end();
    }

    fn publish(&mut self) {
        let meter = &self.config.meter;
        self.reporter.publish(
            &mut self.datapath,
            &self.planner,
            self.localhost.problem(),
            meter,
        );
    }

    /// Publishes the result of a sync pass, updates the metrics, and schedules the next audit.
    fn end_pass(&mut self, pass: Pass, scope: Scope, began: Instant) {
        self.localhost.listen();
        self.publish();
        self.has_backlog |= self.planner.set_unsteered(self.datapath.unsteered());
        let now = Instant::now();
        self.last_pass = now;
        self.reporter.set_failing(pass.is_failing, now.into_std());
        self.schedule.set_size(pass.virtual_servers);
        match scope {
            Scope::Everything => self.schedule.audited(pass.is_complete, now),
            Scope::Changes if pass.is_complete => {}
            Scope::Changes => self.schedule.refused(now),
        }
        let (meter, is_full) = (&self.config.meter, scope == Scope::Everything);
        meter.pass(now - began, is_full, pass.operations, pass.is_complete);
        meter.services(pass.unprogrammed, self.planner.state().misnamed());
        if pass.is_complete && !self.has_backlog {
            meter.programmed(self.trigger_times.drain(..));
        } else {
            // Dropping latency samples is safe, because lasting kernel errors are reported as problems.
            self.trigger_times.truncate(MAX_TRIGGER_TIMES);
        }
    }
}
