//! The measured traffic: batches of TCP connections from the client to a pod.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use ferrolb_tests::client::fresh_port;
use mio::net::{TcpListener, TcpStream};
use nix::errno::Errno;
use nix::libc::linger;
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, setsockopt, sockopt};

use crate::objects::PORT;
use crate::testbed::Testbed;
use crate::wire::Wire;

/// The number of connections in a batch.
const FLOWS: usize = 24;
const MESSAGE_LEN: usize = 64;
/// After this many exchanges, TCP sends no separate acknowledgements.
const WARM_UP_EXCHANGES: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Instructions on the measured node, each the median of all rounds.
pub(crate) struct Cost {
    /// One packet from the client, on an established connection.
    pub(crate) request: i64,
    /// One packet from the pod, on an established connection.
    pub(crate) reply: i64,
    /// A handshake, a request, a reply, their acknowledgements and a reset.
    pub(crate) connection: i64,
}

/// Measures connections to `targets`, which must all lead to the pod with the index `pod`.
pub(crate) fn cost(testbed: &Testbed, pod: usize, targets: &[Ipv4Addr], rounds: usize) -> Cost {
    let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT).into()).unwrap();
    let (listener, wire) = (testbed.pod(pod).run(listen), testbed.wire());
    let (established, _) = Flows::open(testbed, &listener, targets);
    for _ in 0..WARM_UP_EXCHANGES {
        established.exchange(wire);
    }
    let (requests, replies) = (0..rounds).map(|_| established.exchange(wire)).unzip();
    established.reset(wire);
    let connections = (0..rounds).map(|_| {
        let (flows, handshake) = Flows::open(testbed, &listener, targets);
        let (request, reply) = flows.exchange(wire);
        handshake + request + reply + flows.reset(wire)
    });
    Cost {
        request: median_per_flow(requests),
        reply: median_per_flow(replies),
        connection: median_per_flow(connections.collect()),
    }
}

fn median_per_flow(mut batches: Vec<i64>) -> i64 {
    batches.sort_unstable();
    batches[batches.len() / 2] / FLOWS as i64
}

/// Both ends of a batch of connections. Each method returns the instructions that it cost the measured node.
struct Flows {
    clients: Vec<TcpStream>,
    servers: Vec<TcpStream>,
}

impl Flows {
    fn open(testbed: &Testbed, listener: &TcpListener, targets: &[Ipv4Addr]) -> (Self, i64) {
        let targets = Vec::from_iter(targets.iter().copied().cycle().take(FLOWS));
        let clients = testbed
            .client()
            .run(move || targets.into_iter().map(connect).collect());
        let mut servers = Vec::new();
        let instructions = receive_all(testbed.wire(), |_| {
            listener.accept().map(|(server, _)| servers.push(server))
        });
        (Self { clients, servers }, instructions)
    }

    /// Sends a request and then a reply on each connection.
    fn exchange(&self, wire: &Wire) -> (i64, i64) {
        let send = |from: &[TcpStream], to: &[TcpStream]| {
            for mut stream in from {
                stream.write_all(&[0; MESSAGE_LEN]).unwrap();
            }
            receive_all(wire, |flow| (&to[flow]).read_exact(&mut [0; MESSAGE_LEN]))
        };
        (
            send(&self.clients, &self.servers),
            send(&self.servers, &self.clients),
        )
    }

    fn reset(self, wire: &Wire) -> i64 {
        let at_once = linger {
            l_onoff: 1,
            l_linger: 0,
        };
        for client in self.clients {
            setsockopt(&client, sockopt::Linger, &at_once).unwrap();
        }
        wire.deliver()
    }
}

/// Starts a connection from a fresh source port. A reused port could match a stale IPVS or conntrack entry.
fn connect(ip: Ipv4Addr) -> TcpStream {
    let client = socket::socket(
        AddressFamily::Inet,
        SockType::Stream,
        SockFlag::SOCK_NONBLOCK,
        None,
    )
    .unwrap();
    socket::bind(
        client.as_raw_fd(),
        &SockaddrIn::new(0, 0, 0, 0, fresh_port()),
    )
    .unwrap();
    let to = SockaddrIn::from(SocketAddrV4::new(ip, PORT));
    assert_eq!(
        socket::connect(client.as_raw_fd(), &to),
        Err(Errno::EINPROGRESS)
    );
    TcpStream::from_std(client.into())
}

/// Delivers frames until `receive` has succeeded for each flow. Returns the instructions of the measured node.
fn receive_all(wire: &Wire, mut receive: impl FnMut(usize) -> io::Result<()>) -> i64 {
    let (start, mut instructions) = (Instant::now(), wire.deliver());
    for flow in 0..FLOWS {
        while let Err(error) = receive(flow) {
            let may_arrive = error.kind() == ErrorKind::WouldBlock && start.elapsed() < TIMEOUT;
            assert!(may_arrive, "connection {flow} received nothing: {error}");
            std::thread::sleep(Duration::from_millis(1));
            instructions += wire.deliver();
        }
    }
    instructions
}
