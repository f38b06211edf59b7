//! Inspects the kernel state that affects Services: settings, counters and third-party rules. Runs at each audit, and at each status
//! request so that the status is current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::problem::{Problem, kinds};
use ferrolb_api::{Family, ObjectKey};
use tokio::time::Instant;

use super::kernel::{AffinityFailure, Inspect, Kernel, Observed};
use super::usage::{self, Table};
use crate::config::Kind;
use crate::datapath::kube_proxy::KubeProxyDetector;
use crate::linux::KernelError;
use crate::linux::Traffic;
use crate::linux::ipvs::VirtualServerId;
use crate::losses::{Evidence, LossModel};
use crate::meter::Meter;
use crate::planner::Planner;
use crate::snapshot::{Loss, proxy_problem};

#[derive(Debug)]
pub(super) struct Inspector {
    /// Messages about the kernel settings that were corrected in or since the last audit, or about why correcting them failed.
    settings: Vec<String>,
    /// The kinds of session affinity failure that the node's status reports, and whether each has recurred since the last periodic audit.
    affinity_failures: BTreeMap<AffinityFailure, bool>,
    kube_proxy: KubeProxyDetector,
    full_conntrack: Option<Problem>,
    losses: LossModel,
    /// The earliest time at which a status request may read the kernel's traffic counters again.
    next_counting: Instant,
    meter: Meter,
}

impl Inspector {
    pub(super) fn new(datapath: Kind, meter: Meter) -> Self {
        Self {
            settings: Vec::new(),
            affinity_failures: BTreeMap::new(),
            kube_proxy: KubeProxyDetector::default(),
            full_conntrack: None,
            losses: LossModel::new(datapath, Instant::now().into_std()),
            next_counting: Instant::now(),
            meter,
        }
    }

    /// Inspects the kernel, and stops reporting the changed sysctls and session affinity failures that have not
    /// recurred since the last audit.
    pub(super) async fn audit(&mut self, kernel: &mut (impl Kernel + Inspect)) {
        self.settings.clear();
        self.inspect(kernel).await;
        self.affinity_failures
            .retain(|_, is_new| std::mem::take(is_new));
    }

    /// Corrects externally changed sysctls and timeouts, checks for session affinity failures, and searches for kube-proxy's rules.
    pub(super) async fn inspect(&mut self, kernel: &mut (impl Kernel + Inspect)) {
        let settings = match kernel.correct_settings().await {
            Ok(corrected) => corrected.iter().map(ToString::to_string).collect(),
            Err(error) => vec![error.to_string()],
        };
        for setting in settings {
            if !self.settings.contains(&setting) {
                tracing::warn!("{setting}");
                self.settings.push(setting);
            }
        }
        if let Some(usage) = kernel.conntrack_usage() {
            self.full_conntrack = usage::report(Table::Conntrack, usage, &self.meter);
        }
        self.check_affinity(kernel).await;
        self.search_kube_proxy(kernel).await;
    }

