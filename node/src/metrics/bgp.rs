//! BGP and BFD session metrics, under MetalLB's names. One of MetalLB's gauges has the suffix `_total`.

use std::fmt;

use ferrolb_bgp::status::{BfdState, PeerStatus, SessionState, Snapshot};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

/// One metric of a BGP peer: name, help, and how to get its value.
type OfPeer = (&'static str, &'static str, fn(&PeerStatus) -> Option<u64>);

const OF_PEERS: [OfPeer; 4] = [
    (
        "bgp_session_up",
        "1 while the BGP session with a peer is established",
        |peer| Some((peer.session.state == SessionState::Established).into()),
    ),
    (
        "bgp_updates_total",
        "UPDATE messages sent to a peer",
        |peer| Some(peer.session.updates),
    ),
    (
        "bgp_announced_prefixes_total",
        "Prefixes that are announced to a peer",
        |peer| peer.session.prefixes.try_into().ok(),
    ),
    (
        "bfd_session_up",
        "1 while the BFD session with a peer is up",
        |peer| Some((peer.bfd? == BfdState::Up).into()),
    ),
];

#[derive(Debug)]
pub(super) struct Sessions(pub(super) watch::Receiver<Snapshot>);

impl Collector for Sessions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let peers = self.0.borrow().peers.clone();
        for (name, help, value) in OF_PEERS {
            let mut lines = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            // BGP peers that differ only in their source IP have the same label, so export the lowest value.
            let mut values = Vec::from_iter(
                peers
                    .iter()
                    .filter_map(|peer| Some((peer.address, value(peer)?))),
            );
            values.sort_unstable();
            values.dedup_by_key(|(address, _)| *address);
            for (address, value) in values {
                let labels = [("peer", address.to_string())];
                ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
                    .encode(lines.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
