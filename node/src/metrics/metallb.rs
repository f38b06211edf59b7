//! The layer 2 metrics of MetalLB's speaker, under the same names, so that its dashboards and alerts continue to work.
//!
//! MetalLB's counters have no suffix `_total`, which OpenMetrics demands of counters. They are exported as gauges; `rate()` works on both.

use std::fmt;

use ferrolb_speaker::layer2::meter::{Counts, Meter};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

/// A per-VIP counter: name, help, and how to get its value.
type AddressCounter = (&'static str, &'static str, fn(&Counts) -> u64);

const ADDRESS_COUNTERS: [AddressCounter; 3] = [
    (
        "layer2_requests_received",
        "ARP requests and neighbour solicitations for a VIP",
        |counts| counts.requests,
    ),
    (
        "layer2_responses_sent",
        "Replies to ARP requests and neighbour solicitations for a VIP",
        |counts| counts.responses,
    ),
    (
        "layer2_gratuitous_sent",
        "Gratuitous ARP frames and unsolicited neighbour advertisements for a VIP",
        |counts| counts.gratuitous,
    ),
];

/// A collector of MetalLB-compatible metrics for the VIPs that this node announces.
#[derive(Debug)]
pub(super) struct MetalLb {
    node: String,
    meter: Meter,
}

impl MetalLb {
    pub(super) fn new(node: &str, meter: Meter) -> Self {
        let node = node.to_owned();
        Self { node, meter }
    }
}

impl Collector for MetalLb {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let addresses = self.meter.read();
        let help = "VIPs that this node announces, with their Services";
        let name = "speaker_announced";
        let mut lines = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (ip, counts) in &addresses {
            let ip = ip.to_string();
            for service in &counts.services {
                let service = service.to_string();
                let labels = [
                    ("ip", &*ip),
                    ("node", &*self.node),
                    ("protocol", "layer2"),
                    ("service", &*service),
                ];
                let line = lines.encode_family(&labels)?;
                ConstGauge::new(1_i64).encode(line)?;
            }
        }
        for (name, help, value) in ADDRESS_COUNTERS {
            let mut lines = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (ip, counts) in &addresses {
                let labels = [("ip", ip.to_string())];
                let line = lines.encode_family(&labels)?;
                let value = i64::try_from(value(counts)).unwrap_or(i64::MAX);
                ConstGauge::new(value).encode(line)?;
            }
        }
        Ok(())
    }
}
