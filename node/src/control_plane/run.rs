//! The main loop of a control-plane member, which connects the API server probes, the other members and the speaker.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ferrolb_api::problem::{Problem, kinds};
use ferrolb_host::{Addresses, Gateways, Reader};
use ferrolb_speaker::internal::{SpeakerConfig, SpeakerWiring, keep_on_loopback};
use ferrolb_speaker::ownership::timers::Timers;
use ferrolb_speaker::ownership::wire::key::{Key, KeyError};
use ferrolb_speaker::run::{Orders, Stop};
use ferrolb_speaker::snapshot::{Address, Status};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::api_server::{self, Answers};
use super::config::ControlPlaneConfig;
use super::login::Login;
use super::metrics::Metrics;
use super::preference::{Report, Reports, advertisement, objects};
use super::status;
use crate::error::Error;
use crate::lock::StateLock;
use crate::parts::{self, SpeakerPart};
use crate::report::model::NodeStatus;
use crate::signals::Signals;
use crate::socket::{StatusRequest, StatusSocket};
use crate::tasks::Tasks;
use crate::{key_file, orders, thread};

/// How often a member resends its API server health report, in case a datagram was lost or another member restarted.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// How many `REPORT_INTERVAL` ticks a member's API server health report stays valid: longer than a slow member may be silent. Counted in
/// ticks rather than wall time, so that reports do not expire while this process is paused.
const REPORT_LIFETIME: f64 = 24.0;
/// How long another member must rank higher before the control-plane VIP moves. Covers two health reports from each member.
const MOVE_DELAY: Duration = Duration::from_millis(600);
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a member that stops waits for its threads.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

struct Member<'a> {
    config: &'a ControlPlaneConfig,
    me: &'a str,
    speaker: SpeakerPart,
    /// The speaker's status of the control-plane VIP.
    address: Option<Arc<Address>>,
    answers: watch::Receiver<Answers>,
    orders: watch::Receiver<Orders>,
    reports: Reports,
    /// The age of each other member's latest health report, in `REPORT_INTERVAL` ticks.
    ages: BTreeMap<String, u32>,
    key_problem: watch::Receiver<Option<Problem>>,
    metrics: Metrics,
}

/// Runs `ferrolb control-plane` until SIGTERM or SIGINT.
pub fn run_control_plane(config: &ControlPlaneConfig) -> Result<(), Error> {
    config.check()?;
    let in_use = |error| match error {
        Error::InUse { path } => Error::Failed(format!(
            "another process uses {}: stop it, or give this one a --state, --socket, --port and --metrics-bind-address of its own",
            path.display()
        )),
        other => other,
    };
    let _lock = StateLock::take(&config.state).map_err(in_use)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(Error::failed)?;
    let ended = runtime.block_on(run(config));
    runtime.shutdown_background();
    ended.map_err(in_use)
}

