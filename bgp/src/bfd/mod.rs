//! Bidirectional Forwarding Detection (BFD), which lets a router detect a node failure within milliseconds. Run BFD on a dedicated thread,
//! so that nothing delays its packets.

mod packet;
mod session;
mod socket;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, UdpSocket};
use std::task::Poll;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::crd::bgp::BfdProfile;
use ferrolb_api::internal::send_if_changed;
use ferrolb_api::random;
use ferrolb_api::wait::until;
use tokio::sync::watch;

use crate::socket::MAX_TTL;
use packet::Packet;
pub use packet::State;
use session::Session;
use socket::Listener;

/// How long BFD runs before the first BGP connection. The router may still have the previous agent's BFD session, and when that session
/// goes down, the router also closes its current BGP session.
pub(crate) const HEAD_START: Duration = Duration::from_secs(2);
/// How long a new BFD session stays in AdminDown, so that BGP is up first: FRR 8 ends its first BGP session if BFD is up already. The time
/// is fixed, because other routers wait for BFD before they accept BGP.
const START_DELAY: Duration = HEAD_START.saturating_mul(2);
/// The maximum number of packets read from one socket before the timers run.
const MAX_BURST_PACKETS: usize = 256;
/// The delay before retrying to open a BFD socket.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a BFD session may be down before it is reported as a problem.
const MAX_DOWN_TIME: Duration = Duration::from_secs(10);
/// The delay between closing the BGP connections and signalling AdminDown, so that routers see the close first.
const ADMIN_DOWN_DELAY: Duration = Duration::from_millis(50);
/// How many AdminDown packets are sent. Nothing acknowledges them, and one may be lost.
const ADMIN_DOWN_REPEATS: usize = 3;

/// The settings of the BFD session with one router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The BFD intervals and detect multiplier.
    pub profile: BfdProfile,
    /// The source IP of BFD packets.
    pub source: Option<IpAddr>,
    /// Whether to use multihop BFD (RFC 5883), for a router that is not directly connected.
    pub is_multihop: bool,
}

/// The BFD settings for each monitored router, by router IP.
pub type Peers = BTreeMap<IpAddr, Settings>;

/// The status of the BFD session with one router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The BFD session's state.
    pub state: State,
    /// How many times the BFD detection time has expired while the session was up.
    pub failures: u64,
    /// Whether the BFD session has been down for long enough to be reported as a problem.
    pub is_unheard: bool,
    /// Why the BFD session cannot run.
    pub error: Option<String>,
}

/// The status of each BFD session, by router IP.
pub type Report = BTreeMap<IpAddr, Status>;

struct Watched {
    settings: Settings,
    session: Session,
    sender: Result<UdpSocket, String>,
    last_up: Instant,
}

impl Watched {
    fn tick(&mut self, peer: IpAddr, now: Instant) {
        if self.session.state() == State::Up {
            self.last_up = now;
        }
        if let (Some(packet), Ok(sender)) = (self.session.tick(now, random::number()), &self.sender)
        {
            // Ignore send errors: BFD tolerates a lost packet.
            let _ = sender.send_to(
                &packet.encode(),
                (peer, socket::port(self.settings.is_multihop)),
            );
        }
    }

    fn switch_off(&mut self, peer: IpAddr) {
        for _ in 0..ADMIN_DOWN_REPEATS {
            self.session.switch_off();
            self.tick(peer, Instant::now());
        }
    }
}

#[derive(Default)]
struct Sessions {
    peers: BTreeMap<IpAddr, Watched>,
    /// The receiving sockets, by IP family and by whether they are for multihop sessions.
    listeners: BTreeMap<(Family, bool), Listener>,
}

impl Sessions {
    /// Removes, adds and updates BFD sessions to match `wanted`, and opens any missing sockets.
    fn configure(&mut self, wanted: &Peers) {
        let way = |settings: &Settings| (settings.source, settings.is_multihop);
        let is_gone = |peer: &IpAddr, old: &mut Watched| {
            wanted.get(peer).map(way) != Some(way(&old.settings))
        };
        self.peers
            .extract_if(.., is_gone)
            .for_each(|(peer, mut old)| old.switch_off(peer));
        let kind = |peer: &IpAddr, settings: &Settings| (Family::of(*peer), settings.is_multihop);
        self.listeners.retain(|of, _| {
            wanted
                .iter()
                .any(|(peer, settings)| kind(peer, settings) == *of)
        });
        for (peer, settings) in wanted {
            let watched = self.peers.entry(*peer).or_insert_with(|| Watched {
                settings: *settings,
                session: Session::new(settings.profile, (random::number() as u32).max(1))
                    .off_until(Instant::now() + START_DELAY),
                sender: Err(String::new()),
                last_up: Instant::now(),
            });
            watched.settings = *settings;
            watched.session.configure(settings.profile);
            if watched.sender.is_err() {
                let (family, is_multihop) = kind(peer, settings);
                let listening = match self.listeners.entry((family, is_multihop)) {
                    Entry::Occupied(_) => Ok(()),
                    Entry::Vacant(entry) => {
                        Listener::open(family, is_multihop).map(|new| _ = entry.insert(new))
                    }
                };
                let port = socket::port(is_multihop);
                let listening = listening.map_err(|error| {
                    format!("BFD cannot listen on UDP port {port}: {error}. Only one process per node can run BFD: stop the other BFD daemon, or remove bfdProfile")
                });
                watched.sender = listening.and_then(|()| {
                    socket::sender(*peer, settings.source)
                        .map_err(|error| format!("BFD cannot send: {error}"))
                });
            }
        }
    }

