//! Decides which new connections are lost, where, and why. Pure: it takes the kernel's counts and the time.
//!
//! This file follows each path's losses, `finding` groups them by Service, `cause` and `firewall` explain them, and [`LossModel`] combines
//! these into reports. [`Replies`] decides whether a direct forwarding target can answer its clients.
//!
//! ```text
//! client ──> attempts ──filters──> passed ──> endpoint ──answer──> this node ──> client
//!                └─── on this node ───┘└──── beyond it ────────────────┘└─ way back ─┘
//!                  counters of rules              conntrack
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;

use crate::config::Kind;
use crate::datapath::kernel::{Attempts, EndpointOutcomes};
use crate::plan::FrontKey;

pub(crate) mod attempts;
mod cause;
mod counters;
mod finding;
pub(crate) mod firewall;
mod model;
mod pending;
mod replies;
#[cfg(test)]
mod tests;

pub(crate) use cause::Evidence;
pub(crate) use model::LossModel;
use pending::{Pending, Sample};
pub(crate) use replies::Replies;

/// The fewest lost connections that count as a failure and not as chance.
const MIN_LOST: u64 = 5;
/// A connection loss is shown for this long after the last lost connection.
const MAX_SHOWN_AGE: Duration = Duration::from_secs(5 * 60);
/// The minimum time for which a lost-connection alarm outlasts the last connection attempt. The alarm must expire, because without clients
/// no successful connection would clear it.
const MIN_ALARM_AGE: Duration = Duration::from_secs(40);
/// A failing endpoint counts as out of rotation if it got no connection while the Service's other endpoints averaged this many each. Its
/// lost-connection alarm then expires sooner.
const MIN_BYPASSED: u64 = 20;
/// How long a connection loss is remembered, so that a job that is denied every hour does not raise a new alarm each time.
const MAX_REMEMBERED_AGE: Duration = Duration::from_secs(25 * 3600);
/// A lost-connection alarm is downgraded to a note after this time, because a NetworkPolicy or a port scan looks like a
/// fault and never ends.
const MAX_ALARM_TIME: Duration = Duration::from_secs(3600);
/// The minimum time without replies before a UDP endpoint counts as no longer answering.
const MIN_SILENCE: Duration = Duration::from_secs(30);
/// On a Service that has completed handshakes before, half-open handshakes raise an alarm only after this long. A
/// shorter burst may be a port scan.
const BURST_TIME: Duration = Duration::from_secs(1);

/// Whether enough connections were lost, without a single success, to consider their path broken.
fn is_total_loss(lost: u64, succeeded: u64) -> bool {
    lost >= MIN_LOST && succeeded == 0
}

/// Whether more than a quarter of the connections are lost, so that one dead endpoint of three is noticed.
fn is_failing(lost: u64, attempts: u64) -> bool {
    lost > attempts / 4
}

/// The segment of the path between client and endpoint on which connections are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leg {
    /// The first packet does not leave this node, or does not reach a local endpoint.
    Node,
    /// This node forwards the first packet, but the endpoint does not reply.
    Beyond,
    /// The endpoint replies, but the client never completes the handshake.
    Back,
}

/// How serious a Service's connection loss is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// There were too few connection attempts to be sure of a fault.
    Few,
    /// The connection loss may be intended or harmless: it has lasted for long, has ceased, or may come from stray datagrams or a scan.
    Note,
    /// The connection loss is reported as a problem.
    Alarm,
}

/// The report for a Service that loses new connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// How serious the connection loss is.
    pub severity: Severity,
    /// The path segments on which connections are lost.
    pub legs: BTreeSet<Leg>,
    /// A description of the losses and their likely causes.
    pub text: String,
}

/// A virtual server, a path segment and its endpoint. The endpoint is `None` for drops on this node, which conntrack never records.
type Path = (FrontKey, Leg, Option<SocketAddr>);

/// Whether a client alone could make connections on this path look lost, with datagrams that need no reply or with half-open handshakes.
fn may_be_noise((server, leg, _): Path) -> bool {
    leg == Leg::Back || leg == Leg::Beyond && server.2 == Protocol::Udp
}