async fn run(config: &ControlPlaneConfig) -> Result<(), Error> {
    let mut signals = Signals::new()?;
    let local = Reader::once(Addresses::OF_NODE, Gateways::Ignored).await;
    let local = local.map_err(Error::failed)?;
    let me = config.me(&local.ips())?;
    let mut subnets = local
        .iter()
        .filter(|link| !link.loopback)
        .flat_map(|link| local.subnets(link.index));
    let note = (!subnets.any(|net| net.contains(&config.address))).then(|| {
        format!("{} is in no subnet of this machine, so clients need a route to this LAN to reach it: check the VIP for a typo", config.address)
    });
    if let Some(note) = &note {
        warn!("{note}");
    }
    let (socket, _file) = StatusSocket::bind(&config.socket, None).await?;
    let (ask, mut requests) = mpsc::channel(16);
    tokio::spawn(async move { socket.serve(ask, &OnceLock::new()).await });
    let Some(key) = signals
        .unless_stopped(await_key(config, me, &mut requests))
        .await
    else {
        return Ok(());
    };
    let key = key?;
    let mut tasks = Tasks::new();
    info!(member = me, address = %config.address, members = config.members.len(), "starting");
    let mut member = Member::start(config, me, key, &mut tasks)?;
    let mut tick = tokio::time::interval(REPORT_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let why = loop {
        tokio::select! {
            (signal, why) = signals.stop() => {
                info!(signal, "stopping");
                break why;
            }
            Some(ended) = tasks.join_next() => {
                ended.map_err(Error::failed)??;
                break Stop::Restart;
            }
            Some(request) = requests.recv() => {
                let mut status = member.status();
                status.notes.extend(note.clone());
                answer(request, &status);
            }
            Some((from, bytes)) = member.speaker.from_members.recv() => {
                if let Some(report) = Report::decode(&bytes) {
                    member.ages.insert(from.to_string(), 0);
                    member.set_report(from.as_str(), report);
                }
            }
            () = member.speaker.addresses.changed() => member.update_vip(),
            Ok(()) = member.answers.changed() => member.report(false),
            _ = tick.tick() => {
                member.expire_reports();
                member.report(true);
            }
        }
    };
    member.speaker.stop.send_replace(Some(why));
    let ended = tokio::time::timeout(SHUTDOWN_TIMEOUT, tasks.join_all()).await;
    ended.into_iter().flatten().collect()
}

fn answer(request: StatusRequest, status: &NodeStatus) {
    // The `ferrolb status` client may have disconnected.
    let _ = request.send(serde_json::to_vec(status).unwrap_or_default().into());
}

/// Waits for the key file, which `kubeadm` or k3s may have yet to write, and answers `ferrolb status` meanwhile.
async fn await_key(
    config: &ControlPlaneConfig,
    me: &str,
    requests: &mut mpsc::Receiver<StatusRequest>,
) -> Result<Key, Error> {
    let mut has_warned = false;
    loop {
        let text = match Key::read(&config.key_file) {
            Err(missing @ (KeyError::Missing(_) | KeyError::Short(_, 0))) => {
                format!("waiting for the shared key: {missing}")
            }
            read => return read.map_err(Error::failed),
        };
        if !has_warned {
            has_warned = true;
            warn!("{text}");
        }
        if let Ok(Some(request)) = tokio::time::timeout(KEY_POLL_INTERVAL, requests.recv()).await {
            answer(
                request,
                &status::starting(
                    me,
                    config.address,
                    vec![status::problem(kinds::NO_KEY, text)],
                ),
            );
        }
    }
}

impl<'a> Member<'a> {
    fn start(
        config: &'a ControlPlaneConfig,
        me: &'a str,
        key: Key,
        tasks: &mut Tasks,
    ) -> Result<Self, Error> {
        let address = config.address;
        parts::warn_if_open(&config.key_file);
        let (tell_key, keys) = watch::channel(key.for_address(address));
        let key_problem = key_file::watch(config.key_file.clone(), tell_key, move |key| {
            key.for_address(address)
        });
        let mut wiring = SpeakerWiring::new(keys);
        let states = wiring.loopback.insert(Default::default()).subscribe();
        let ports = [&[config.api_port], &config.extra_ports[..]].concat();
        let keeper = thread::spawn("address", move || async move {
            keep_on_loopback(address, &ports, states)
                .await
                .map_err(Error::failed)
        })?;
        tasks.spawn(keeper.wait());
        let settings = SpeakerConfig {
            port: config.port,
            timers: Timers {
                prefer: MOVE_DELAY,
                ..Timers::default()
            }
            .scaled(config.timer_scale),
            listed: true,
            leave_addresses: true,
            probes: config.probes,
            ..SpeakerConfig::new(me, key.for_address(address))
        };
        let members = config
            .members
            .iter()
            .map(|(name, ip)| (name.clone(), Some(*ip)));
        // The speaker gets no drain requests (`wiring.orders`). Instead, a drain lowers this member's weight as a candidate for the VIP.
        let mut speaker = parts::speaker(settings, wiring, members.collect(), tasks)?;
        speaker.changes.put(objects(address));
        Ok(Self {
            config,
            me,
            metrics: Metrics::new(config.metrics, speaker.snapshot.clone()),
            speaker,
            address: None,
            answers: api_server::watch(config, Login::new(config.probe_kubeconfig.clone())),
            orders: orders::watch(&config.state, None),
            reports: Reports::new(),
            ages: BTreeMap::new(),
            key_problem,
        })
    }

    fn holder(&self) -> Option<&str> {
        self.address.as_ref()?.owner.as_deref()
    }

    fn update_vip(&mut self) {
        let mut changes = self.speaker.addresses.take();
        if let Some(Some(address)) = changes.remove(&self.config.address) {
            self.address = Some(address);
        }
        self.report(false);
    }

    /// Sends this member's API server health report to the other members, if the report is due or has changed.
    fn report(&mut self, is_due: bool) {
        self.speaker.changes.flush();
        let answers = self.answers.borrow().clone();
        let Some((state, worst)) = answers.last().zip(answers.worst(Instant::now())) else {
            return;
        };
        // After a restart, this member may hold the control-plane VIP without knowing it yet.
        let may_hold = self.holder().is_none_or(|holder| holder == self.me);
        let report = Report {
            state,
            rank: if may_hold { state } else { worst },
            is_drained: self.orders.borrow().drained,
        };
        if self.set_report(self.me, report) || is_due {
            self.metrics.set(state);
            for (other, _) in self
                .config
                .members
                .iter()
                .filter(|(name, _)| name != self.me)
            {
                let _ = self
                    .speaker
                    .to_members
                    .try_send((other.as_str().into(), report.encode()));
            }
        }
    }

    /// Drops expired API server health reports, so that their senders rank last as candidates for the control-plane VIP. The report of a
    /// restarting member does not age, because a restart must not move the VIP.
    fn expire_reports(&mut self) {
        let lifetime = REPORT_LIFETIME * self.config.timer_scale.max(1.0);
        let members = self.speaker.snapshot.borrow().members.clone();
        for member in members.iter().filter(|m| m.status != Status::Held) {
            let Some(age) = self.ages.get_mut(&member.name) else {
                continue;
            };
            *age = age.saturating_add(1);
            if f64::from(*age) > lifetime && self.reports.remove(&member.name).is_some() {
                info!(member = member.name, "a member's report has expired");
                self.speaker.changes.put(vec![advertisement(&self.reports)]);
            }
        }
    }

    /// Stores a member's API server health report, and updates the speaker's preferred nodes. Returns true if the report has changed.
    fn set_report(&mut self, member: &str, report: Report) -> bool {
        let before = self.reports.insert(member.to_owned(), report);
        if before.map(|before| before.state) != Some(report.state) {
            let answers = self.answers.borrow();
            info!(member, state = ?report.state, why = answers.failure().filter(|_| member == self.me), "an API server changed state");
        }
        if before != Some(report) {
            self.speaker.changes.put(vec![advertisement(&self.reports)]);
        }
        before != Some(report)
    }

    fn status(&self) -> NodeStatus {
        let Some(address) = &self.address else {
            return status::starting(self.me, self.config.address, Vec::new());
        };
        // Clone the snapshot, because the speaker blocks while it is borrowed.
        let speaker = self.speaker.snapshot.borrow().clone();
        let mut status = status::status(
            self.me,
            (&speaker, address),
            &self.reports,
            self.answers.borrow().failure(),
        );
        status.problems.extend(self.key_problem.borrow().clone());
        status.problems.extend(
            self.metrics
                .failure()
                .map(|text| status::problem(kinds::NO_METRICS_PORT, text)),
        );
        status
    }
}