    pub(super) async fn check_affinity(&mut self, kernel: &mut impl Kernel) {
        match kernel.affinity_failures().await {
            Ok(failures) => {
                for failure in failures {
                    if self.affinity_failures.insert(failure, true).is_none() {
                        tracing::warn!("{}", describe(failure).1);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "cannot check the session affinity entries"),
        }
    }

    pub(super) async fn search_kube_proxy(&mut self, kernel: &mut impl Inspect) {
        match kernel.leftovers().await {
            Ok(found) => self.meter.kube_proxy_runs(self.kube_proxy.observe(found)),
            Err(error) => {
                tracing::warn!(%error, "cannot check the kernel for kube-proxy leftovers");
            }
        }
    }

    pub(super) fn has_found_kube_proxy(&self) -> bool {
        self.kube_proxy.problem().is_some()
    }

    /// Reads the traffic counters into `held`, the cached kernel state. Returns false if the last read was too recent or this read failed.
    pub(super) async fn read_counters(
        &mut self,
        kernel: &mut impl Inspect,
        held: &mut Observed,
    ) -> bool {
        if Instant::now() < self.next_counting {
            return false;
        }
        match kernel.traffic().await {
            Ok(traffic) => {
                held.traffic = traffic;
                true
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the kernel's traffic counters");
                false
            }
        }
    }

    /// Exports the traffic counters in `held` as metrics, and checks whether new connections succeed. `owner` maps a virtual server to its
    /// Service.
    pub(super) async fn take_counters<'a>(
        &mut self,
        kernel: &mut impl Inspect,
        held: &mut Observed,
        owner: impl Fn(VirtualServerId) -> Option<&'a ObjectKey>,
        planner: &Planner,
    ) {
        let counters = held.servers.len().max(held.traffic.len());
        self.next_counting = Instant::now() + counting_interval(counters);
        let all = std::mem::take(&mut held.traffic);
        let of_service =
            |(id, traffic): (&VirtualServerId, &Traffic)| Some((owner(*id)?, *id, *traffic));
        self.meter.traffic(all.iter().filter_map(of_service));
        match self.read_losses(kernel, held, planner).await {
            Ok(()) => self.meter.losses(self.losses.alarm_legs()),
            Err(error) => {
                tracing::warn!(%error, "cannot determine whether new connections succeed")
            }
        }
    }

    async fn read_losses(
        &mut self,
        kernel: &mut impl Inspect,
        held: &Observed,
        planner: &Planner,
    ) -> Result<(), KernelError> {
        // Read conntrack's connection outcomes before the nftables attempt counters, so that every outcome has been counted as an attempt.
        let outcomes = kernel.take_outcomes().await;
        let now = Instant::now().into_std();
        let attempts = kernel.attempts().await?;
        let chains = kernel.strict_chains().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read this node's firewall rules");
            Vec::new()
        });
        let hazard = self.full_conntrack.clone().or(self.kube_proxy.problem());
        let evidence = Evidence::new(planner, held, &chains, hazard);
        self.losses.update(attempts, &outcomes, &evidence, now);
        Ok(())
    }

    /// The current problems: firewalls that drop traffic, kube-proxy's rules, a full conntrack table, and lost connections.
    pub(super) fn foreign_rules(&self) -> impl Iterator<Item = Problem> {
        self.kube_proxy
            .problem()
            .into_iter()
            .chain(self.full_conntrack.clone())
            .chain(self.losses.problems())
    }

    pub(super) fn losses(&self) -> Arc<BTreeMap<ObjectKey, Loss>> {
        self.losses.losses()
    }

    pub(super) fn suspected_firewalls(&self) -> Vec<(Family, String)> {
        self.losses.suspected_firewalls()
    }

    pub(super) fn changed_settings(&self) -> impl Iterator<Item = Problem> {
        let settings = self.settings.iter();
        settings.map(|text| proxy_problem(kinds::CHANGED_SETTING, text))
    }

    pub(super) fn affinity_problems(&self) -> impl Iterator<Item = Problem> {
        let failures = self.affinity_failures.keys().copied().map(describe);
        failures.map(|(kind, text)| proxy_problem(kind, text))
    }
}

/// The minimum age of the traffic counters before a status request reads them again. A read blocks Service updates, and its duration is
/// quadratic in the number of virtual servers (`ip_vs_genl_dump_services`). So the interval is quadratic too: 20 s at 10,000.
fn counting_interval(servers: usize) -> Duration {
    let servers = u64::try_from(servers).unwrap_or(u64::MAX);
    Duration::from_nanos(servers.saturating_pow(2).saturating_mul(200))
}

/// The problem kind and the message for an affinity failure, as shown in the log and the status.
fn describe(failure: AffinityFailure) -> (&'static str, &'static str) {
    match failure {
        AffinityFailure::Crowded => (
            kinds::TOO_MANY_CLIENTS,
            "Services with sessionAffinity ClientIP had more clients than this node can track, so the affinity entries were flushed. A \
             client that uses several IPs of a Service (with nftables: any client) may get another endpoint. If this repeats, shorten \
             sessionAffinityConfig.clientIP.timeoutSeconds, and look for a flood from spoofed source IPs",
        ),
        AffinityFailure::Marked => (
            kinds::MARKED_CONNECTIONS,
            "a third-party rule marks connections to Services with sessionAffinity ClientIP. A client keeps its endpoint at each Service \
             IP, but may reach different endpoints through different IPs. If that matters, find the rule (`ct mark set` in `nft list \
             ruleset`, or CONNMARK in `iptables-save`), and exclude these Services from it",
        ),
    }
}
