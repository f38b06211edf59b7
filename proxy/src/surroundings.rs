//! The surroundings of a node, as its kernel reports them: the addresses of its interfaces, its gateways, the hosts on its
//! networks, and the listening sockets. Values only; `reader` reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::ownership::Connected;
use ferrolb_api::ownership::neighbour::Neighbours;
use ferrolb_api::proxy_config::InterfaceName;
use ferrolb_api::view::Protocol;
use ipnet::IpNet;

pub use crate::linux::links::is_link_local;

pub(crate) mod reader;

/// A snapshot of a node's network environment: interfaces, gateways, neighbours and sockets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Surroundings {
    /// Addresses of the interfaces, except those on `kube-ipvs0`.
    pub interfaces: BTreeSet<IpAddr>,
    /// The directly connected subnets.
    pub connected: Connected,
    /// Interfaces with an address that is not link-local, and tunnels; without `kube-ipvs0`.
    pub links: BTreeMap<InterfaceName, Link>,
    /// The node's Linux bridges, by name.
    pub bridges: BTreeMap<InterfaceName, Bridge>,
    /// Gateways of the routes in all tables.
    pub gateways: BTreeSet<IpAddr>,
    /// Neighbours with a link-layer address that is known, or was a moment ago, except those on `kube-ipvs0`.
    pub neighbours: Neighbours,
    /// IPs that were not probed by ARP or NDP, because there were too many for one reading.
    pub unasked: BTreeSet<IpAddr>,
    /// Listening sockets. `None`: the kernel does not report them.
    pub listeners: Option<Listeners>,
}

/// An interface of the node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Link {
    /// Whether the interface is a tunnel device.
    pub tunnel: bool,
    /// The interface's IPs, except link-local ones.
    pub addresses: BTreeSet<IpAddr>,
}

/// A bridge of the node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Bridge {
    /// The MAC addresses of the bridge and of the interfaces stacked on it.
    pub macs: Vec<[u8; 6]>,
    /// The bridge's IPs with their prefix lengths, except link-local ones.
    pub subnets: Vec<IpNet>,
    /// The IP families whose bridged frames br_netfilter passes to the IP netfilter hooks.
    pub filtered: Vec<Family>,
}

/// The ports that the node itself uses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listeners {
    /// Sockets that accept traffic to a port: listening TCP and SCTP sockets, unconnected UDP sockets.
    sockets: BTreeSet<Socket>,
    /// The node's ephemeral port range.
    sources: Option<RangeInclusive<u16>>,
}

type Socket = (Protocol, u16, IpAddr);

impl Listeners {
    /// Creates an empty socket list, with `sources` as the ephemeral port range.
    pub fn new(sources: RangeInclusive<u16>) -> Self {
        Self {
            sockets: BTreeSet::new(),
            sources: Some(sources),
        }
    }

    /// The ephemeral port range, if it contains `port`. On such a port, IPVS would mistake a reply to the node's own connection for
    /// a new connection to the Service (`tcp_conn_schedule` in `ip_vs_proto_tcp.c`).
    pub fn connects_from(&self, port: u16) -> Option<&RangeInclusive<u16>> {
        self.sources.as_ref().filter(|ports| ports.contains(&port))
    }

    /// Adds a socket bound to an address, or to all (`0.0.0.0`, `::`). A socket bound to `::` and not limited to IPv6
    /// (`IPV6_V6ONLY`) accepts IPv4 too.
    pub fn add(&mut self, addr: SocketAddr, protocol: Protocol, only_v6: bool) {
        let ip = addr.ip().to_canonical();
        if self.connects_from(addr.port()).is_some() {
            // Ignore sockets on ephemeral ports: they come and go all the time, and no Service may use such a port on a node IP anyway.
            return;
        }
        self.sockets.insert((protocol, addr.port(), ip));
        if ip == IpAddr::V6(Ipv6Addr::UNSPECIFIED) && !only_v6 {
            let v4 = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
            self.sockets.insert((protocol, addr.port(), v4));
        }
    }

    /// Whether a socket is bound to this very address, and not to a wildcard.
    pub(crate) fn has_exactly(&self, addr: SocketAddr, protocol: Protocol) -> bool {
        self.sockets.contains(&(protocol, addr.port(), addr.ip()))
    }

    /// Whether a socket accepts traffic to an address and port.
    pub fn has(&self, addr: SocketAddr, protocol: Protocol) -> bool {
        let all = match addr.ip() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        [addr.ip(), all]
            .iter()
            .any(|ip| self.sockets.contains(&(protocol, addr.port(), *ip)))
    }
}

/// Remembers sockets for a while after they were closed, so that a program that restarts finds its port free.
#[derive(Debug, Default)]
pub struct Recent(BTreeMap<Socket, Instant>);

impl Recent {
    /// How long a closed socket still reserves its port.
    pub const KEPT: Duration = Duration::from_secs(30);

    /// Records the current `listeners`, and returns them with the recently closed sockets added.
    pub fn join(&mut self, mut listeners: Listeners, now: Instant) -> Listeners {
        self.0.extend(listeners.sockets.iter().map(|s| (*s, now)));
        self.0
            .retain(|_, seen| now.saturating_duration_since(*seen) <= Self::KEPT);
        listeners.sockets.extend(self.0.keys());
        listeners
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_wildcard_of_ipv6_listens_for_ipv4_unless_it_is_limited() {
        let mut listeners = Listeners::default();
        let mut add =
            |addr: &str, only_v6| listeners.add(addr.parse().unwrap(), Protocol::Tcp, only_v6);
        add("[::]:22", false);
        add("[::]:80", true);
        add("192.0.2.1:53", false);
        add("[::ffff:192.0.2.1]:54", false);
        add("0.0.0.0:443", false);
        for (addr, expected) in [
            ("192.0.2.1:22", true),
            ("[fd00::1]:22", true),
            ("192.0.2.1:80", false),
            ("[fd00::1]:80", true),
            ("192.0.2.1:53", true),
            ("192.0.2.2:53", false),
            ("192.0.2.1:54", true),
            ("192.0.2.2:443", true),
            ("[fd00::1]:443", false),
        ] {
            assert_eq!(
                listeners.has(addr.parse().unwrap(), Protocol::Tcp),
                expected,
                "{addr}"
            );
        }
        assert!(!listeners.has("192.0.2.1:22".parse().unwrap(), Protocol::Udp));
    }

    #[test]
    fn the_port_of_a_program_that_restarts_stays_its_own_for_a_while() {
        let (mut recent, start) = (Recent::default(), Instant::now());
        let ssh = "192.0.2.1:22".parse().unwrap();
        let mut listening = Listeners::default();
        listening.add(ssh, Protocol::Tcp, false);
        recent.join(listening, start);
        for (after, expected) in [
            (Duration::from_secs(1), true),
            (Recent::KEPT, true),
            (Recent::KEPT + Duration::from_secs(1), false),
        ] {
            let known = recent.join(Listeners::default(), start + after);
            assert_eq!(known.has(ssh, Protocol::Tcp), expected, "{after:?}");
        }
    }
}
