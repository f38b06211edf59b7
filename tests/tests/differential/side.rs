//! One of the two nodes with its clients, and what they see in terms that hold for both.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ferrolb_tests::client::{Answer, Ask, Flow, udp_on};
use ferrolb_tests::netns::Netns;
use ferrolb_tests::wait;

use crate::addresses::{CLUSTER_IP, EXTERNAL_IP, LOAD_BALANCER, NODE_PORT, PORT};

/// How many connections one look takes. Looks are repeated while the sides differ.
const SAMPLE: usize = 12;

/// What a pod is to a side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// A pod of its node.
    Near,
    /// The pod that is its client.
    Asker,
    /// A server in the network of its node.
    Host,
    /// A pod of the third node.
    Far,
    /// Those of the other side that correspond to the first three.
    OtherNear,
    OtherAsker,
    OtherHost,
}

impl Role {
    /// Those that come and go. The pods of the other side do so with them.
    pub(crate) const VARIED: [Self; 4] = [Self::Near, Self::Asker, Self::Host, Self::Far];

    /// The one of [`Role::VARIED`] that it comes and goes with.
    pub(crate) fn varied(self) -> Self {
        match self {
            Self::OtherNear => Self::Near,
            Self::OtherAsker => Self::Asker,
            Self::OtherHost => Self::Host,
            own => own,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    Pod,
    Node,
    Outside,
}

impl Client {
    pub(crate) const ALL: [Self; 3] = [Self::Pod, Self::Node, Self::Outside];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Front {
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalIp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) client: Client,
    pub(crate) front: Front,
    pub(crate) protocol: Protocol,
}

/// Whose address the endpoint sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Node,
    Client,
    Other(IpAddr),
}

/// The outcome of a new connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Seen {
    Answer(Role, Source),
    Refused,
    Silence,
}

/// What has become of a connection that was open during a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Stays,
    /// It has another endpoint, or none.
    Ends,
}

#[derive(Debug, Clone)]
pub(crate) struct Side {
    number: u8,
    /// In the order of [`Client::ALL`].
    clients: [Netns; 3],
    address: Ipv4Addr,
    /// How many connections each client has made with each protocol.
    connections: Arc<[[AtomicU32; 2]; 3]>,
}

enum Socket {
    Tcp(Flow),
    Udp(UdpSocket),
}

pub(crate) struct Connection {
    socket: Socket,
    first: Answer,
    pod: Role,
}

fn within(timeout: Duration) -> Ask {
    Ask {
        timeout,
        ..Ask::default()
    }
}

fn connect(
    source_port: u16,
    to: SocketAddr,
    protocol: Protocol,
    timeout: Duration,
) -> io::Result<(Socket, Answer)> {
    if protocol == Protocol::Tcp {
        let flow = Flow::open(
            to,
            Ask {
                source_port,
                ..within(timeout)
            },
        )?;
        let answer = flow.answer.clone();
        return Ok((Socket::Tcp(flow), answer));
    }
    let socket = UdpSocket::bind(("0.0.0.0", source_port))?;
    socket.connect(to)?;
    // A rule that refuses a datagram of the node also lets the sending fail, which hides the refusal.
    let answer = udp_on(&socket, within(timeout))
        .map_err(|error| socket.take_error().unwrap().unwrap_or(error))?;
    Ok((Socket::Udp(socket), answer))
}

impl Side {
    pub(crate) fn new(number: u8, address: Ipv4Addr, clients: [Netns; 3]) -> Self {
        Self {
            number,
            clients,
            address,
            connections: Arc::default(),
        }
    }

    /// Connects from the namespace of the calling thread. A source port comes again only when the node has forgotten its flow.
    fn connect(&self, probe: Probe, timeout: Duration) -> io::Result<(Socket, Answer)> {
        let made = &self.connections[probe.client as usize][probe.protocol as usize];
        // Above the ports of the daemons, and around the node ports.
        let port = 11_000 + made.fetch_add(1, Ordering::Relaxed) % 51_000;
        let port = u16::try_from(if port < 30_000 { port } else { port + 3000 }).unwrap();
        connect(port, self.target(probe.front), probe.protocol, timeout)
    }

    pub(crate) fn client(&self, client: Client) -> &Netns {
        &self.clients[client as usize]
    }

    fn target(&self, front: Front) -> SocketAddr {
        SocketAddr::from(match front {
            Front::ClusterIp => (CLUSTER_IP, PORT),
            Front::NodePort => (self.address, NODE_PORT),
            Front::LoadBalancer => (LOAD_BALANCER, PORT),
            Front::ExternalIp => (EXTERNAL_IP, PORT),
        })
    }

    /// The names of pods are those of their roles, with the number of their node and their port.
    fn role(&self, pod: &str) -> Role {
        let (name, number) = pod.rsplit_once('-').unwrap().0.split_once('-').unwrap();
        match (name, number.parse() == Ok(self.number)) {
            ("Near", true) => Role::Near,
            ("Asker", true) => Role::Asker,
            ("Host", true) => Role::Host,
            ("Near", false) => Role::OtherNear,
            ("Asker", false) => Role::OtherAsker,
            ("Host", false) => Role::OtherHost,
            _ => Role::Far,
        }
    }

    fn seen(&self, outcome: io::Result<Answer>) -> Seen {
        let answer = match outcome {
            Ok(answer) => answer,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Seen::Refused,
            Err(_) => return Seen::Silence,
        };
        let own = [self.address, Ipv4Addr::new(10, 244, self.number, 1)].map(IpAddr::from);
        let source = match answer.from.ip() {
            ip if own.contains(&ip) => Source::Node,
            ip if ip == answer.local.ip() => Source::Client,
            ip => Source::Other(ip),
        };
        Seen::Answer(self.role(&answer.pod), source)
    }

    /// What some new connections see. The first that gets no answer is the last.
    pub(crate) fn sample(&self, probe: Probe, timeout: Duration) -> JoinHandle<BTreeSet<Seen>> {
        let side = self.clone();
        self.client(probe.client).thread(move || {
            let mut all = BTreeSet::new();
            for _ in 0..SAMPLE {
                let seen = side.seen(side.connect(probe, timeout).map(|(socket, answer)| {
                    if let Socket::Tcp(flow) = socket {
                        flow.reset().unwrap();
                    }
                    answer
                }));
                let is_last = !matches!(seen, Seen::Answer(..));
                all.insert(seen);
                if is_last {
                    break;
                }
            }
            all
        })
    }

    pub(crate) fn open(&self, probe: Probe) -> Option<Connection> {
        let (side, timeout) = (self.clone(), Duration::from_millis(300) * wait::slowness());
        let (socket, first) = self
            .client(probe.client)
            .run(move || side.connect(probe, timeout))
            .ok()?;
        let pod = self.role(&first.pod);
        Some(Connection { socket, first, pod })
    }
}

impl Connection {
    pub(crate) fn pod(&self) -> Role {
        self.pod
    }

    pub(crate) fn fate(&mut self) -> Fate {
        let stays = match &mut self.socket {
            Socket::Tcp(flow) => flow.ping().is_ok(),
            Socket::Udp(socket) => {
                let answer = udp_on(socket, within(Duration::from_millis(60) * wait::slowness()));
                answer.is_ok_and(|answer| answer.pod == self.first.pod)
            }
        };
        if stays { Fate::Stays } else { Fate::Ends }
    }
}
