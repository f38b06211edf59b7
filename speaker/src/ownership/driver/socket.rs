//! Keeps the members' UDP socket, and the ICMP sockets that ping their kernels and pods, open at this node's current address.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ferrolb_api::wait::or_pending;
use ferrolb_host::ping::{KernelPing, PingError};

use crate::ownership::directory::Directory;
use crate::ownership::message::{Message, NodeName};
use crate::ownership::wire::key::{Key, random};
use crate::ownership::wire::keys::Keys;
use crate::ownership::wire::session::Sessions;
use crate::ownership::wire::transport::{Heard, Transport};
use crate::problem::{BindFailure, Cause, Problem};

/// The UDP and ICMP sockets for node-to-node traffic. A single-node cluster opens none. Packets sent while the sockets are closed are lost.
#[derive(Debug)]
pub(super) struct MemberSocket {
    port: u16,
    /// A key set with only the newest shared cluster key, used while the UDP socket is not bound.
    keys: Keys,
    address: Option<IpAddr>,
    transport: Option<Transport>,
    failure: BindFailure,
    ping: Option<KernelPing>,
    /// The ICMP socket for pinging pods whose IP family differs from the node IP's, if the kernel supports that family.
    other_ping: Option<KernelPing>,
}

impl MemberSocket {
    pub(super) fn new(port: u16, key: Key) -> Self {
        Self {
            port,
            keys: Keys::new(&key),
            address: None,
            transport: None,
            failure: BindFailure::NoAddress,
            ping: None,
            other_ping: None,
        }
    }

    /// Binds the UDP socket, again if this node's address changed, and gives it the list of members.
    pub(super) fn bind(&mut self, members: &Directory) {
        let address = members.own_address();
        if address != self.address || self.transport.is_none() {
            let before = self.transport.take();
            let keys = before.map(|transport| transport.keys().clone());
            self.ping = None;
            self.address = address;
            if let Some(address) = address
                && members.has_peers()
                && let Ok(seed) = random()
            {
                let keys = keys.unwrap_or_else(|| self.keys.clone());
                let sessions = Sessions::new(members.me().clone(), keys, seed);
                match Transport::bind(SocketAddr::new(address, self.port), sessions) {
                    Ok(transport) => self.transport = Some(transport),
                    Err(e) => self.failure = (&e.error).into(),
                }
            }
        }
        if let Some(transport) = &mut self.transport {
            transport.set_members(members.all(), self.port);
        }
    }

    /// Opens any closed UDP or ICMP socket. Returns a problem for each failure.
    pub(super) fn open(&mut self, members: &Directory) -> Vec<Problem> {
        self.bind(members);
        if !members.has_peers() {
            return Vec::new();
        }
        let Some(address) = self.address else {
            let node = members.me().to_string();
            return vec![Problem::NoMemberAddress { node }];
        };
        let mut problems = Vec::new();
        if self.ping.is_none() {
            match self.open_ping(address) {
                Ok(()) => {}
                Err(PingError::NoRight) => problems.push(Problem::NoPing(Cause::NoRight)),
                Err(PingError::Io(e)) => {
                    problems.push(Problem::NoPing(Cause::Kernel(e.to_string())));
                }
            }
        }
        if !self.is_bound() {
            problems.push(Problem::NoMemberPort {
                address,
                port: self.port,
                cause: self.failure.clone(),
            });
        }
        problems
    }

    fn open_ping(&mut self, address: IpAddr) -> Result<(), PingError> {
        let other = match address {
            IpAddr::V4(_) => Ipv6Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED.into(),
        };
        self.ping = Some(KernelPing::open(address, random()?)?);
        self.other_ping = KernelPing::open(other, random()?).ok();
        Ok(())
    }

    /// Reopens the ICMP sockets, so that conntrack sees the next pings as new flows. The old sockets stay if that fails.
    pub(super) fn renew_ping_identifier(&mut self) {
        if let Some(address) = self.address {
            let _ = self.open_ping(address);
        }
    }

    /// The keys that are currently accepted.
    pub(super) fn keys(&self) -> &Keys {
        self.transport.as_ref().map_or(&self.keys, Transport::keys)
    }

    pub(super) fn is_bound(&self) -> bool {
        self.transport.is_some()
    }

    /// Sends a message. Members that are not `live` may use only a part of the send buffer.
    pub(super) fn send(&mut self, to: &NodeName, message: &Message, live: bool) {
        match &mut self.transport {
            Some(transport) if live => transport.send(to, message),
            Some(transport) => transport.probe(to, message),
            None => {}
        }
    }

    /// Waits until [`MemberSocket::receive`] has something. Cancel safe.
    pub(super) async fn readable(&self) {
        match &self.transport {
            Some(transport) if transport.ready().await.is_ok() => {}
            _ => pending().await,
        }
    }

    pub(super) fn receive(&mut self) -> Option<Heard> {
        self.transport.as_mut()?.receive()
    }

    /// Sends an ICMP echo request, and returns whether the socket accepted it.
    pub(super) fn ping(&self, to: IpAddr) -> bool {
        let is_own_family = self
            .address
            .is_some_and(|own| own.is_ipv4() == to.is_ipv4());
        let socket = if is_own_family {
            &self.ping
        } else {
            &self.other_ping
        };
        socket
            .as_ref()
            .is_some_and(|socket| socket.ping(to).is_ok())
    }

    /// Waits for an echo reply, and returns its sender. Cancel safe.
    pub(super) async fn pong(&self) -> IpAddr {
        tokio::select! {
            Ok(from) = or_pending(self.ping.as_ref().map(KernelPing::answered)) => from,
            Ok(from) = or_pending(self.other_ping.as_ref().map(KernelPing::answered)) => from,
            else => pending().await,
        }
    }

    /// Starts accepting `key` in addition to the previous key.
    pub(super) fn begin_rotation(&mut self, key: Key) {
        if let Some(transport) = &mut self.transport {
            transport.want(&key);
        }
        self.keys = Keys::new(&key);
    }

    /// Announces the new key's ID to the members that do not use that key yet, and returns them.
    pub(super) fn continue_rotation(&mut self) -> BTreeSet<NodeName> {
        let transport = self.transport.as_mut();
        transport.map(Transport::exchange).unwrap_or_default()
    }

    /// Stops accepting previous keys.
    pub(super) fn end_rotation(&mut self) {
        if let Some(transport) = &mut self.transport {
            transport.settle();
        }
    }
}
