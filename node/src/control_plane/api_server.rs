//! Probes the local API server's readiness, and derives the state by which this member is ranked.
//!
//! When etcd stalls or recovers, the API servers notice up to a second apart, because each checks etcd once a second and caches the result.
//! The delay must not move the VIP, so the holder is ranked by its latest probe result, and every other member by its worst recent
//! one.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use ferrolb_api::view::{HttpGet, Probe};
use ferrolb_host::tcp;
use ferrolb_source::probes::ask;
use smol_str::ToSmolStr;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::config::ControlPlaneConfig;
use super::login::Login;
use crate::report::model::ApiServerState;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The probe timeout, which matches the API server's own timeout for checking etcd.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The VIP does not move to a member whose API server probe has been pending for longer than this.
const MAX_PROMPT_DELAY: Duration = Duration::from_millis(300);
/// How long a failed API server probe counts against a member that does not hold the VIP.
const RECOVERY_TIME: Duration = Duration::from_secs(3);

/// The recent results of probing the local API server. Pure.
#[derive(Debug, Clone, Default)]
pub(super) struct Answers {
    /// The API server probe results within [`RECOVERY_TIME`], oldest first.
    recent: VecDeque<(Instant, ApiServerState)>,
    /// Why the latest API server probe failed.
    failure: Option<String>,
    /// When the pending API server probe began.
    probe_started_at: Option<Instant>,
}

impl Answers {
    pub(super) fn start_probe(&mut self, now: Instant) {
        self.probe_started_at = Some(now);
    }

    pub(super) fn add(&mut self, state: ApiServerState, failure: Option<String>, now: Instant) {
        self.recent.retain(|(at, _)| now < *at + RECOVERY_TIME);
        self.recent.push_back((now, state));
        self.failure = failure;
        self.probe_started_at = None;
    }

    /// The result of the latest API server probe, if one has ended.
    pub(super) fn last(&self) -> Option<ApiServerState> {
        Some(self.recent.back()?.1)
    }

    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The worst recent API server state, which ranks a member that does not hold the VIP. An overdue probe counts as unready.
    pub(super) fn worst(&self, now: Instant) -> Option<ApiServerState> {
        let worst = self.recent.iter().map(|(_, state)| *state).min()?;
        let is_late = self
            .probe_started_at
            .is_some_and(|at| now > at + MAX_PROMPT_DELAY);
        Some(if is_late {
            worst.min(ApiServerState::Unready)
        } else {
            worst
        })
    }
}

/// Checks that clients could reach the probe's port at the VIP `address`. A connection to the VIP would go to its current holder, so this
/// inspects the local listening sockets instead.
pub(super) async fn probe_port(address: IpAddr, loopback: &Probe) -> Result<(), String> {
    let port = loopback.port;
    let bound = tcp::listeners(port).await.unwrap_or_default();
    if bound.contains(&address) {
        return Ok(());
    }
    if let Some(other) = bound.first()
        && !bound.iter().any(IpAddr::is_unspecified)
    {
        return Err(format!(
            "port {port} is open at {other}, and not at {address}"
        ));
    }
    let answer = ask(loopback).await;
    answer.map_err(|why| format!("{loopback} {why}"))
}

/// Probes the API server and the extra ports until the receiver is dropped.
pub(super) fn watch(config: &ControlPlaneConfig, mut login: Login) -> watch::Receiver<Answers> {
    // Assume that an API server that answers on loopback listens on all addresses, including the VIP.
    let host = if config.address.is_ipv4() {
        Ipv4Addr::LOCALHOST.to_smolstr()
    } else {
        Ipv6Addr::LOCALHOST.to_smolstr()
    };
    let probe = |port, http| Probe {
        timeout: PROBE_TIMEOUT.mul_f64(config.timer_scale.max(1.0)),
        ..Probe::new(host.clone(), port, http)
    };
    let get = HttpGet {
        is_tls: true,
        path: "/readyz".to_owned(),
        headers: Vec::new(),
    };
    let readyz = probe(config.api_port, Some(get.into()));
    let others = Vec::from_iter(config.extra_ports.iter().map(|port| probe(*port, None)));
    let address = config.address;
    let (tell, answers) = watch::channel(Answers::default());
    tokio::spawn(async move {
        let mut turns = tokio::time::interval(PROBE_INTERVAL);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !tell.is_closed() {
            turns.tick().await;
            tell.send_modify(|answers| answers.start_probe(Instant::now()));
            let (mut state, mut failure) = login.probe(&readyz).await;
            for other in &others {
                if state > ApiServerState::Unready
                    && let Err(why) = probe_port(address, other).await
                {
                    state = ApiServerState::Unready;
                    failure = Some(why);
                }
            }
            tell.send_modify(|answers| answers.add(state, failure, Instant::now()));
        }
    });
    answers
}
