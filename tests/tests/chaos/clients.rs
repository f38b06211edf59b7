//! The clients behind the router. One thread opens new connections to each Service, and keeps some of them.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};

use ferrolb_tests::attempts::Transport;
use ferrolb_tests::direct::PORT;
use ferrolb_tests::netns::Netns;
use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockType, SockaddrIn};

use crate::clock::{Clock, Millis};
use crate::history::Service;
use crate::seen::{Attempt, Connection, PATIENCE, Path, Seen};
use crate::server;

/// The addresses of the clients.
pub(crate) const PREFIX: &str = "198.18.0.0/16";
/// Each Service gets one attempt by TCP and one by UDP in this time.
const TICK: Millis = 100;
/// A tick that is so late shows that the agents wait for a processor too.
const STALL: Millis = 100;
/// One in so many connections is kept, up to a number.
const KEEP_EVERY: u16 = 11;
const MAX_KEPT: usize = 200;
/// The pauses of kept connections, so that some talk during each event and some are silent.
const PAUSES: [Millis; 4] = [300, 1000, 2000, 4000];

struct Kept {
    socket: OwnedFd,
    /// Its place in [`Seen::connections`].
    index: usize,
    is_waiting: bool,
}

struct Clients {
    pending: Vec<(OwnedFd, Attempt)>,
    kept: Vec<Kept>,
}

/// The clients end when the result is dropped.
pub(crate) fn start(netns: &Netns, services: [Service; 3], clock: Clock) -> Arc<Mutex<Seen>> {
    let seen = Arc::default();
    let shared = Arc::downgrade(&seen);
    netns.thread(move || run(&shared, services, clock));
    seen
}

fn run(shared: &Weak<Mutex<Seen>>, services: [Service; 3], clock: Clock) {
    let mut clients = Clients {
        pending: Vec::new(),
        kept: Vec::new(),
    };
    let mut previous = clock.now();
    // No port is used twice, even for another Service: a pod that sees the client could not tell the two connections apart.
    let mut ports = 2000..u16::MAX;
    loop {
        clock.sleep_until(previous + TICK);
        let Some(seen) = shared.upgrade() else {
            return;
        };
        let (mut seen, now) = (seen.lock().unwrap(), clock.now());
        if now - previous > TICK + STALL {
            match seen.stalls.last_mut() {
                Some(last) if previous - last.end < PATIENCE => last.end = now,
                _ => seen.stalls.push(previous..now),
            }
        }
        previous = now;
        clients.collect(&mut seen, now);
        clients.talk(&mut seen, clock);
        for service in services {
            let port = ports.next().expect("a run ends within half an hour");
            for transport in [Transport::Tcp, Transport::Udp] {
                let attempt = Attempt {
                    at: clock.now(),
                    service,
                    transport,
                    client: client(port),
                    is_returning_client: is_returning_client(port),
                    outcome: Err(ErrorKind::TimedOut),
                };
                clients
                    .pending
                    .push((open(&attempt).expect("a client can send"), attempt));
            }
        }
    }
}

/// Affinity treats known clients differently. So every second one is new, and the others are eight that come again.
fn is_returning_client(port: u16) -> bool {
    port % 2 == 1
}

fn client(port: u16) -> SocketAddrV4 {
    let [high, low] = if is_returning_client(port) {
        port % 16
    } else {
        port
    }
    .to_be_bytes();
    SocketAddrV4::new(Ipv4Addr::new(198, 18, high, low), port)
}

impl Clients {
    fn collect(&mut self, seen: &mut Seen, now: Millis) {
        let mut waiting = Vec::new();
        for (socket, mut attempt) in self.pending.drain(..) {
            match receive(&socket) {
                Err(ErrorKind::WouldBlock) if now - attempt.at < PATIENCE => {
                    waiting.push((socket, attempt));
                    continue;
                }
                Err(ErrorKind::WouldBlock) => {}
                outcome => attempt.outcome = outcome,
            }
            let is_kept = attempt.transport == Transport::Tcp
                && attempt.client.port() % KEEP_EVERY == 0
                && self.kept.len() < MAX_KEPT;
            if let Ok(path) = attempt.outcome
                && is_kept
            {
                self.kept.push(Kept {
                    socket,
                    index: seen.connections.len(),
                    is_waiting: false,
                });
                seen.connections.push(Connection {
                    opened: attempt.at,
                    service: attempt.service,
                    path,
                    last_answer: now,
                    broken: None,
                });
            }
            seen.attempts.push(attempt);
        }
        self.pending = waiting;
    }

    fn talk(&mut self, seen: &mut Seen, clock: Clock) {
        let now = clock.now();
        self.kept.retain_mut(|kept| {
            let connection = &mut seen.connections[kept.index];
            let result = if kept.is_waiting {
                receive(&kept.socket).map(|_| connection.last_answer = now)
            } else if now >= connection.last_answer + PAUSES[kept.index % PAUSES.len()] {
                send(&kept.socket).map_err(|error| error.kind())
            } else {
                return true;
            };
            match result {
                Ok(()) => kept.is_waiting = !kept.is_waiting,
                Err(ErrorKind::WouldBlock) => {}
                Err(error) => connection.broken = Some((clock.now(), error)),
            }
            connection.broken.is_none()
        });
    }
}

fn open(attempt: &Attempt) -> io::Result<OwnedFd> {
    let kind = match attempt.transport {
        Transport::Tcp => SockType::Stream,
        Transport::Udp => SockType::Datagram,
    };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket::socket(AddressFamily::Inet, kind, flags, None)?;

    socket::bind(fd.as_raw_fd(), &SockaddrIn::from(attempt.client))?;
    let to = SocketAddrV4::new(attempt.service.address, PORT);
    match socket::connect(fd.as_raw_fd(), &SockaddrIn::from(to)) {
        Ok(()) | Err(nix::Error::EINPROGRESS) => {}
        Err(error) => return Err(error.into()),
    }
    if attempt.transport == Transport::Udp {
        send(&fd)?;
    }
    Ok(fd)
}

fn send(fd: &OwnedFd) -> io::Result<()> {
    socket::send(fd.as_raw_fd(), b"?", MsgFlags::MSG_NOSIGNAL)?;
    Ok(())
}

fn receive(fd: &OwnedFd) -> Result<Path, ErrorKind> {
    let mut answer = [0; 3];
    match nix::unistd::read(fd, &mut answer) {
        Ok(3) => Ok(server::path_in(answer)),
        Ok(_) => Err(ErrorKind::UnexpectedEof),
        Err(error) => Err(io::Error::from(error).kind()),
    }
}
