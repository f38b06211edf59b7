//! One BGP session (RFC 4271, section 8). Pure: bytes come in and go out, and the time is an argument.
//!
//! ```text
//! Idle ──retry──> Connect ──TCP is up──> OpenSent ──OPEN──> OpenConfirm ──KEEPALIVE──> Established
//!  ▲                 │                      │                   │                          │
//!  └─────────────────┴──────────────────────┴───────────────────┴──────────────────────────┘
//!                 an error, a NOTIFICATION, the hold timer, BFD, or the end of TCP
//! ```
//!
//! The session only opens outgoing connections, so it needs neither the Active state nor collision detection.

mod rib;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::crd::bgp::{BgpPeer, Password, PeerAsn};
use ferrolb_api::delta::Delta;
use ferrolb_api::random;
use ferrolb_api::{Backoff, Family};
use ipnet::IpNet;

use crate::message::{self, Attributes, Message, Notification, Open, Path};
use crate::neighbour::{self, Interfaces, LocalEnd};
use crate::status::{SessionState, SessionStatus};
use rib::Rib;

/// The backoff between connection attempts, unless the BGPPeer sets `connectTime`.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A BGP session that has lasted this long resets the reconnect backoff.
const MIN_STABLE_TIME: Duration = Duration::from_secs(30);
/// How long a router may take to answer OPEN.
const MAX_OPEN_WAIT: Duration = Duration::from_secs(30);
/// How long a router may read nothing before the session is ended (RFC 9687).
const SEND_HOLD_TIME: Duration = Duration::from_secs(8 * 60);
/// The hold time that RFC 4271 suggests, in seconds.
const USUAL_HOLD_TIME: u16 = 90;
/// The hold times to offer if the BGPPeer sets none. Each refusal by the router selects the next one.
const HOLD_TIMES: [u16; 3] = [9, USUAL_HOLD_TIME, 240];
/// The KEEPALIVE interval with the shortest default hold time. A node that can no longer receive still sends one more KEEPALIVE, which
/// restarts the router's hold timer. So a short interval makes the router drop that node's routes sooner.
const DEFAULT_KEEPALIVE_TIME: Duration = Duration::from_secs(1);

/// The settings that a BGP session is opened with. Changing one restarts the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) address: SocketAddr,
    pub(crate) source: Option<IpAddr>,
    pub(crate) password: Password,
    pub(crate) my_asn: u32,
    pub(crate) peer_asn: PeerAsn,
    pub(crate) router_id: Option<Ipv4Addr>,
    /// The configured hold time in seconds. `None` selects one of [`HOLD_TIMES`].
    pub(crate) hold_time: Option<u16>,
    pub(crate) families: Vec<Family>,
    pub(crate) graceful_restart: bool,
    pub(crate) restart_time: u16,
}

/// The BGP timers that can change without restarting the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Timers {
    pub(crate) keepalive: Option<Duration>,
    pub(crate) connect_retry: Option<Duration>,
}

pub(crate) fn configure(
    peer: &BgpPeer,
    password: Password,
    restart_time: u16,
) -> (Settings, Timers) {
    let settings = Settings {
        address: peer.address,
        source: peer.source,
        password,
        my_asn: peer.my_asn,
        peer_asn: peer.peer_asn,
        router_id: peer.router_id,
        hold_time: Some(peer.hold_time).filter(|seconds| *seconds > 0),
        families: Family::ALL
            .into_iter()
            .filter(|family| peer.carries(*family))
            .collect(),
        graceful_restart: peer.graceful_restart,
        restart_time,
    };
    (
        settings,
        Timers {
            keepalive: peer.keepalive_time,
            connect_retry: peer.connect_time,
        },
    )
}

#[derive(Debug)]
pub(crate) struct Session {
    settings: Settings,
    timers: Timers,
    state: SessionState,
    /// When the BGP session entered its current state.
    since: Instant,
    retry: Backoff,
    retry_at: Instant,
    /// The shortest of [`HOLD_TIMES`] that the router has not refused.
    default_hold_time: u16,
    local: Option<LocalEnd>,
    /// The peer's OPEN message.
    remote: Option<Open>,
    /// The session's path attributes for each negotiated IP family that has a next hop.
    paths: Vec<Path>,
    last_received: Instant,
    last_sent: Instant,
    /// Received bytes that are not a complete message yet.
    input: Vec<u8>,
    output: Vec<u8>,
    rib: Rib,
    /// Whether no session with this BGP peer has been established since the agent started.
    is_first: bool,
    error: Option<String>,
    updates: u64,
}

