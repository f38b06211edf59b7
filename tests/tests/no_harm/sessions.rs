//! The sessions of one event in one stack: opened before the event, used during it, and checked after recovery.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use ferrolb_tests::client::{self, Answer, Ask, Flow};
use ferrolb_tests::direct::SOON;
use ferrolb_tests::wait;

use crate::network::{Client, Network};
use crate::objects::NODES;
use crate::verdict::{Fate, Kind, Origin, Outcome, Protocol};

const PER_KIND: usize = 12;
/// So many TCP and affinity sessions of a kind send during the event. The others are idle.
const ACTIVE: usize = 8;
/// An active session sends once per period. The sessions of a kind take turns, so even the shortest event meets a packet.
const PERIOD: Duration = Duration::from_secs(1);
/// A session is hung if it has no answer this long after recovery. The time covers TCP's retransmission backoff.
const HUNG_AFTER: Duration = Duration::from_secs(10);
const TICK: &[u8] = b"tick\n";
/// The last message of a session, which distinguishes its answer from older ones.
const LAST: &str = "last\n";

enum Socket {
    Tcp {
        stream: TcpStream,
        echoes: Vec<u8>,
    },
    Udp(UdpSocket),
    /// A client with affinity opens a new connection each time.
    Affinity,
}

struct Session {
    kind: Kind,
    /// The index among the sessions of its kind.
    index: usize,
    client: Client,
    server: SocketAddr,
    socket: Socket,
    before: Answer,
    fate: Fate,
}

fn ask(client: &Client, timeout: Duration) -> Ask {
    Ask {
        source: Some(client.ip),
        timeout,
        ..Ask::default()
    }
}

fn connect(client: &Client, server: SocketAddr) -> io::Result<Flow> {
    let ask = ask(client, PERIOD * wait::slowness());
    client.netns.run(move || Flow::open(server, ask))
}

impl Session {
    fn open(kind: Kind, index: usize, client: Client) -> io::Result<Self> {
        let Kind(origin, service, protocol) = kind;
        let server = if origin == Origin::Pods && (index / NODES).is_multiple_of(2) {
            service.cluster_address()
        } else {
            service.external_address()
        };
        let (before, socket) = match protocol {
            Protocol::Tcp => {
                let flow = connect(&client, server)?;
                let (before, stream) = (flow.answer.clone(), flow.into_stream());
                stream.set_nonblocking(true)?;
                (
                    before,
                    Socket::Tcp {
                        stream,
                        echoes: Vec::new(),
                    },
                )
            }
            Protocol::Udp => {
                let socket = client.netns.run(move || UdpSocket::bind((client.ip, 0)))?;
                socket.connect(server)?;
                let before = client::udp_on(&socket, ask(&client, PERIOD * wait::slowness()))?;
                socket.set_nonblocking(true)?;
                (before, Socket::Udp(socket))
            }
            Protocol::Affinity => (connect(&client, server)?.answer, Socket::Affinity),
        };
        Ok(Self {
            kind,
            index,
            client,
            server,
            socket,
            before,
            fate: Fate::Hung,
        })
    }

    /// Sends without waiting for an answer. Errors are ignored, because only the state after recovery is judged.
    fn tick(&mut self) {
        match &mut self.socket {
            Socket::Udp(socket) => _ = socket.send(TICK),
            _ if self.index >= ACTIVE => {}
            Socket::Tcp { stream, .. } => _ = stream.write(TICK),
            Socket::Affinity => knock(&self.client, self.server),
        }
    }

    /// Asks the pod again. Returns `None` while there is no answer.
    fn check(&mut self) -> Option<Fate> {
        let after = match &mut self.socket {
            Socket::Tcp { stream, echoes } => {
                _ = stream.write(LAST.as_bytes());
                let end = stream.read_to_end(echoes);
                return if end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                    echoes.ends_with(LAST.as_bytes()).then_some(Fate::Kept)
                } else {
                    Some(Fate::Reset)
                };
            }
            Socket::Udp(socket) => {
                _ = socket.send(LAST.as_bytes());
                let mut buffer = [0; 256];
                loop {
                    let length = socket.recv(&mut buffer).ok()?;
                    let text = String::from_utf8_lossy(&buffer[..length]);
                    if text.ends_with(LAST) {
                        break client::answer(&text, self.before.local).unwrap();
                    }
                }
            }
            Socket::Affinity => connect(&self.client, self.server).ok()?.answer,
        };
        Some(Fate::of(self.kind.2, &self.before, &after))
    }
}

/// Begins a connection and abandons it. The SYN alone makes a proxy choose a pod.
pub(crate) fn knock(client: &Client, server: SocketAddr) {
    let ask = ask(client, Duration::from_millis(1));
    client.netns.run(move || drop(client::connect(server, ask)));
}

pub(crate) struct Sessions(Vec<Session>);

impl Sessions {
    /// Opens all sessions, or panics. Each event has its own source IPs, so no node has an earlier affinity for them.
    pub(crate) fn open(network: &Network, kinds: &[Kind], event: usize) -> Self {
        let mut all = Vec::new();
        for &kind in kinds {
            for index in 0..PER_KIND {
                let client = network.client(kind.0, 1 + event * PER_KIND + index);
                all.push(wait::expect(&format!("{kind} is served"), SOON, || {
                    Session::open(kind, index, client.clone())
                }));
            }
        }
        Self(all)
    }

    /// Sends traffic until `is_over` returns true.
    pub(crate) fn use_until(&mut self, is_over: impl Fn() -> bool) {
        // A stride of five spreads the idle sessions over the period.
        for turn in (0..PER_KIND).cycle().step_by(5).take_while(|_| !is_over()) {
            self.0
                .iter_mut()
                .filter(|session| session.index == turn)
                .for_each(Session::tick);
            std::thread::sleep(PERIOD / PER_KIND as u32);
        }
    }

    /// Checks all sessions. Returns the counts, and a log line for each lost session.
    pub(crate) fn finish(mut self) -> (Outcome, String) {
        let deadline = Instant::now() + HUNG_AFTER;
        // In the original order, round robin would hide a lost affinity.
        let mut pending = Vec::from_iter(self.0.iter_mut().rev());
        let mut is_last_try = false;
        while !pending.is_empty() && !is_last_try {
            is_last_try = Instant::now() > deadline;
            pending.retain_mut(|session| {
                session.fate = session.check().unwrap_or(Fate::Hung);
                session.fate == Fate::Hung
            });
            std::thread::sleep(PERIOD / 10);
        }
        let (mut outcome, mut log) = (Outcome::new(), String::new());
        for Session {
            kind,
            index,
            server,
            before,
            fate,
            ..
        } in self.0
        {
            *outcome.entry(kind).or_default().entry(fate).or_default() += 1;
            if fate != Fate::Kept {
                let is_idle = index >= ACTIVE && kind.2 != Protocol::Udp;
                let activity = if is_idle { "idle" } else { "active" };
                log += &format!(
                    "\n  {fate:?}: {kind}, {activity}, {} -> {server}, was {}",
                    before.local, before.text
                );
            }
        }
        (outcome, log)
    }
}
