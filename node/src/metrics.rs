//! The agent's metrics port. Serves Prometheus metrics and, like kube-proxy, `/proxyMode` and `/configz`.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::http::{Method, StatusCode};
use ferrolb_api::problem::{Cause, Part, Problem, Subject, kinds};
use ferrolb_api::proxy_config::ProxyConfig;
use ferrolb_proxy::meter::Meter;
use ferrolb_source::cluster::requests::Requests;
use ferrolb_speaker::layer2::meter::Meter as SpeakerMeter;
use ferrolb_speaker::snapshot::{Snapshot, Status};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::warn;

use self::configz::configz;
use self::metallb::MetalLb;
use crate::health::HealthCheckCounters;
use crate::http::{Port, Reply, as_kube_proxy, metrics, open, plain, typed};

mod bgp;
mod configz;
mod metallb;
#[cfg(test)]
mod tests;

/// The delay between attempts to bind the metrics port.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The components whose metrics the agent exports.
#[derive(Debug)]
pub(crate) struct MetricSources<'a> {
    /// The proxy's metrics, if ferrolb is this node's proxy.
    pub(crate) meter: Option<&'a Meter>,
    /// The speaker's node-wide counters.
    pub(crate) speaker: watch::Receiver<Snapshot>,
    /// The speaker's per-VIP counters.
    pub(crate) addresses: &'a SpeakerMeter,
    /// The BGP and BFD session status.
    pub(crate) bgp: watch::Receiver<ferrolb_bgp::status::Snapshot>,
    /// The name of this node.
    pub(crate) node: &'a str,
    /// The counters of `/healthz` and `/livez` responses.
    pub(crate) health_checks: &'a HealthCheckCounters,
    /// The API request metrics, if there is an API server.
    pub(crate) requests: Option<&'a Requests>,
}

/// Creates a Prometheus registry with the build info and the speaker's metrics.
pub(crate) fn registry(mode: &'static str, speaker: watch::Receiver<Snapshot>) -> Registry {
    let mut registry = Registry::default();
    // Export the build info as a gauge. With OpenMetrics' type `info`, parsers of the classic Prometheus format would reject the whole
    // page.
    let build = Family::<[(&str, &str); 2], Gauge>::default();
    let labels = [("version", env!("CARGO_PKG_VERSION")), ("proxy", mode)];
    build.get_or_create(&labels).set(1);
    registry.register("ferrolb_build_info", "The ferrolb version", build);
    let ours = registry.sub_registry_with_prefix("ferrolb_speaker");
    ours.register_collector(Box::new(Speaker(speaker)));
    registry
}

/// The content served on the metrics port.
#[derive(Debug)]
struct Pages {
    registry: Registry,
    mode: &'static str,
    /// The effective configuration as JSON, for `/configz`.
    config: watch::Receiver<String>,
}

impl Pages {
    /// Registers the metrics of all `sources`.
    fn new(
        sources: MetricSources<'_>,
        mode: &'static str,
        config: watch::Receiver<String>,
    ) -> Self {
        let mut registry = registry(mode, sources.speaker);
        if let Some(meter) = sources.meter {
            meter.register(&mut registry);
        }
        sources.health_checks.register(&mut registry);
        if let Some(requests) = sources.requests {
            requests.register(&mut registry);
        }
        let metallb = registry.sub_registry_with_prefix("metallb");
        let addresses = MetalLb::new(sources.node, sources.addresses.clone());
        metallb.register_collector(Box::new(addresses));
        metallb.register_collector(Box::new(bgp::Sessions(sources.bgp)));
        Self {
            registry,
            mode,
            config,
        }
    }

    fn reply(&self, method: &Method, path: &str) -> Reply {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return plain(StatusCode::METHOD_NOT_ALLOWED, "");
        }
        let text = |body: &'static str| typed(StatusCode::OK, "text/plain; charset=utf-8", body);
        match path {
            "/metrics" => metrics(&self.registry),
            "/healthz" => text("ok"),
            "/proxyMode" => text(self.mode),
            "/configz" => typed(
                StatusCode::OK,
                "application/json",
                self.config.borrow().clone(),
            ),
            _ => plain(StatusCode::NOT_FOUND, ""),
        }
    }
}

/// The metrics HTTP server, which retries if its port cannot be bound.
#[derive(Debug)]
pub(crate) struct Exporter {
    address: SocketAddr,
    healthz: Option<SocketAddr>,
    config: watch::Sender<String>,
    pages: Arc<Pages>,
    port: Result<Port, String>,
    next: Instant,
}

impl Exporter {
    /// Serves metrics at `address`. If binding fails, [`Exporter::retry_bind`] tries again. `/configz` shows `config` with the effective
    /// metrics and healthz addresses.
    pub(crate) fn new(
        address: SocketAddr,
        healthz: Option<SocketAddr>,
        sources: MetricSources<'_>,
        mode: &'static str,
        config: &ProxyConfig,
    ) -> Self {
        let config = watch::Sender::new(configz(config, mode, address, healthz));
        let pages = Arc::new(Pages::new(sources, mode, config.subscribe()));
        let exporter = Self {
            address,
            healthz,
            port: try_open(address, &pages),
            config,
            pages,
            next: Instant::now() + BIND_RETRY_INTERVAL,
        };
        if let Some(problem) = exporter.problem() {
            warn!("{problem}");
        }
        exporter
    }