/// The connection attempts on one segment of the path from client to endpoint, since that segment began to lose connections.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Streak {
    lost: u64,
    attempts: u64,
    /// The number of connection attempts since the last counter reading with significant losses.
    attempts_since_loss: u64,
    last: Instant,
    /// The time of the last connection attempt that went, or may have gone, over the failing path.
    last_attempt: Instant,
    /// How many connections the Service's other endpoints have completed on average since the failing endpoint last got a connection.
    bypassed: u64,
    /// The typical time between two observations of lost connections. Rises at once but falls slowly, because clients may come in bursts.
    pause: Duration,
    /// For how long this path has been losing connections. If clients alone could cause the losses (ignored datagrams, port scans), each
    /// successful connection resets the duration.
    lasted: Duration,
    /// For drops on this node ([`Leg::Node`]): the endpoints to which other connections were still forwarded since the drops began.
    reached: BTreeSet<SocketAddr>,
}

impl Leg {
    /// The metric label value for this path segment.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Beyond => "beyond",
            Self::Back => "return",
        }
    }
}

/// When a virtual server last replied, and how long a silence is normal.
#[derive(Debug, Clone, Copy)]
struct Answers {
    last: Instant,
    /// How long a virtual server may send no replies before that counts as a failure. Adapts to the observed gaps between replies, because
    /// only conntrack dumps show replies on long-lived flows.
    silence_limit: Duration,
}

#[derive(Debug)]
struct Losses {
    datapath: Kind,
    started: Instant,
    pending: BTreeMap<FrontKey, Pending>,
    streaks: BTreeMap<Path, Streak>,
    answering: BTreeMap<FrontKey, Answers>,
}

impl Losses {
    fn new(datapath: Kind, now: Instant) -> Self {
        Self {
            datapath,
            started: now,
            pending: BTreeMap::new(),
            streaks: BTreeMap::new(),
            answering: BTreeMap::new(),
        }
    }

    /// Records the connection attempts and outcomes since the last call.
    fn observe(
        &mut self,
        attempts: &BTreeMap<FrontKey, Attempts>,
        outcomes: &EndpointOutcomes,
        now: Instant,
    ) {
        let mut looks = BTreeMap::<FrontKey, (u64, Sample)>::new();
        for (&server, one) in attempts {
            let lost = one.reached.saturating_sub(one.passed);
            self.count((server, Leg::Node, None), lost, one.passed, now);
            looks.entry(server).or_default().0 = one.passed;
        }
        for (&(server, endpoint), one) in outcomes {
            looks.entry(server).or_default().1.insert(endpoint, *one);
            if let Some(streak) = self.streaks.get_mut(&(server, Leg::Node, None)) {
                streak.reached.insert(endpoint);
            }
        }
        self.pending.retain(|_, pending| pending.is_waiting(now));
        for (server, (begun, new)) in looks {
            let has_pickups = self.datapath == Kind::Nftables && server.2 == Protocol::Tcp;
            let pending = self.pending.entry(server).or_insert(Pending::new(now));
            let sample = pending.add(begun, &new, has_pickups);
            if sample.values().any(|one| one.completed > 0) {
                self.note_answer(server, now);
            }
            if begun > 0 && sample.is_empty() {
                let from_first = self.streaks.range_mut((server, Leg::Node, None)..);
                for (_, streak) in from_first.take_while(|(path, _)| path.0 == server) {
                    streak.last_attempt = now;
                }
            }
            self.note_bypassed(server, &sample);
            let streaks_before = self.streaks.len();
            for (endpoint, one) in sample {
                let (path, answered) = (
                    |leg| (server, leg, Some(endpoint)),
                    one.half_open + one.completed,
                );
                self.count(path(Leg::Beyond), one.unanswered, answered, now);
                self.count(path(Leg::Back), one.half_open, one.completed, now);
            }
            if self.streaks.len() < streaks_before {
                self.pending
                    .entry(server)
                    .and_modify(Pending::mark_recovered);
            }
        }
    }