impl Session {
    pub(crate) fn new(settings: Settings, timers: Timers, now: Instant) -> Self {
        Self {
            settings,
            timers,
            state: SessionState::Idle,
            since: now,
            retry: RETRY,
            retry_at: now,
            default_hold_time: HOLD_TIMES[0],
            local: None,
            remote: None,
            paths: Vec::new(),
            last_received: now,
            last_sent: now,
            input: Vec::new(),
            output: Vec::new(),
            rib: Rib::default(),
            is_first: true,
            error: None,
            updates: 0,
        }
    }

    pub(crate) fn state(&self) -> SessionState {
        self.state
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn offered_hold_time(&self) -> u16 {
        self.settings.hold_time.unwrap_or(self.default_hold_time)
    }

    /// The longer default hold time in seconds, if the router has rejected the shortest default.
    pub(crate) fn raised_hold_time(&self) -> Option<u16> {
        Some(self.default_hold_time).filter(|seconds| *seconds > HOLD_TIMES[0])
    }

    /// Restores the longer hold time that the router required of an earlier session; see [`Session::raised_hold_time`].
    pub(crate) fn raise_hold_time(&mut self, seconds: u16) {
        if HOLD_TIMES.contains(&seconds) {
            self.default_hold_time = seconds;
        }
    }

    pub(crate) fn configure(&mut self, settings: Settings, timers: Timers, now: Instant) {
        if settings != self.settings {
            // With graceful restart, the router keeps the routes until the next session has replaced them.
            self.stop(Notification::RECONFIGURED, settings.graceful_restart, now);
            self.settings = settings;
            self.retry = RETRY;
            self.retry_at = now;
            self.error = None;
        }
        self.timers = timers;
    }

    pub(crate) fn change_routes(&mut self, changes: Delta<IpNet, Arc<Attributes>>) {
        self.rib
            .change(changes, self.state == SessionState::Established);
    }

    fn enter(&mut self, state: SessionState, now: Instant) {
        self.state = state;
        self.since = now;
    }

    /// Sends OPEN on a new TCP connection.
    pub(crate) fn connected(&mut self, local: LocalEnd, now: Instant) {
        let open = Open {
            asn: self.settings.my_asn,
            hold_time: self.offered_hold_time(),
            id: self.settings.router_id.unwrap_or(local.id),
            families: self.settings.families.clone(),
            has_four_byte_asn: true,
            graceful_restart: self.settings.graceful_restart.then_some(self.is_first),
            restart_time: self.settings.restart_time,
        };
        self.output.clear();
        open.encode(&mut self.output);
        self.local = Some(local);
        self.last_received = now;
        self.last_sent = now;
        self.enter(SessionState::OpenSent, now);
    }

    /// Records why the connection failed or ended, and schedules the next attempt.
    pub(crate) fn closed(&mut self, why: String, now: Instant) {
        if self.state == SessionState::Established && now >= self.since + MIN_STABLE_TIME {
            self.retry.reset();
        }
        self.retry_at = now
            + self
                .timers
                .connect_retry
                .unwrap_or_else(|| self.retry.next(random::number()));
        self.error = Some(why);
        self.remote = None;
        self.paths = Vec::new();
        self.input = Vec::new();
        self.enter(SessionState::Idle, now);
    }

    /// Ends the session with a NOTIFICATION. The caller sends [`Session::output`] before it closes the connection.
    pub(crate) fn fail(&mut self, notification: Notification, advice: &str, now: Instant) {
        if self.state >= SessionState::OpenSent {
            notification.encode(&mut self.output);
            self.closed(
                format!("this node has ended the session: {notification}{advice}"),
                now,
            );
        }
    }

    /// Ends the session on purpose. With `is_restart` and graceful restart, no NOTIFICATION is sent, so that the router keeps the routes.
    pub(crate) fn stop(&mut self, notification: Notification, is_restart: bool, now: Instant) {
        let is_helped = self
            .remote
            .as_ref()
            .is_some_and(|open| open.graceful_restart.is_some());
        if !(is_restart && self.settings.graceful_restart && is_helped) {
            self.fail(notification, "", now);
        }
        self.remote = None;
        self.paths = Vec::new();
        self.input = Vec::new();
        self.enter(SessionState::Idle, now);
    }

    /// Handles bytes received from the peer.
    pub(crate) fn receive(&mut self, bytes: &[u8], now: Instant) {
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(bytes);
        let mut rest = input.as_slice();
        while self.state >= SessionState::OpenSent {
            match message::decode(rest) {
                Ok(Some((message, length))) => {
                    rest = rest.get(length..).unwrap_or_default();
                    self.handle(message, now);
                }
                Ok(None) => {
                    self.input = rest.to_vec();
                    return;
                }
                Err(error) => {
                    self.fail(error, ". Check that peerPort is the router's BGP port", now)
                }
            }
        }
    }

    fn handle(&mut self, message: Message, now: Instant) {
        use SessionState::{Established, OpenConfirm, OpenSent};
        self.last_received = now;
        match (self.state, message) {
            (_, Message::Notification(notification)) => {
                if notification.refuses_hold_time()
                    && self.settings.hold_time.is_none()
                    && let Some(longer) = HOLD_TIMES
                        .into_iter()
                        .find(|time| *time > self.default_hold_time)
                {
                    self.default_hold_time = longer;
                }
                let advice = notification.advice().map(|advice| format!(". {advice}"));
                self.output.clear();
                self.closed(
                    format!(
                        "the router has ended the session: {notification}{}",
                        advice.unwrap_or_default()
                    ),
                    now,
                );
            }
            (OpenSent, Message::Open(open)) => match self.check(&open) {
                Ok(()) => {
                    message::keepalive(&mut self.output);
                    self.remote = Some(open);
                    self.enter(OpenConfirm, now);
                }
                Err((notification, advice)) => self.fail(notification, &advice, now),
            },
            (OpenConfirm, Message::Keepalive) => self.establish(now),
            (Established, Message::RouteRefresh(Some(family))) => self.rib.repeat(family),
            (Established, Message::Keepalive | Message::Update | Message::RouteRefresh(None)) => {}
            _ => self.fail(Notification::UNEXPECTED, "", now),
        }
    }

    fn check(&self, open: &Open) -> Result<(), (Notification, String)> {
        let is_internal = open.asn == self.settings.my_asn;
        let is_expected = match self.settings.peer_asn {
            PeerAsn::Is(asn) => open.asn == asn,
            PeerAsn::External => !is_internal && open.asn != 0,
        };
        let id = self
            .settings
            .router_id
            .or(self.local.as_ref().map(|local| local.id));
        if !is_expected {
            Err((
                Notification::BAD_PEER_AS,
                format!(". The router has AS {}: correct peerASN", open.asn),
            ))
        } else if open.id.is_unspecified() || is_internal && Some(open.id) == id {
            Err((
                Notification::BAD_IDENTIFIER,
                format!(". The router has {}: set another routerID", open.id),
            ))
        } else if matches!(open.hold_time, 1 | 2) {
            Err((
                Notification::BAD_HOLD_TIME,
                ". Give the router a hold time of at least 3 s".to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    /// The IP families that both sides have enabled.
    fn families(&self) -> Vec<Family> {
        let mut families = self.settings.families.clone();
        families.retain(|f| self.remote.iter().any(|open| open.families.contains(f)));
        families
    }

    fn wanted_paths(&self) -> Vec<Path> {
        let (Some(local), Some(remote)) = (&self.local, &self.remote) else {
            return Vec::new();
        };
        let families = self.families();
        let next_hops = local
            .next_hops
            .iter()
            .filter(|hop| families.contains(&Family::of(**hop)));
        let path = |next_hop: &IpAddr| Path {
            asn: self.settings.my_asn,
            is_internal: remote.asn == self.settings.my_asn,
            has_four_byte_asn: remote.has_four_byte_asn,
            next_hop: *next_hop,
        };
        next_hops.map(path).collect()
    }

    /// Updates the next hops from the interfaces. A family's routes are sent again if its next hop changes, and withdrawn if it has none.
    pub(crate) fn follow(&mut self, interfaces: &Interfaces) {
        if let Some(local) = &mut self.local {
            neighbour::renew_next_hops(&mut local.next_hops, interfaces);
        }
        if self.state != SessionState::Established {
            return;
        }
        let paths = self.wanted_paths();
        for family in Family::ALL {
            let [old, new] = [&self.paths, &paths].map(|paths| {
                let mut next_hops = paths.iter().map(|path| path.next_hop);
                next_hops.find(|hop| Family::of(*hop) == family)
            });
            if old.is_some() && new.is_none() {
                self.updates += self.rib.withdraw(family, &mut self.output) as u64;
            } else if old != new {
                self.rib.repeat(family);
            }
        }
        self.paths = paths;
    }

    fn establish(&mut self, now: Instant) {
        self.paths = self.wanted_paths();
        self.rib.begin(&self.families());
        self.is_first = false;
        self.enter(SessionState::Established, now);
    }

    /// The negotiated hold time, or the OPEN timeout while the peer's OPEN is outstanding. `None`: the hold timer is off.
    fn hold_time(&self) -> Option<Duration> {
        let Some(remote) = &self.remote else {
            return Some(MAX_OPEN_WAIT);
        };
        let seconds = remote.hold_time.min(self.offered_hold_time());
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    /// When the BGP hold timer expires. Unless the BGPPeer sets a hold time, this can be later than negotiated, because some routers send
    /// KEEPALIVEs at their configured interval regardless. The TCP user timeout still detects a failed router.
    fn receive_deadline(&self) -> Option<Instant> {
        let mut time = self.hold_time()?;
        if let (None, Some(remote)) = (self.settings.hold_time, &self.remote) {
            let usual = remote.hold_time.min(USUAL_HOLD_TIME);
            time = time.max(Duration::from_secs(usual.into()));
        }
        Some(self.last_received + time)
    }

    /// When the next KEEPALIVE is due or, while output is queued, when the send hold timer expires.
    fn send_deadline(&self) -> Option<Instant> {
        if !self.output.is_empty() {
            return Some(self.last_sent + SEND_HOLD_TIME);
        }
        let hold_time = self.hold_time().filter(|_| self.remote.is_some())?;
        let is_default =
            self.settings.hold_time.is_none() && hold_time.as_secs() <= HOLD_TIMES[0].into();
        let wanted = match self.timers.keepalive {
            Some(asked) => asked,
            None if is_default => DEFAULT_KEEPALIVE_TIME,
            None => hold_time,
        };
        Some(self.last_sent + wanted.min(hold_time / 3))
    }

    /// When [`Session::tick`] must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.state {
            SessionState::Idle => Some(self.retry_at),
            SessionState::Connect => None,
            _ => self
                .send_deadline()
                .into_iter()
                .chain(self.receive_deadline())
                .min(),
        }
    }

    /// Handles expired timers. If the state is Connect afterwards, the caller opens the TCP connection.
    pub(crate) fn tick(&mut self, now: Instant) {
        match self.state {
            SessionState::Idle if now >= self.retry_at => self.enter(SessionState::Connect, now),
            SessionState::Idle | SessionState::Connect => {}
            _ if self.receive_deadline().is_some_and(|at| now >= at) => {
                self.fail(
                    Notification::HOLD_TIMER_EXPIRED,
                    ". Check the router and the network",
                    now,
                );
            }
            _ if self.send_deadline().is_none_or(|at| now < at) => {}
            _ if self.output.is_empty() => {
                message::keepalive(&mut self.output);
                self.last_sent = now;
            }
            _ => self.fail(Notification::SEND_HOLD_TIMER_EXPIRED, "", now),
        }
    }

    /// The bytes to send next. More routes are encoded only when all earlier output has been sent.
    pub(crate) fn output(&mut self, now: Instant) -> &[u8] {
        if self.output.is_empty() && self.state == SessionState::Established {
            self.updates += self.rib.encode(&self.paths, &mut self.output) as u64;
            if !self.output.is_empty() {
                self.last_sent = now;
            }
        }
        &self.output
    }

    /// Removes the bytes that the socket has accepted from the output.
    pub(crate) fn sent(&mut self, bytes: usize, now: Instant) {
        self.output.drain(..bytes.min(self.output.len()));
        self.last_sent = now;
    }

    pub(crate) fn status(&self) -> SessionStatus {
        let is_up = self.state == SessionState::Established;
        let remote = self.remote.as_ref().filter(|_| is_up);
        let withheld = self.settings.families.iter().filter_map(|family| {
            let why = if !remote?.families.contains(family) {
                format!("the router has not enabled {family} for this session")
            } else if self
                .paths
                .iter()
                .any(|path| Family::of(path.next_hop) == *family)
            {
                return None;
            } else {
                format!("the interface to the router has no {family} address to be the next hop")
            };
            Some((family.to_string(), why))
        });
        SessionStatus {
            state: self.state,
            local_address: self
                .local
                .as_ref()
                .and_then(|local| local.next_hops.first().copied()),
            peer_asn: remote.map(|open| open.asn),
            graceful_restart: self.settings.graceful_restart
                && remote.is_some_and(|open| open.graceful_restart.is_some()),
            prefixes: if is_up {
                self.rib.count(&self.paths)
            } else {
                0
            },
            updates: self.updates,
            withheld: withheld.collect(),
            last_error: self.error.clone(),
        }
    }
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let (now, address) = (Instant::now(), SocketAddr::from(([192, 0, 2, 1], 179)));
    let settings = Settings {
        address,
        source: None,
        password: Password::default(),
        my_asn: 1,
        peer_asn: PeerAsn::External,
        router_id: None,
        hold_time: None,
        families: Family::ALL.into(),
        graceful_restart: true,
        restart_time: 15,
    };
    let mut session = Session::new(settings, Timers::default(), now);
    session.connected(
        LocalEnd {
            next_hops: vec![address.ip()],
            id: Ipv4Addr::LOCALHOST,
        },
        now,
    );
    for chunk in bytes.chunks(bytes.len() / 3 + 1) {
        session.receive(chunk, now);
        let _ = (
            session.output(now).len(),
            session.deadline(),
            session.status(),
        );
    }
}