    /// Updates `/configz` after a configuration change.
    pub(crate) fn configured(&self, config: &ProxyConfig) {
        let config = configz(config, self.pages.mode, self.address, self.healthz);
        self.config.send_replace(config);
    }

    /// Retries binding the metrics port, at most once per `BIND_RETRY_INTERVAL`.
    pub(crate) fn retry_bind(&mut self, now: Instant) {
        if self.port.is_err() && now >= self.next {
            self.next = now + BIND_RETRY_INTERVAL;
            self.port = try_open(self.address, &self.pages);
        }
    }

    /// The problem to report if the metrics port could not be bound.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let why = self.port.as_ref().err()?;
        let text = format!(
            "metrics are unavailable because this node cannot listen on {} ({why}): stop kube-proxy if it is still running, or set a \
             different bind address",
            self.address
        );
        let problem = Problem::new(
            Subject::part(Part::Proxy),
            Cause::reported(kinds::NO_METRICS_PORT, text),
        );
        Some(problem.field("--metrics-bind-address"))
    }
}

fn try_open(address: SocketAddr, pages: &Arc<Pages>) -> Result<Port, String> {
    let pages = Arc::clone(pages);
    open(as_kube_proxy(address), move |method, path| {
        pages.reply(method, path)
    })
}

/// A collector that reads the speaker's snapshot on each scrape.
#[derive(Debug)]
struct Speaker(watch::Receiver<Snapshot>);

impl Collector for Speaker {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Clone the snapshot, because the speaker blocks while it is borrowed.
        let snapshot = self.0.borrow().clone();
        let counters = snapshot.counters;
        for (name, help, count) in [
            (
                "arp_answered",
                "ARP requests and neighbour solicitations answered",
                counters.answered,
            ),
            (
                "arp_withheld",
                "ARP requests and neighbour solicitations not answered because this node had been paused",
                counters.withheld,
            ),
            (
                "arp_gratuitous",
                "Announcements sent: gratuitous ARP, unsolicited neighbour advertisements",
                counters.gratuitous,
            ),
            (
                "messages_received",
                "Datagrams accepted from members",
                counters.received,
            ),
            (
                "messages_dropped",
                "Datagrams dropped: not authentic, replayed, or not from a member",
                counters.dropped,
            ),
            (
                "failovers",
                "VIPs that failed over to this node because their owner was down or could no longer announce them",
                counters.failovers,
            ),
            (
                "moves",
                "VIPs that this node took over from a node that was still able to announce them",
                counters.moves,
            ),
            (
                "false_deaths",
                "Times that other members declared this node dead while it was running",
                counters.false_deaths,
            ),
            (
                "conflicts",
                "Times that another host claimed a VIP that this node announces",
                counters.conflicts,
            ),
            ("failures", "Frames that could not be sent", counters.failed),
        ] {
            let counter = ConstCounter::new(count);
            let place = encoder.encode_descriptor(name, help, None, counter.metric_type())?;
            counter.encode(place)?;
        }
        let alive = |m: &&ferrolb_speaker::snapshot::Member| m.status == Status::Alive;
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        for (name, help, value) in [
            (
                "announced_addresses",
                "VIPs that this node announces",
                number(snapshot.announced),
            ),
            (
                "members",
                "Nodes on which an agent runs or is meant to run",
                number(snapshot.members.len()),
            ),
            (
                "live_members",
                "Reachable members, including this node",
                number(snapshot.members.iter().filter(alive).count()),
            ),
            (
                "settled",
                "Whether this node has learnt the owner of each VIP",
                snapshot.settled.into(),
            ),
            (
                "majority",
                "Whether more than half of the members are reachable",
                snapshot.majority.into(),
            ),
            (
                "problems",
                "Problems that `ferrolb status` shows for the speaker",
                number(snapshot.problems.len()),
            ),
        ] {
            let gauge = ConstGauge::new(value);
            let place = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            gauge.encode(place)?;
        }
        let help = "Members by state, as this node sees them";
        let mut lines =
            encoder.encode_descriptor("members_by_state", help, None, MetricType::Gauge)?;
        for (state, label) in [
            (Status::Alive, "alive"),
            (Status::Held, "held"),
            (Status::Dead, "dead"),
            (Status::Unknown, "unknown"),
        ] {
            let of_state = snapshot.members.iter().filter(|m| m.status == state);
            let labels = [("state", label)];
            let line = lines.encode_family(&labels)?;
            ConstGauge::new(number(of_state.count())).encode(line)?;
        }
        let late = Duration::from_micros(counters.latest).as_secs_f64();
        let gauge = ConstGauge::new(late);
        let help = "Longest delay of a speaker heartbeat";
        let place =
            encoder.encode_descriptor("longest_delay_seconds", help, None, MetricType::Gauge)?;
        gauge.encode(place)
    }
}
