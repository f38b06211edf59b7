//! Direct forwarding (DSR): a step before either datapath, which steers a client's packet to a node with an endpoint.
//! docs/design/steering.md has the design, and `rules` the rules.
//!
//! `paths` tracks which members are reachable, and `targets` uses that to choose a virtual server's `group`. `desired` holds all groups,
//! `record` turns them into operations, and `table` applies the operations. On the `reviewer` thread, `review` finds the flows that this
//! node keeps, and `losses::Replies` finds a client that this node cannot reply to.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::PathProbe;
use tokio::sync::mpsc;

use super::{Audit, Datapath, Error, Pass, Report, ServiceReport};
use crate::config::Config;
use crate::flush_guard::FlushGuard;
use crate::linux::KernelError;
use crate::plan::{FrontKey, Update};
use crate::planner::Planner;
use crate::surroundings::Surroundings;
use kernel::{LinuxSteeringKernel, lan_to, remove};

pub mod buckets;
mod desired;
mod group;
pub(crate) mod kernel;
mod paths;
mod problem;
mod record;
mod review;
mod reviewer;
pub(crate) mod rules;
mod table;
mod targets;
#[cfg(test)]
mod tests;

use desired::Desired;
use group::Server;
use kernel::probe::ProbeSocket;
use table::SteeringTable;

/// Wraps an IPVS or nftables datapath with direct forwarding (DSR). The inner datapath must preserve the client source IP whenever DSR
/// steers packets to this node, so it is updated before this node becomes a DSR target, and after this node stops being one.
#[derive(Debug)]
pub struct Steered<D> {
    datapath: D,
    /// The nftables table for DSR steering, or `None` if the kernel does not support DSR.
    table: Option<SteeringTable>,
    probes: Option<ProbeSocket>,
    probe_results: Option<mpsc::Sender<PathProbe>>,
    desired: Desired,
    /// True once the first full sync has planned every Service.
    has_started: bool,
    /// The Services whose status may have changed.
    changed: BTreeSet<ObjectKey>,
    wants_flush_guard: bool,
    flush_guard: Option<FlushGuard>,
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl<D: Datapath> Steered<D> {
    /// Wraps `datapath` without changing the kernel. DSR is off if `kernel` is `None`.
    pub fn new(datapath: D, kernel: Option<LinuxSteeringKernel>, config: &Config) -> Self {
        let (nft, probes) = kernel.map(LinuxSteeringKernel::into_parts).unzip();
        Self {
            datapath,
            table: nft.map(|nft| SteeringTable::new(nft, config)),
            probes,
            probe_results: None,
            desired: Desired::new(&config.node, config.drain),
            has_started: false,
            changed: BTreeSet::new(),
            wants_flush_guard: false,
            flush_guard: None,
        }
    }

    /// Sets whether the flush guard starts after the first full sync. The guard protects open connections from `nft flush ruleset`.
    pub(crate) fn with_flush_guard(mut self, is_enabled: bool) -> Self {
        self.wants_flush_guard = is_enabled;
        self
    }

    /// Sets the channel that notifies the failure detector when a peer node that is considered Suspect or Down returns a layer 2 probe.
    pub(crate) fn with_probe_results(mut self, results: mpsc::Sender<PathProbe>) -> Self {
        self.probe_results = Some(results);
        self
    }

    async fn start_flush_guard(&mut self) {
        self.wants_flush_guard = false;
        match Box::pin(FlushGuard::start()).await {
            Ok(guard) => self.flush_guard = Some(guard),
            Err(error @ (KernelError::Missing { .. } | KernelError::Refused { .. })) => {
                tracing::info!(
                    "`nft flush ruleset` may reset connections on this node; the flush guard requires Linux 5.12"
                );
                tracing::debug!(%error, "the kernel refused the flush guard");
            }
            Err(error) => self.postpone_flush_guard(&error),
        }
    }

    fn postpone_flush_guard(&mut self, error: &KernelError) {
        tracing::warn!(%error, "the flush guard is off until the next audit");
        self.flush_guard = None;
        self.wants_flush_guard = true;
    }

    async fn check_flush_guard(&mut self, was_flushed: bool) {
        let is_adopting = self
            .table
            .as_ref()
            .is_some_and(SteeringTable::has_postponed);
        if let Some(guard) = &mut self.flush_guard
            && let Err(error) = Box::pin(guard.check(!was_flushed && !is_adopting)).await
        {
            self.postpone_flush_guard(&error);
        }
    }

    fn take(&mut self, update: &Update, planner: &Planner) {
        self.desired
            .set_lans(planner.state().lans().filter(|_| self.table.is_some()));
        self.desired.set_peers(planner.state().peers());
        let now = now();
        for (key, plan) in &update.services {
            self.desired
                .set(key, plan.as_ref().map_or(&[], |plan| &plan.direct), now);
        }
    }

    /// Recomputes the desired DSR target nodes, and returns the virtual servers that may have changed.
    fn renew(&mut self) -> BTreeSet<Server> {
        let (services, servers) = self.desired.renew(now());
        self.changed.extend(services);
        servers
    }

    /// Whether a virtual server's DSR rules may be updated before the IPVS or nftables datapath is synced. True if the virtual server uses
    /// DSR, unless this node is just becoming one of its DSR targets.
    fn can_precede_datapath(&self, server: &Server) -> bool {
        let was_target = |table: &SteeringTable| table.has_target(*server, self.desired.me());
        self.desired.steers_away(server)
            || self.desired.servers().contains_key(server)
                && self.table.as_ref().is_some_and(was_target)
    }

    /// Programs DSR for the virtual servers that need not wait for the datapath's sync and conntrack cleanup. Returns
    /// the ones that must wait.
    async fn steer_early(&mut self) -> BTreeSet<Server> {
        if !self.has_started {
            return BTreeSet::new();
        }
        if let (Some(table), Some(probes)) = (&mut self.table, &self.probes) {
            table.probe(probes, &mut self.desired, now()).await;
        }
        for node in self.desired.take_returned() {
            if let Some(results) = &self.probe_results {
                let _ = results.try_send(PathProbe::Returned(node.into()));
            }
        }
        let (early, rest): (BTreeSet<_>, _) = self
            .renew()
            .into_iter()
            .partition(|server| self.can_precede_datapath(server));
        // A failure of this early DSR sync can be ignored: `steer` runs later, rereads the kernel and programs all virtual servers.
        if !early.is_empty() {
            self.sync(early).await;
        }
        rest
    }

    /// Programs the DSR changes that had to wait for the datapath's sync. Returns `pass`, that sync's result, marked
    /// incomplete if DSR failed.
    async fn steer(
        &mut self,
        mut servers: BTreeSet<Server>,
        mut pass: Pass,
        planner: &Planner,
    ) -> Pass {
        if self.has_started {
            let is_node = |address| planner.state().ownership().is_of_a_node(address);
            self.desired
                .set_client_routes(|client| lan_to(client, is_node));
            servers.append(&mut self.renew());
            pass.is_complete &= self.sync(servers).await;
            if let Some(table) = &self.table {
                table.report_if_unused(&self.desired);
            }
        }
        pass
    }

    /// Programs `servers` into the DSR nftables table. Returns whether the kernel accepted every change.
    async fn sync(&mut self, servers: BTreeSet<Server>) -> bool {
        let Some(table) = &mut self.table else {
            return true;
        };
        let local = self.datapath.local_addresses();
        Box::pin(table.sync(&self.desired, servers, local, now())).await
    }
}

impl<D: Datapath> Datapath for Steered<D> {
    fn set_node(&mut self, addresses: &[IpAddr]) {
        self.datapath.set_node(addresses);
    }

