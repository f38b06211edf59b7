//! One BFD session in asynchronous mode (RFC 5880, section 6). Pure: the time and the jitter are arguments.
//!
//! ```text
//!        Down              Init, Up
//! Down ────────> Init ────────────────> Up        the labels are the received remote states
//!  ▲ │            │                    ▲ │
//!  │ └────────────┼─────── Init ───────┘ │
//!  └──────────────┴──────────────────────┘  the detection time, AdminDown; in Up also Down
//! ```

use std::time::{Duration, Instant};

use ferrolb_api::crd::bgp::BfdProfile;

use super::packet::{Packet, State};

/// The minimum transmit interval while a session is not up (RFC 5880, section 6.8.3).
const MIN_IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// BFD diagnostic codes (RFC 5880, section 4.1).
const DETECTION_TIME_EXPIRED: u8 = 1;
const NEIGHBOR_SIGNALED_DOWN: u8 = 3;
const ADMINISTRATIVELY_DOWN: u8 = 7;

#[derive(Debug)]
pub(super) struct Session {
    profile: BfdProfile,
    /// The transmit and receive intervals that the remote system last confirmed. Set only during a Poll Sequence.
    confirmed: Option<(Duration, Duration)>,
    state: State,
    /// When the session leaves AdminDown.
    starts_at: Option<Instant>,
    diagnostic: u8,
    discriminator: u32,
    /// The last received packet and its arrival time. Cleared when the detection time expires.
    remote: Option<(Packet, Instant)>,
    /// When the last periodic BFD packet was sent, and the jittered percentage of the transmit interval to wait before the next.
    sent: Option<(Instant, u32)>,
    owes_final: bool,
    /// How many times the detection time has expired in Up. A router that signals Down is not counted: it is alive and can end BGP itself,
    /// and FRR also signals Down when it replaces its BFD session once BGP is up.
    failures: u64,
}

impl Session {
    pub(super) fn new(profile: BfdProfile, discriminator: u32) -> Self {
        Self {
            profile,
            confirmed: None,
            state: State::Down,
            starts_at: None,
            diagnostic: 0,
            discriminator,
            remote: None,
            sent: None,
            owes_final: false,
            failures: 0,
        }
    }

    pub(super) fn off_until(mut self, start: Instant) -> Self {
        self.switch_off();
        self.starts_at = Some(start);
        self
    }

    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn failures(&self) -> u64 {
        self.failures
    }

    /// Whether a BFD packet is for this session. In AdminDown, also accepts packets for the session from before the agent restarted, so
    /// that the AdminDown reply makes the router end that old session at once.
    pub(super) fn accepts(&self, packet: &Packet) -> bool {
        [0, self.discriminator].contains(&packet.your_discriminator)
            || (self.state, packet.state) == (State::AdminDown, State::Up)
    }

    /// This side's Desired Min TX Interval and Required Min RX Interval.
    fn intervals(&self) -> (Duration, Duration) {
        let least = if self.state == State::Up {
            Duration::ZERO
        } else {
            MIN_IDLE_INTERVAL
        };
        (
            self.profile.transmit_interval.max(least),
            self.profile.receive_interval,
        )
    }

    pub(super) fn configure(&mut self, profile: BfdProfile) {
        let before = self.intervals();
        self.profile = profile;
        if self.state == State::Up && self.intervals() != before {
            self.confirmed.get_or_insert(before);
        }
    }

    fn enter(&mut self, state: State, diagnostic: u8) {
        let before = self.intervals();
        self.state = state;
        self.diagnostic = diagnostic;
        self.sent = None;
        self.confirmed = (state == State::Up && self.intervals() != before).then_some(before);
    }

    pub(super) fn switch_off(&mut self) {
        self.starts_at = None;
        self.enter(State::AdminDown, ADMINISTRATIVELY_DOWN);
    }

    pub(super) fn receive(&mut self, packet: Packet, now: Instant) {
        self.remote = Some((packet, now));
        self.owes_final |= packet.is_poll;
        if packet.is_final {
            self.confirmed = None;
        }
        match (self.state, packet.state) {
            (State::AdminDown, _) | (State::Down, State::AdminDown | State::Up) => {}
            // A remote AdminDown does not indicate a path failure (RFC 5882, section 3.2).
            (_, State::AdminDown) => self.enter(State::Down, NEIGHBOR_SIGNALED_DOWN),
            (State::Down, State::Down) => self.enter(State::Init, self.diagnostic),
            (State::Down, State::Init) | (State::Init, State::Init | State::Up) => {
                self.enter(State::Up, 0)
            }
            (State::Up, State::Down) => self.enter(State::Down, NEIGHBOR_SIGNALED_DOWN),
            (State::Init, State::Down) | (State::Up, State::Init | State::Up) => {}
        }
    }

    /// When the detection time expires. A shorter receive interval applies only after the Poll Sequence.
    fn detection_deadline(&self) -> Option<Instant> {
        let (remote, heard) = self.remote?;
        let required = self.intervals().1.max(self.confirmed.unwrap_or_default().1);
        Some(heard + required.max(remote.desired_min_tx) * u32::from(remote.detect_multiplier))
    }

    /// When the next periodic packet is due (RFC 5880, section 6.8.7). A longer transmit interval applies only after the Poll Sequence.
    fn send_deadline(&self, now: Instant) -> Option<Instant> {
        let desired = self.confirmed.map_or(self.intervals().0, |(before, _)| {
            before.min(self.intervals().0)
        });
        let interval = match self.remote {
            None if self.profile.passive => return None,
            None => desired,
            Some((remote, _)) if remote.required_min_rx.is_zero() => return None,
            Some((remote, _))
                if remote.is_demand
                    && [self.state, remote.state] == [State::Up; 2]
                    && self.confirmed.is_none() =>
            {
                return None;
            }
            Some((remote, _)) => desired.max(remote.required_min_rx),
        };
        Some(
            self.sent
                .map_or(now, |(at, percent)| at + interval * percent / 100),
        )
    }

    /// When [`Session::tick`] must next be called.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        [
            self.starts_at,
            self.detection_deadline(),
            self.send_deadline(now),
            self.owes_final.then_some(now),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Handles expired timers, and returns the packet to send. `chance` is a random number for the jitter.
    pub(super) fn tick(&mut self, now: Instant, chance: u64) -> Option<Packet> {
        if self.starts_at.take_if(|at| now >= *at).is_some() {
            self.enter(State::Down, 0);
        }
        if self.detection_deadline().is_some_and(|at| now >= at) {
            self.remote = None;
            if matches!(self.state, State::Init | State::Up) {
                if self.state == State::Up {
                    self.failures += 1;
                }
                self.enter(State::Down, DETECTION_TIME_EXPIRED);
            }
        }
        let is_final = std::mem::take(&mut self.owes_final);
        if !is_final {
            self.send_deadline(now).filter(|at| now >= *at)?;
            self.sent = Some((now, 75 + (chance % 16) as u32));
        }
        let (desired_min_tx, required_min_rx) = self.intervals();
        Some(Packet {
            diagnostic: self.diagnostic,
            state: self.state,
            is_poll: self.confirmed.is_some() && !is_final,
            is_final,
            is_demand: false,
            detect_multiplier: self.profile.detect_multiplier,
            my_discriminator: self.discriminator,
            your_discriminator: self.remote.map_or(0, |(remote, _)| remote.my_discriminator),
            desired_min_tx,
            required_min_rx,
        })
    }
}
