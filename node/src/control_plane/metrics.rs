//! The metrics of a control-plane member: the speaker's counters, and the local API server's state.

use std::net::SocketAddr;
use std::sync::Arc;

use ferrolb_speaker::snapshot::Snapshot;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use super::preference::STATES;
use crate::http::{Port, StatusCode, as_kube_proxy, metrics, open, plain};
use crate::report::model::ApiServerState;

#[derive(Debug)]
pub(super) struct Metrics {
    address: SocketAddr,
    registry: Arc<Registry>,
    states: Family<[(&'static str, String); 1], Gauge>,
    port: Option<Result<Port, String>>,
}

impl Metrics {
    pub(super) fn new(address: SocketAddr, speaker: watch::Receiver<Snapshot>) -> Self {
        let mut registry = crate::metrics::registry("none", speaker);
        let states = Family::default();
        let help = "1 for the current state of the local API server";
        registry.register(
            "ferrolb_control_plane_api_server",
            help,
            Family::clone(&states),
        );
        Self {
            address,
            registry: registry.into(),
            states,
            port: None,
        }
    }

    /// Records the API server's state, and opens the metrics port if necessary. A port conflict is not fatal, because the cluster needs its
    /// VIP.
    pub(super) fn set(&mut self, state: ApiServerState) {
        for one in STATES {
            self.states
                .get_or_create(&[("state", format!("{one:?}").to_lowercase())])
                .set((one == state).into());
        }
        if self.address.port() != 0 && !matches!(self.port, Some(Ok(_))) {
            let registry = Arc::clone(&self.registry);
            self.port = Some(open(
                as_kube_proxy(self.address),
                move |_, path| match path {
                    "/metrics" => metrics(&registry),
                    _ => plain(StatusCode::NOT_FOUND, ""),
                },
            ));
        }
    }

    /// Why the metrics port is not open.
    pub(super) fn failure(&self) -> Option<String> {
        let why = self.port.as_ref()?.as_ref().err()?;
        Some(format!(
            "metrics are unavailable because {} cannot be opened ({why}): set a different --metrics-bind-address",
            self.address
        ))
    }
}