    /// Tracks failing endpoints that are out of rotation: for each with no connection in `sample`, adds the other endpoints' average number
    /// of completed connections to its `bypassed` count.
    fn note_bypassed(&mut self, server: FrontKey, sample: &Sample) {
        let completed: u64 = sample.values().map(|one| one.completed).sum();
        let Some(for_each_endpoint) = completed.checked_div(sample.len() as u64) else {
            return;
        };
        let from_first = self.streaks.range_mut((server, Leg::Node, None)..);
        for ((.., endpoint), streak) in from_first.take_while(|(path, _)| path.0 == server) {
            if endpoint.is_some_and(|endpoint| !sample.contains_key(&endpoint)) {
                streak.bypassed += for_each_endpoint;
            }
        }
    }

    fn note_answer(&mut self, server: FrontKey, now: Instant) {
        let answers = self.answering.entry(server).or_insert(Answers {
            last: self.started,
            silence_limit: MIN_SILENCE,
        });
        let pause = now.saturating_duration_since(answers.last);
        let silence_limit = (pause * 2).max(answers.silence_limit * 3 / 4);
        answers.last = now;
        answers.silence_limit = silence_limit.clamp(MIN_SILENCE, MAX_SHOWN_AGE);
    }

    fn count(&mut self, path: Path, lost: u64, succeeded: u64, now: Instant) {
        let attempts = lost + succeeded;
        if attempts == 0 {
            return;
        }
        // If a path that lost only some connections now loses all, restart its loss statistics, so that the outage counts as a new failure.
        let goes_on = |old: &Streak| {
            let usual_successes = attempts * (old.attempts - old.lost) / old.attempts;
            !is_total_loss(usual_successes, succeeded)
        };
        let mut streak = self
            .streaks
            .remove(&path)
            .filter(goes_on)
            .unwrap_or(Streak {
                lost: 0,
                attempts: 0,
                attempts_since_loss: 0,
                last: now,
                last_attempt: now,
                bypassed: 0,
                pause: Duration::ZERO,
                lasted: Duration::ZERO,
                reached: BTreeSet::new(),
            });
        // Half the failure threshold is enough to continue a streak of lost connections, so that the alarm does not flap.
        if is_failing(lost * 2, attempts) {
            let pause = now.saturating_duration_since(streak.last);
            if !may_be_noise(path) || streak.attempts_since_loss == 0 && pause < MAX_SHOWN_AGE {
                streak.lasted += pause.min(MAX_SHOWN_AGE);
            }
            streak.pause = pause.max(streak.pause * 3 / 4);
            streak.attempts_since_loss = 0;
            streak.last = now;
        } else {
            // If the path was losing every connection, one success proves recovery. If it was losing only some, a success may be luck.
            let before = streak.attempts - streak.attempts_since_loss;
            streak.attempts_since_loss += attempts;
            let usual_losses = streak.attempts_since_loss * streak.lost / before.max(1);
            if is_total_loss(streak.lost, streak.attempts - streak.lost) || usual_losses >= MIN_LOST
            {
                return;
            }
        }
        if may_be_noise(path) && succeeded > 0 {
            streak.lasted = Duration::ZERO;
        }
        streak.last_attempt = now;
        streak.bypassed = 0;
        streak.lost += lost;
        streak.attempts += attempts;
        if is_failing(streak.lost, streak.attempts) {
            self.streaks.insert(path, streak);
        }
    }
}

impl Streak {
    /// The severity of this run of connection losses, assuming that enough connections were lost.
    fn severity(&self, path: Path, answers: Option<&Answers>, now: Instant) -> Severity {
        let silence_limit = match (path.1, answers) {
            _ if !may_be_noise(path) => Duration::ZERO,
            (Leg::Back, None) => Duration::ZERO,
            (Leg::Back, Some(_)) => BURST_TIME,
            (_, Some(answers)) => answers.silence_limit,
            // A UDP Service that has never replied may be receive-only.
            (_, None) => Duration::MAX,
        };
        let goes_on = if self.bypassed < MIN_BYPASSED {
            now < self.last_attempt + MIN_ALARM_AGE.max(self.pause * 2)
        } else {
            now < self.last + MIN_ALARM_AGE
        };
        if goes_on && (silence_limit..MAX_ALARM_TIME).contains(&self.lasted) {
            Severity::Alarm
        } else {
            Severity::Note
        }
    }
}
