//! The proxy's Prometheus metrics. Names and histogram buckets match kube-proxy's where both measure the same thing, so that
//! dashboards and alerts for kube-proxy continue to work.

use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::Kind;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets, linear_buckets};
use prometheus_client::registry::Registry;

mod traffic;

use traffic::{MAX_SERVICES_WITH_METRICS, ServiceTraffic};

use crate::inspections::Inspections;
use crate::linux::Traffic;
use crate::linux::conntrack::DeletionObserver;
use crate::linux::ipvs::VirtualServerId;

/// The label that names which traffic policy is `Local`: internal or external.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Policy {
    traffic_policy: &'static str,
}

/// Handles to the proxy's metrics; clones share them.
#[derive(Debug, Clone)]
pub struct Meter {
    all: Histogram,
    full: Histogram,
    partial: Histogram,
    last: Gauge<f64, AtomicU64>,
    queued: Gauge<f64, AtomicU64>,
    endpoint_changes: Counter,
    service_changes: Counter,
    endpoint_pending: Gauge,
    service_pending: Gauge,
    no_local_endpoints: Family<Policy, Gauge>,
    left_out: Family<[(&'static str, String); 1], Gauge>,
    losses: Family<[(&'static str, String); 3], Gauge>,
    table_usage: Family<[(&'static str, &'static str); 1], Gauge<f64, AtomicU64>>,
    operations: Counter,
    refused: Counter,
    repairs: Counter,
    steered: Counter,
    second_chances: Counter,
    kube_proxy: Gauge,
    unprogrammed: Gauge,
    missing_schedulers: Gauge,
    unknown_schedulers: Gauge,
    flows: Histogram,
    flows_ended: Counter,
    /// Traffic counters per Service.
    carried: ServiceTraffic,
    programming: Histogram,
    /// When the proxy's metrics were created, in Unix milliseconds.
    began: i64,
}

impl Default for Meter {
    fn default() -> Self {
        // Histogram buckets from a millisecond to 16 seconds.
        let durations = || Histogram::new(exponential_buckets(0.001, 2.0, 15));
        Self {
            all: durations(),
            full: durations(),
            partial: durations(),
            last: Gauge::default(),
            queued: Gauge::default(),
            endpoint_changes: Counter::default(),
            service_changes: Counter::default(),
            endpoint_pending: Gauge::default(),
            service_pending: Gauge::default(),
            no_local_endpoints: Family::default(),
            left_out: Family::default(),
            losses: Family::default(),
            table_usage: Family::default(),
            operations: Counter::default(),
            refused: Counter::default(),
            repairs: Counter::default(),
            steered: Counter::default(),
            second_chances: Counter::default(),
            kube_proxy: Gauge::default(),
            unprogrammed: Gauge::default(),
            missing_schedulers: Gauge::default(),
            unknown_schedulers: Gauge::default(),
            flows: durations(),
            flows_ended: Counter::default(),
            carried: ServiceTraffic::default(),
            // kube-proxy's buckets: a quarter of a second to five minutes.
            programming: Histogram::new(
                linear_buckets(0.25, 0.25, 2)
                    .chain(linear_buckets(1.0, 1.0, 59))
                    .chain(linear_buckets(60.0, 5.0, 12))
                    .chain(linear_buckets(120.0, 30.0, 7)),
            ),
            began: milliseconds(),
        }
    }
}

/// Milliseconds since 1970 UTC.
fn milliseconds() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Seconds since 1970 UTC.
fn now() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}

impl Meter {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let kube = registry.sub_registry_with_prefix("kubeproxy");
        for (name, help, durations) in [
            (
                "sync_proxy_rules_duration_seconds",
                "Duration of a proxy sync",
                &self.all,
            ),
            (
                "sync_full_proxy_rules_duration_seconds",
                "Duration of a full proxy sync",
                &self.full,
            ),
            (
                "sync_partial_proxy_rules_duration_seconds",
                "Duration of a partial proxy sync",
                &self.partial,
            ),
            (
                "conntrack_reconciler_sync_duration_seconds",
                "Time taken to find and delete stale UDP, SCTP or TCP conntrack entries",
                &self.flows,
            ),
        ] {
            kube.register(name, help, durations.clone());
        }
        for (name, help, gauge) in [
            (
                "sync_proxy_rules_last_timestamp_seconds",
                "Time at which the last complete sync ended",
                &self.last,
            ),
            (
                "sync_proxy_rules_last_queued_timestamp_seconds",
                "Time at which the last change was queued",
                &self.queued,
            ),
        ] {
            kube.register(name, help, gauge.clone());
        }
        kube.register(
            "network_programming_duration_seconds",
            "Latency from a Pod or Service change until it is programmed in the kernel",
            self.programming.clone(),
        );
        kube.register(
            "sync_proxy_rules_endpoint_changes",
            "EndpointSlice changes",
            self.endpoint_changes.clone(),
        );
        kube.register(
            "sync_proxy_rules_service_changes",
            "Service changes",
            self.service_changes.clone(),
        );
        for (name, help, gauge) in [
            (
                "sync_proxy_rules_endpoint_changes_pending",
                "EndpointSlice changes that are not yet synced",
                &self.endpoint_pending,
            ),
            (
                "sync_proxy_rules_service_changes_pending",
                "Service changes that are not yet synced",
                &self.service_pending,
            ),
        ] {
            kube.register(name, help, gauge.clone());
        }
        kube.register(
            "sync_proxy_rules_no_local_endpoints_total",
            "Services with a Local traffic policy and without endpoints on this node",
            self.no_local_endpoints.clone(),
        );
        kube.register(
            "conntrack_reconciler_deleted_entries",
            "Stale UDP, SCTP and TCP conntrack entries that were deleted",
            self.flows_ended.clone(),
        );
        let ours = registry.sub_registry_with_prefix("ferrolb_proxy");
        ours.register(
            "kernel_operations",
            "Operations that were sent to the kernel",
            self.operations.clone(),
        );
        ours.register(
            "kernel_refusals",
            "Syncs in which the kernel rejected an operation",
            self.refused.clone(),
        );
        ours.register(
            "repairs",
            "Repairs of kernel state that another process removed",
            self.repairs.clone(),
        );
        ours.register(
            "steered_packets",
            "Client packets that direct forwarding steered to another node",
            self.steered.clone(),
        );
        ours.register(
            "second_chances",
            "Packets that matched no connection on their target node and were offered to the other nodes",
            self.second_chances.clone(),
        );
        ours.register(
            "left_out_endpoints",
            "Endpoints that get no new connections, because their node cannot be reached",
            self.left_out.clone(),
        );
        ours.register(
            "losing_connections",
            "1 while a Service loses new connections, for at most an hour",
            self.losses.clone(),
        );
        drop(self.table_usage.get_or_create(&[("table", "conntrack")]));
        ours.register(
            "table_usage_ratio",
            "Utilisation of a kernel table that tracks connections",
            self.table_usage.clone(),
        );
        ours.register(
            "kube_proxy_runs",
            "1 if kube-proxy has written its rules alongside this proxy, until they are removed",
            self.kube_proxy.clone(),
        );
        ours.register(
            "unprogrammed_services",
            "Services that are not fully programmed in the kernel",
            self.unprogrammed.clone(),
        );
        ours.register(
            "missing_schedulers",
            "IPVS schedulers that Services request but the kernel is missing",
            self.missing_schedulers.clone(),
        );
        ours.register(
            "unknown_schedulers",
            "Services that request an unknown scheduler",
            self.unknown_schedulers.clone(),
        );
        registry
            .sub_registry_with_prefix("ferrolb_ipvs")
            .register_collector(Box::new(self.carried.clone()));
    }

    /// The handle for requesting fresh counters and problems from the proxy.
    pub fn inspections(&self) -> &Inspections {
        self.carried.inspections()
    }

    /// Updates the per-Service traffic counters from one reading of all virtual servers.
    pub(crate) fn traffic<'a>(
        &self,
        all: impl Iterator<Item = (&'a ObjectKey, VirtualServerId, Traffic)>,
    ) {
        self.carried.set(all);
    }

    pub(crate) fn table_usage(&self, table: &'static str, ratio: f64) {
        self.table_usage
            .get_or_create(&[("table", table)])
            .set(ratio);
    }

    /// Counts incoming Service and EndpointSlice changes, and marks them as pending.
    pub(crate) fn changes(&self, changes: &[Change]) {
        self.queued.set(now());
        for change in changes {
            let kind = match change {
                Change::Upsert(object) => object.kind(),
                Change::Remove(kind, _) => *kind,
            };
            match kind {
                Kind::Service => {
                    self.service_changes.inc();
                    self.service_pending.inc();
                }
                Kind::EndpointSlice => {
                    self.endpoint_changes.inc();
                    self.endpoint_pending.inc();
                }
                _ => {}
            }
        }
    }

    /// Resets the pending-change gauges once a sync pass has picked up all changes.
    pub(crate) fn clear_pending(&self) {
        self.service_pending.set(0);
        self.endpoint_pending.set(0);
    }

    /// Records a finished sync pass. `whole`: the pass was a full sync.
    pub(crate) fn pass(&self, took: Duration, whole: bool, operations: usize, complete: bool) {
        let took = took.as_secs_f64();
        self.all.observe(took);
        if whole {
            self.full.observe(took);
        } else {
            self.partial.observe(took);
        }
        self.operations
            .inc_by(u64::try_from(operations).unwrap_or(u64::MAX));
        if complete {
            self.last.set(now());
        } else {
            self.refused.inc();
        }
    }

    /// Records the network programming latency of EndpointSlice changes, from their trigger times in Unix milliseconds. Changes
    /// triggered before this meter was created are ignored.
    pub(crate) fn programmed(&self, triggered: impl IntoIterator<Item = i64>) {
        let now = milliseconds();
        for at in triggered.into_iter().filter(|at| *at >= self.began) {
            let took = u64::try_from(now.saturating_sub(at)).unwrap_or_default();
            self.programming
                .observe(Duration::from_millis(took).as_secs_f64());
        }
    }

    /// Counts one repair of kernel state that another program changed.
    pub(crate) fn repair(&self) {
        self.repairs.inc();
    }

    /// Adds to two DSR metrics: packets sent to another node, and packets that a node passed on because it did not have their connection.
    pub(crate) fn steered(&self, [steered, second_chances]: [u64; 2]) {
        self.steered.inc_by(steered);
        self.second_chances.inc_by(second_chances);
    }

    /// Records whether kube-proxy runs on this node.
    pub(crate) fn kube_proxy_runs(&self, runs: bool) {
        self.kube_proxy.set(runs.into());
    }

    /// Records how many Services are not fully programmed, and how many request an unknown scheduler.
    pub(crate) fn services(&self, unprogrammed: usize, unknown_schedulers: usize) {
        set(&self.unprogrammed, unprogrammed);
        set(&self.unknown_schedulers, unknown_schedulers);
    }

    /// Records how many requested IPVS schedulers are missing from the kernel.
    pub(crate) fn missing_schedulers(&self, count: usize) {
        set(&self.missing_schedulers, count);
    }

    /// Records how many Services have no endpoint on this node despite `internalTrafficPolicy: Local` or
    /// `externalTrafficPolicy: Local`, respectively.
    pub(crate) fn no_local_endpoints(&self, internal: usize, external: usize) {
        for (traffic_policy, count) in [("internal", internal), ("external", external)] {
            let policy = Policy { traffic_policy };
            set(&self.no_local_endpoints.get_or_create(&policy), count);
        }
    }

    /// Records how many endpoints are excluded on each unreachable node.
    pub(crate) fn left_out<'a>(&self, nodes: impl Iterator<Item = (&'a str, usize)>) {
        self.left_out.clear();
        for (node, count) in nodes {
            let labels = [("endpoint_node", node.to_owned())];
            set(&self.left_out.get_or_create(&labels), count);
        }
    }