    fn receive(&mut self) {
        let mut buffer = [0; 64];
        for ((_, is_multihop), listener) in &self.listeners {
            for _ in 0..MAX_BURST_PACKETS {
                let Some((from, ttl, length)) = listener.receive(&mut buffer) else {
                    break;
                };
                let (Some(watched), Some(packet)) = (
                    self.peers.get_mut(&from),
                    buffer.get(..length).and_then(Packet::decode),
                ) else {
                    continue;
                };
                let least_ttl = if *is_multihop {
                    watched.settings.profile.minimum_ttl
                } else {
                    MAX_TTL
                };
                let is_ours = watched.session.accepts(&packet);
                if is_ours && ttl >= least_ttl && watched.settings.is_multihop == *is_multihop {
                    watched.session.receive(packet, Instant::now());
                }
            }
        }
    }

    fn report(&self) -> Report {
        let status = |one: &Watched| Status {
            state: one.session.state(),
            failures: one.session.failures(),
            is_unheard: one.session.state() != State::Up && one.last_up.elapsed() >= MAX_DOWN_TIME,
            error: one.sender.as_ref().err().cloned(),
        };
        self.peers
            .iter()
            .map(|(peer, one)| (*peer, status(one)))
            .collect()
    }
}

/// Runs the BFD sessions until the sender of `wanted` is dropped, then signals AdminDown to the routers.
pub async fn run(mut wanted: watch::Receiver<Peers>, report: watch::Sender<Report>) {
    let mut sessions = Sessions::default();
    let mut retry = Some(Instant::now());
    loop {
        let now = Instant::now();
        if retry.is_some_and(|at| now >= at) {
            sessions.configure(&wanted.borrow_and_update().clone());
            retry = sessions
                .peers
                .values()
                .any(|one| one.sender.is_err())
                .then_some(now + RETRY_INTERVAL);
        }
        sessions.receive();
        let now = Instant::now();
        sessions
            .peers
            .iter_mut()
            .for_each(|(peer, one)| one.tick(*peer, now));
        send_if_changed(&report, sessions.report());
        let deadline = sessions
            .peers
            .values()
            .flat_map(|one| {
                [
                    one.session.deadline(now),
                    Some(one.last_up + MAX_DOWN_TIME).filter(|at| *at > now),
                ]
            })
            .flatten()
            .chain(retry)
            .min();
        let readable = std::future::poll_fn(|context| {
            let is_any = sessions
                .listeners
                .values()
                .any(|listener| listener.poll_readable(context).is_ready());
            if is_any {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        tokio::select! {
            changed = wanted.changed() => match changed {
                Ok(()) => retry = Some(now),
                Err(_) => break,
            },
            () = readable => {}
            () = until(deadline) => {}
        }
    }
    // Keep sending BFD packets until AdminDown is signalled: a router's detection time may be as short as 20 ms.
    let end = Instant::now() + ADMIN_DOWN_DELAY;
    while Instant::now() < end {
        sessions.receive();
        sessions
            .peers
            .iter_mut()
            .for_each(|(peer, one)| one.tick(*peer, Instant::now()));
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    sessions.configure(&Peers::new());
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let (now, time) = (Instant::now(), Duration::from_millis(50));
    let profile = BfdProfile {
        receive_interval: time,
        transmit_interval: time,
        detect_multiplier: 3,
        passive: false,
        minimum_ttl: 1,
    };
    let mut session = Session::new(profile, 1);
    for packet in bytes.chunks(24).filter_map(Packet::decode) {
        session.receive(packet, now);
        let _ = (
            session.tick(now, 0).map(|packet| packet.encode()),
            session.deadline(now),
        );
    }
}
