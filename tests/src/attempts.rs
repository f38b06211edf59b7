//! Opens new connections at a steady pace, and notes which of them fail. One that hangs delays no other.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use nix::sys::socket::{
    self, AddressFamily, SockFlag, SockType, SockaddrStorage, getpeername, setsockopt, sockopt,
};

use crate::netns::Netns;
use crate::wait;

/// An attempt without an answer has failed after this time. The client would repeat its SYN after a second.
const PATIENCE: Duration = Duration::from_millis(900);

/// The transport of the attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// A handshake.
    Tcp,
    /// A datagram and its answer.
    Udp,
}

/// The source ports of the attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// The kernel chooses them, so an attempt may meet the conntrack entry of an earlier one.
    Reused,
    /// Each comes again only after some 60,000 attempts, as if every attempt were another client's.
    Fresh,
}

enum Attempt {
    Tcp(OwnedFd),
    Udp(UdpSocket),
}

impl Attempt {
    fn begin(to: SocketAddr, transport: Transport, port: u16) -> std::io::Result<Self> {
        let (family, from): (_, SocketAddr) = match to {
            SocketAddr::V4(_) => (AddressFamily::Inet, (Ipv4Addr::UNSPECIFIED, port).into()),
            SocketAddr::V6(_) => (AddressFamily::Inet6, (Ipv6Addr::UNSPECIFIED, port).into()),
        };
        if transport == Transport::Udp {
            let socket = UdpSocket::bind(from)?;
            socket.set_nonblocking(true)?;
            socket.connect(to)?;
            socket.send(b"hello")?;
            return Ok(Self::Udp(socket));
        }
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket::socket(family, SockType::Stream, flags, None)?;
        // A reset leaves no port in TIME-WAIT.
        let reset = nix::libc::linger {
            l_onoff: 1,
            l_linger: 0,
        };
        setsockopt(&fd, sockopt::Linger, &reset)?;
        if port != 0 {
            socket::bind(fd.as_raw_fd(), &SockaddrStorage::from(from))?;
        }
        match socket::connect(fd.as_raw_fd(), &SockaddrStorage::from(to)) {
            Ok(()) | Err(nix::Error::EINPROGRESS) => Ok(Self::Tcp(fd)),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether it was answered. `None`: not yet.
    fn outcome(&self) -> Option<bool> {
        match self {
            Self::Tcp(fd) => getpeername::<SockaddrStorage>(fd.as_raw_fd())
                .ok()
                .map(|_| true),
            Self::Udp(socket) => match socket.recv(&mut [0; 16]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => None,
                received => Some(received.is_ok()),
            },
        }
    }
}

#[derive(Debug)]
struct Outcomes {
    /// When each attempt that failed began.
    failed: Vec<Instant>,
    answered: usize,
    /// The outcomes of all attempts before this time are known.
    known_until: Instant,
}

/// The attempts of one client. They end when it is dropped.
#[derive(Debug)]
pub struct Attempts(Arc<Mutex<Outcomes>>);

impl Attempts {
    /// Starts, with one attempt each `pace`.
    pub fn start(client: &Netns, to: SocketAddr, transport: Transport, pace: Duration) -> Self {
        Self::start_from(client, Ports::Reused, to, transport, pace)
    }

    /// Starts with these source ports.
    pub fn start_from(
        client: &Netns,
        ports: Ports,
        to: SocketAddr,
        transport: Transport,
        pace: Duration,
    ) -> Self {
        let outcomes = Arc::new(Mutex::new(Outcomes {
            failed: Vec::new(),
            answered: 0,
            known_until: Instant::now(),
        }));
        let shared = Arc::downgrade(&outcomes);
        client.thread(move || attempt(&shared, ports, to, transport, pace));
        Self(outcomes)
    }

    /// How many were answered so far.
    pub fn answered(&self) -> usize {
        self.0.lock().unwrap().answered
    }

    /// When those began that began since a moment and failed. It waits for the outcomes of all that are under way.
    pub fn failed_since(&self, moment: Instant) -> Vec<Instant> {
        let now = Instant::now();
        wait::until("the outcomes are known", PATIENCE * 10, || {
            self.0.lock().unwrap().known_until >= now
        });
        let outcomes = self.0.lock().unwrap();
        let failed = outcomes.failed.iter().copied();
        failed.filter(|at| (moment..now).contains(at)).collect()
    }
}

fn attempt(
    shared: &Weak<Mutex<Outcomes>>,
    ports: Ports,
    to: SocketAddr,
    transport: Transport,
    pace: Duration,
) {
    let mut fresh = (2000..u16::MAX).cycle();
    let (mut open, mut next) = (Vec::new(), Instant::now());
    while let Some(outcomes) = shared.upgrade() {
        let (mut outcomes, now) = (outcomes.lock().unwrap(), Instant::now());
        let port = match ports {
            Ports::Reused => 0,
            Ports::Fresh => fresh.next().unwrap(),
        };
        open.push((now, Attempt::begin(to, transport, port).ok()));
        open.retain(|(began, attempt)| {
            let is_late = now - *began > PATIENCE * wait::slowness();
            match attempt.as_ref().map_or(Some(false), Attempt::outcome) {
                Some(true) => outcomes.answered += 1,
                None if !is_late => return true,
                _ => outcomes.failed.push(*began),
            }
            false
        });
        outcomes.known_until = open.first().map_or(now, |(began, _)| *began);
        drop(outcomes);
        next = (next + pace).max(now);
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}
