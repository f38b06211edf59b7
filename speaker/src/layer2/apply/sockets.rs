//! Packet sockets, one for each protocol and interface that may announce. Each has a task that forwards received frames.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use ferrolb_host::{HostSnapshot, Link};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::FrameSender;
use crate::layer2::frame::Frame;
use crate::layer2::frame::arp::Mac;
use crate::layer2::hello::frame as hello;
use crate::layer2::link::choose::{Patterns, candidates};
use crate::layer2::link::socket::{FrameSocket, Protocol, SocketError};
use crate::problem::{Cause, Problem};

/// An event on a packet socket.
#[derive(Debug)]
pub(crate) enum SocketEvent {
    /// A frame on this interface.
    Frame(u32, Frame),
    /// A frame with the hello (LAN discovery) EtherType arrived on this interface.
    Hello(u32, Vec<u8>),
    /// The socket of this interface broke (the interface went down).
    Closed(u32),
}

#[derive(Debug)]
struct InterfaceSockets {
    mac: Mac,
    link: Link,
    arp: Arc<FrameSocket>,
    ndp: Arc<FrameSocket>,
    hello: Arc<FrameSocket>,
    tasks: [JoinHandle<()>; 3],
}

impl Drop for InterfaceSockets {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The open packet sockets, by interface index.
#[derive(Debug)]
pub(crate) struct Sockets {
    open: BTreeMap<u32, InterfaceSockets>,
    events: mpsc::Sender<SocketEvent>,
}

impl Sockets {
    /// Starts without sockets. Received frames go to `events`. If that channel is full they are lost, as in the socket's own
    /// queue.
    pub(crate) fn new(events: mpsc::Sender<SocketEvent>) -> Self {
        Self {
            open: BTreeMap::new(),
            events,
        }
    }

    /// Opens and closes sockets until they match the interfaces. Returns a problem for each interface that failed.
    pub(crate) fn sync(&mut self, links: &HostSnapshot, patterns: &Patterns) -> Vec<Problem> {
        let wanted: BTreeMap<u32, &Link> =
            candidates(links, patterns).map(|l| (l.index, l)).collect();
        self.open
            .retain(|index, open| wanted.get(index).is_some_and(|l| **l == open.link));
        let mut problems = Vec::new();
        for (index, link) in wanted {
            let Some(mac) = link.mac.filter(|_| !self.open.contains_key(&index)) else {
                continue;
            };
            let open = |protocol| FrameSocket::open(link, protocol).map(Arc::new);
            let all = || {
                Ok((
                    open(Protocol::Arp)?,
                    open(Protocol::Ndp)?,
                    open(Protocol::Hello)?,
                ))
            };
            match all() {
                Ok((arp, ndp, hello)) => {
                    let tasks = [&arp, &ndp, &hello].map(|socket| {
                        tokio::spawn(listen(index, Arc::clone(socket), self.events.clone()))
                    });
                    let link = link.clone();
                    self.open.insert(
                        index,
                        InterfaceSockets {
                            mac,
                            link,
                            arp,
                            ndp,
                            hello,
                            tasks,
                        },
                    );
                }
                Err(error) => problems.push(Problem::NoArp {
                    interface: link.name.clone(),
                    cause: match error {
                        SocketError::NoRight(_) => Cause::NoRight,
                        SocketError::Io(_, error) => Cause::Kernel(error.to_string()),
                    },
                }),
            }
        }
        problems
    }

    /// The interfaces that have a socket.
    pub(crate) fn interfaces(&self) -> BTreeSet<u32> {
        self.open.keys().copied().collect()
    }

    /// The MAC address of each interface that has a socket.
    pub(crate) fn macs(&self) -> BTreeMap<u32, Mac> {
        self.open.iter().map(|(i, open)| (*i, open.mac)).collect()
    }

    /// Sends a hello (LAN discovery) frame. It has a socket of its own, so no announcement delays it.
    pub(crate) fn send_hello(&self, interface: u32, frame: &[u8]) -> io::Result<()> {
        let open = self.open.get(&interface);
        open.ok_or(io::ErrorKind::NotConnected)?
            .hello
            .send_bytes(frame)
    }

    /// Forgets a socket that broke. The next [`Sockets::sync`] opens it again if its interface is up.
    pub(crate) fn closed(&mut self, interface: u32) {
        self.open.remove(&interface);
    }
}

async fn listen(index: u32, socket: Arc<FrameSocket>, events: mpsc::Sender<SocketEvent>) {
    let event = |bytes: &[u8]| {
        if hello::has_ethertype(bytes) {
            Some(SocketEvent::Hello(index, bytes.to_vec()))
        } else {
            Frame::parse(bytes).map(|frame| SocketEvent::Frame(index, frame))
        }
    };
    loop {
        match socket.recv_with(event).await {
            Ok(event) => {
                let _ = events.try_send(event);
            }
            Err(e) => {
                tracing::info!(interface = index, "an ARP or NDP socket closed: {e}");
                let _ = events.send(SocketEvent::Closed(index)).await;
                return;
            }
        }
    }
}

impl FrameSender for Sockets {
    fn mac(&self, interface: u32) -> Option<Mac> {
        self.open.get(&interface).map(|o| o.mac)
    }

    fn send(&mut self, interface: u32, frame: &Frame) -> io::Result<()> {
        let open = self.open.get(&interface);
        let open = open.ok_or(io::ErrorKind::NotConnected)?;
        match frame {
            Frame::Arp(_) => open.arp.send(frame),
            Frame::Ndp(_) => open.ndp.send(frame),
        }
    }
}