    /// Sets the gauge for the Services that lose connections, labelled with each path segment (leg) on which they are lost.
    pub(crate) fn losses<'a>(
        &self,
        alarms: impl Iterator<Item = (&'a ObjectKey, Vec<&'static str>)>,
    ) {
        self.losses.clear();
        for (key, legs) in alarms.take(MAX_SERVICES_WITH_METRICS) {
            for leg in legs {
                let labels = [
                    ("namespace", key.namespace()),
                    ("service", key.name()),
                    ("where", leg),
                ];
                self.losses
                    .get_or_create(&labels.map(|(name, value)| (name, value.to_owned())))
                    .set(1);
            }
        }
    }
}

impl DeletionObserver for Meter {
    /// Records one conntrack cleanup, which deleted `ended` stale entries.
    fn deleted(&self, took: Duration, ended: usize) {
        self.flows.observe(took.as_secs_f64());
        let ended = u64::try_from(ended).unwrap_or(u64::MAX);
        self.flows_ended.inc_by(ended);
    }
}

fn set(gauge: &Gauge, count: usize) {
    gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn text(meter: &Meter) -> String {
        let mut registry = Registry::default();
        meter.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn the_time_until_a_change_is_programmed_counts_from_what_triggered_it() {
        let meter = Meter::default();
        // Trigger times from before startup, from now, and from a clock that is ahead.
        meter.programmed([meter.began - 1, meter.began, i64::MAX]);
        let seen = text(&meter);
        for line in [
            "kubeproxy_network_programming_duration_seconds_count 2",
            "kubeproxy_network_programming_duration_seconds_bucket{le=\"0.25\"} 2",
            "kubeproxy_network_programming_duration_seconds_bucket{le=\"300.0\"} 2",
        ] {
            assert!(seen.lines().any(|l| l == line), "{line} is not in\n{seen}");
        }
        let buckets = seen
            .lines()
            .filter(|l| l.contains("programming_duration_seconds_bucket"));
        assert_eq!(buckets.count(), 2 + 59 + 12 + 7 + 1);
    }

    #[test]
    fn changes_are_pending_until_a_pass_takes_them_in() {
        let meter = Meter::default();
        let gone = |kind| Change::Remove(kind, ObjectKey::new("a", "b"));
        let of = |what: &str, count| {
            format!("kubeproxy_sync_proxy_rules_{what}_changes_pending {count}")
        };
        meter.changes(&[
            gone(Kind::Service),
            gone(Kind::Service),
            gone(Kind::EndpointSlice),
            gone(Kind::Node),
        ]);
        for line in [of("service", 2), of("endpoint", 1)] {
            assert!(text(&meter).lines().any(|l| l == line), "{line}");
        }
        meter.clear_pending();
        for line in [of("service", 0), of("endpoint", 0)] {
            assert!(text(&meter).lines().any(|l| l == line), "{line}");
        }
    }

    #[test]
    fn passes_are_counted_by_what_they_went_over() {
        let meter = Meter::default();
        meter.pass(Duration::from_millis(3), true, 10, true);
        meter.pass(Duration::from_millis(1), false, 2, false);
        let seen = text(&meter);
        for line in [
            "kubeproxy_sync_proxy_rules_duration_seconds_count 2",
            "kubeproxy_sync_full_proxy_rules_duration_seconds_count 1",
            "kubeproxy_sync_full_proxy_rules_duration_seconds_bucket{le=\"0.002\"} 0",
            "kubeproxy_sync_full_proxy_rules_duration_seconds_bucket{le=\"0.004\"} 1",
            "kubeproxy_sync_partial_proxy_rules_duration_seconds_count 1",
            "ferrolb_proxy_kernel_operations_total 12",
            "ferrolb_proxy_kernel_refusals_total 1",
        ] {
            assert!(seen.lines().any(|l| l == line), "{line} is not in\n{seen}");
        }
    }
}
