//! The controller's Prometheus metrics. They use MetalLB's names, so that MetalLB's dashboards and alerts (`AddressPoolExhausted`,
//! `StaleConfig`) continue to work.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use ferrolb_api::refusal::Refusal;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

use super::problem_board::ProblemBoard;
use crate::allocator::{Count, Usage};

/// Handles to the controller's Prometheus metrics; clones share them.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    /// Whether this controller is the leader.
    leads: Gauge,
    updates: Counter,
    errors: Counter,
    pending: Gauge,
    unused: Gauge,
    configuration: ConfigurationCollector,
    problems: ProblemBoard,
}

/// The pool metrics, which only the leader exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    /// Whether any pool is active.
    pub(super) loaded: bool,
    /// Whether an error prevents a pool from being applied as written.
    pub(super) stale: bool,
    /// The usage of each pool, by name.
    pub(super) pools: BTreeMap<String, Usage>,
}

#[derive(Clone, Debug, Default)]
struct ConfigurationCollector(Arc<Mutex<Option<Configuration>>>);

impl Meter {
    /// The controller's current problems. Not a stable API.
    #[doc(hidden)]
    pub fn problems(&self) -> &ProblemBoard {
        &self.problems
    }

    pub(super) fn count_updates(&self, changes: usize) {
        self.updates.inc_by(changes as u64);
    }

    pub(super) fn count_write(&self, result: &Result<(), Refusal>) {
        self.errors.inc_by(u64::from(result.is_err()));
    }

    pub(super) fn set_pending(&self, services: usize) {
        self.pending.set(services.try_into().unwrap_or(i64::MAX));
    }

    pub(super) fn set_unused(&self, objects: usize) {
        self.unused.set(objects.try_into().unwrap_or(i64::MAX));
    }

    /// Sets the pool metrics. `None` removes them.
    pub(super) fn configured(&self, configuration: Option<Configuration>) {
        let mut shown = self.configuration.0.lock();
        *shown.as_deref_mut().unwrap_or_else(|e| e.get_mut()) = configuration;
    }

    /// Records that this controller has become the leader.
    pub fn lead(&self) {
        self.leads.set(1);
    }

    /// Records that this controller is no longer the leader, and resets the leader-only metrics.
    pub fn rest(&self) {
        self.leads.set(0);
        self.pending.set(0);
        self.unused.set(0);
        self.configured(None);
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "ferrolb_controller_leads",
            "Whether this controller holds the leader election Lease",
            self.leads.clone(),
        );
        registry.register(
            "ferrolb_controller_pending_services",
            "Services with a pending status update",
            self.pending.clone(),
        );
        registry.register(
            "ferrolb_controller_unused_objects",
            "MetalLB objects that have no effect because they are in the wrong namespace",
            self.unused.clone(),
        );
        let metallb = registry.sub_registry_with_prefix("metallb");
        metallb.register(
            "k8s_client_updates",
            "Object changes processed",
            self.updates.clone(),
        );
        metallb.register(
            "k8s_client_update_errors",
            "Writes that the API server refused",
            self.errors.clone(),
        );
        metallb.register_collector(Box::new(self.configuration.clone()));
    }
}

impl Collector for ConfigurationCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let configuration = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(configuration) = &*configuration else {
            return Ok(());
        };
        for (name, help, value) in [
            (
                "k8s_client_config_loaded_bool",
                "Whether any pool is active",
                configuration.loaded,
            ),
            (
                "k8s_client_config_stale_bool",
                "Whether an error in a pool prevents its current spec from being applied",
                configuration.stale,
            ),
        ] {
            let gauge = ConstGauge::new(i64::from(value));
            let place = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            gauge.encode(place)?;
        }
        let total: fn(&Count) -> u128 = |count| count.total;
        for (name, help, value) in [
            ("allocator_addresses_total", "Addresses in a pool", total),
            (
                "allocator_addresses_in_use_total",
                "Addresses in a pool that are assigned to Services",
                |count| count.in_use,
            ),
        ] {
            let mut lines = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (pool, usage) in &configuration.pools {
                let labels = [("pool", pool.as_str())];
                let line = lines.encode_family(&labels)?;
                ConstGauge::new(usage.sum(value)).encode(line)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_source::cluster::requests::Requests;

    use super::*;

    #[test]
    fn the_reference_has_every_metric_of_a_controller() {
        let (meter, mut registry) = (Meter::default(), Registry::default());
        meter.register(&mut registry);
        Requests::default().register(&mut registry);
        meter.configured(Some(Configuration {
            loaded: true,
            stale: false,
            pools: BTreeMap::new(),
        }));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let table = crate::testing::table_of_metrics(&text);
        let reference = include_str!("../../../docs/reference.md");
        assert!(reference.contains(&table), "it should have\n{table}");
    }

    #[test]
    fn the_alerts_and_the_dashboard_ask_for_metrics_that_a_controller_has() {
        let asking = [
            include_str!("../../../deploy/monitoring/alerts.yaml"),
            include_str!("../../../deploy/monitoring/dashboard.json"),
        ];
        let (meter, mut registry) = (Meter::default(), Registry::default());
        meter.register(&mut registry);
        meter.configured(Some(Configuration {
            loaded: true,
            stale: false,
            pools: [("lan".to_owned(), Usage::default())].into(),
        }));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let asked = asking
            .iter()
            .flat_map(|text| text.split(|c: char| !(c.is_alphanumeric() || c == '_')));
        let ours = |word: &&str| {
            let of_controllers = ["ferrolb_controller_", "metallb_allocator_", "metallb_k8s_"];
            of_controllers.iter().any(|prefix| word.starts_with(prefix))
        };
        let asked: Vec<&str> = asked.filter(ours).collect();
        assert!(asked.len() >= 6, "{asked:?}");
        for name in asked {
            let has = |line: &str| {
                let rest = line.strip_prefix(name);
                rest.is_some_and(|rest| rest.starts_with([' ', '{']))
            };
            assert!(text.lines().any(has), "{name} is not in\n{text}");
        }
    }
}