    async fn prepare(&mut self) -> Result<(), Error> {
        self.datapath.prepare().await
    }

    fn prepare_ipv6(&mut self) -> Result<(), Error> {
        self.datapath.prepare_ipv6()
    }

    async fn tune(&mut self, planner: &Planner) {
        self.datapath.tune(planner).await;
    }

    async fn adopt(&mut self, planner: &Planner) -> Result<(), Error> {
        if let Some(table) = &mut self.table {
            self.desired.adopt(table.read().await?);
        }
        self.datapath.adopt(planner).await
    }

    async fn program(&mut self, update: Update, planner: &Planner) -> Pass {
        self.take(&update, planner);
        let rest = self.steer_early().await;
        let pass = self.datapath.program(update, planner).await;
        self.steer(rest, pass, planner).await
    }

    async fn reconcile(&mut self, update: Update, planner: &Planner) -> Pass {
        self.take(&update, planner);
        let rest = self.steer_early().await;
        let pass = self.datapath.reconcile(update, planner).await;
        self.has_started = true;
        if self.wants_flush_guard {
            self.start_flush_guard().await;
        }
        if let Some(table) = &mut self.table {
            table.audit().await;
        }
        self.steer(rest, pass, planner).await
    }

    async fn check(&mut self) -> bool {
        let mut was_flushed = self.datapath.check().await;
        if let Some(table) = &mut self.table {
            was_flushed |= table.check().await;
        }
        self.check_flush_guard(was_flushed).await;
        was_flushed
    }

    async fn audit(&mut self, planner: &Planner) -> Result<Audit, Error> {
        self.datapath.audit(planner).await
    }

    async fn inspect(&mut self, planner: &Planner) {
        self.datapath.inspect(planner).await;
        if let Some(table) = &mut self.table {
            table.count().await;
        }
    }

    async fn cleanup(&mut self) -> Vec<Error> {
        let mut errors = Vec::from_iter(remove().await.err());
        errors.extend(self.datapath.cleanup().await);
        errors
    }

    fn needs_resync(&self) -> bool {
        self.datapath.needs_resync()
    }

    fn next_deadline(&self) -> Option<Instant> {
        let own = [
            self.desired.next_deadline(),
            self.table
                .as_ref()
                .and_then(|table| table.next_deadline(&self.desired)),
        ];
        // Report no deadline while the kernel's state must be reread: the audit that rereads it also runs all timed work.
        let own = own.into_iter().flatten().filter(|_| !self.needs_resync());
        own.chain(self.datapath.next_deadline()).min()
    }

    async fn surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, Error> {
        self.datapath.surroundings(ask).await
    }

    async fn active_servers(&mut self) -> Vec<FrontKey> {
        self.datapath.active_servers().await
    }

    fn local_addresses(&self) -> &BTreeSet<IpAddr> {
        self.datapath.local_addresses()
    }

    fn unsteered(&self) -> &BTreeSet<ObjectKey> {
        self.desired.unsteered()
    }

    fn take_report(&mut self, planner: &Planner) -> Report {
        let mut report = self.datapath.take_report(planner);
        // Delay VIP announcements until DSR is programmed, or this node would reset the connections that other nodes serve.
        if let Some(table) = &self.table {
            report.is_waiting |= !self.desired.is_empty() && self.desired.lans().is_none();
            report.is_waiting |= table.has_postponed();
            report.problems.extend(table.problems());
        }
        for key in std::mem::take(&mut self.changed) {
            report.services.entry(key).or_default();
        }
        report
    }

    fn service(&self, key: &ObjectKey) -> ServiceReport {
        let mut report = self.datapath.service(key);
        report.direct = self.desired.status(key).unwrap_or_default().to_vec();
        report
            .problems
            .extend(problem::problem(key, &self.desired, self.table.is_some()));
        report
    }
}
