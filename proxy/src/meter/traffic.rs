//! Per-Service traffic metrics, summed from the counters of virtual servers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use ferrolb_api::ObjectKey;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::inspections::Inspections;
use crate::linux::Traffic;
use crate::linux::ipvs::VirtualServerId;

/// The maximum number of Services with traffic metrics, at five series each. Beyond the limit, the first Services by name are exported.
pub(super) const MAX_SERVICES_WITH_METRICS: usize = 1000;

/// Traffic by Service, as of the last reading of the kernel's counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceTraffic {
    counted: Arc<Mutex<Counted>>,
    /// Each scrape requests a fresh kernel reading, so that the next scrape has newer figures.
    inspections: Inspections,
}

#[derive(Debug, Default)]
struct Counted {
    /// The counters of each virtual server at the last reading.
    servers: BTreeMap<VirtualServerId, Traffic>,
    /// Totals per Service. They do not drop when a virtual server is deleted: Prometheus would see a reset, and count the rest twice.
    services: BTreeMap<ObjectKey, Traffic>,
}

/// One counter of a Service: name, help, and how to get its value.
type OfService = (&'static str, &'static str, fn(&Traffic) -> u64);

const OF_SERVICES: [OfService; 5] = [
    ("connections", "Connections to a Service", |t| t.connections),
    ("packets_in", "Packets from clients of a Service", |t| {
        t.packets_in
    }),
    ("packets_out", "Packets to clients of a Service", |t| {
        t.packets_out
    }),
    ("bytes_in", "Bytes from clients of a Service", |t| {
        t.bytes_in
    }),
    ("bytes_out", "Bytes to clients of a Service", |t| {
        t.bytes_out
    }),
];

impl ServiceTraffic {
    pub(super) fn inspections(&self) -> &Inspections {
        &self.inspections
    }

    /// Updates the per-Service totals from one reading of all virtual servers' counters.
    pub(crate) fn set<'a>(
        &self,
        all: impl Iterator<Item = (&'a ObjectKey, VirtualServerId, Traffic)>,
    ) {
        let mut now = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *now);
        for (key, id, traffic) in all {
            let added = traffic.since(before.servers.remove(&id).unwrap_or_default());
            now.servers.insert(id, traffic);
            let so_far = || before.services.remove(key).unwrap_or_default();
            let sum = now.services.entry(key.clone()).or_insert_with(so_far);
            *sum = sum.and(added);
        }
    }
}

impl Collector for ServiceTraffic {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.inspections.ask();
        let counted = self.counted.lock().unwrap_or_else(PoisonError::into_inner);
        let carried = &counted.services;
        for (name, help, value) in OF_SERVICES {
            let mut lines = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (key, traffic) in carried.iter().take(MAX_SERVICES_WITH_METRICS) {
                let labels = [("namespace", key.namespace()), ("service", key.name())];
                let line = lines.encode_family(&labels)?;
                ConstCounter::new(value(traffic)).encode(line)?;
            }
        }
        let left_out = carried.len().saturating_sub(MAX_SERVICES_WITH_METRICS);
        let gauge = ConstGauge::new(i64::try_from(left_out).unwrap_or(i64::MAX));
        let help = "Services with traffic that are omitted from the per-Service metrics, because there are too many";
        let line = encoder.encode_descriptor("services_left_out", help, None, MetricType::Gauge)?;
        gauge.encode(line)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use prometheus_client::registry::Registry;

    use super::*;

    fn text(carried: &ServiceTraffic) -> String {
        let mut registry = Registry::with_prefix("ferrolb_ipvs");
        registry.register_collector(Box::new(carried.clone()));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    fn traffic(connections: u64) -> Traffic {
        Traffic {
            connections,
            bytes_out: u64::MAX - 1,
            ..Traffic::default()
        }
    }

    fn id(mark: u32) -> VirtualServerId {
        let family = ferrolb_api::Family::V4;
        VirtualServerId::Fwmark { family, mark }
    }

    #[test]
    fn the_counter_of_a_service_does_not_fall_when_a_virtual_server_goes_or_begins_again() {
        let (carried, web) = (ServiceTraffic::default(), ObjectKey::new("default", "web"));
        for (servers, sum) in [
            (&[(1, 10), (2, 5)][..], 15),
            (&[(1, 10)], 15),
            (&[(1, 12), (2, 1)], 18),
            (&[(1, 3), (2, 1)], 21),
        ] {
            carried.set(
                servers
                    .iter()
                    .map(|(mark, count)| (&web, id(*mark), traffic(*count))),
            );
            let line =
                format!("connections_total{{namespace=\"default\",service=\"web\"}} {sum}\n");
            assert!(text(&carried).contains(&line), "{servers:?}");
        }
    }

    #[test]
    fn the_traffic_of_a_service_is_that_of_all_its_virtual_servers() {
        let carried = ServiceTraffic::default();
        let (web, dns) = (
            ObjectKey::new("default", "web"),
            ObjectKey::new("dns", "web"),
        );
        carried.set(
            [
                (&web, id(1), traffic(3)),
                (&dns, id(2), traffic(5)),
                (&web, id(3), traffic(4)),
            ]
            .into_iter(),
        );
        let seen = text(&carried);
        for line in [
            "ferrolb_ipvs_connections_total{namespace=\"default\",service=\"web\"} 7",
            "ferrolb_ipvs_connections_total{namespace=\"dns\",service=\"web\"} 5",
            "ferrolb_ipvs_bytes_out_total{namespace=\"default\",service=\"web\"} 18446744073709551615",
            "ferrolb_ipvs_services_left_out 0",
        ] {
            assert!(seen.lines().any(|l| l == line), "{line} is not in\n{seen}");
        }
        let dashboard = include_str!("../../../deploy/monitoring/dashboard.json");
        let words = dashboard.split(|c: char| !(c.is_alphanumeric() || c == '_'));
        let mut asked = words.filter(|word| word.starts_with("ferrolb_ipvs_"));
        assert_eq!(asked.clone().count(), 3);
        assert!(asked.all(|name| seen.contains(&format!("\n{name}{{"))));
        // A deleted Service has no series.
        carried.set([(&dns, id(2), traffic(6))].into_iter());
        assert!(!text(&carried).contains("namespace=\"default\""));
    }

    #[test]
    fn the_lines_are_bounded_whatever_the_number_of_services() {
        let carried = ServiceTraffic::default();
        let keys: Vec<ObjectKey> = (0..MAX_SERVICES_WITH_METRICS + 7)
            .map(|n| ObjectKey::new("default", format!("svc-{n}")))
            .collect();
        carried.set(
            keys.iter()
                .zip(0..)
                .map(|(key, n)| (key, id(n), traffic(1))),
        );
        let seen = text(&carried);
        let lines = seen
            .lines()
            .filter(|l| l.starts_with("ferrolb_ipvs_connections_total{"));
        assert_eq!(lines.count(), MAX_SERVICES_WITH_METRICS);
        assert!(
            seen.contains("ferrolb_ipvs_services_left_out 7\n"),
            "{seen}"
        );
    }
}
