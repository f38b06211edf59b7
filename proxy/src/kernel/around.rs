//! The node's surroundings, read from the kernel: interfaces, routes and neighbours over rtnetlink, sockets over sock_diag.
//!
//! It changes nothing. Everything belongs to the network namespace of the thread that called [`Around::open`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::{Duration, Instant};

use ferrolb_api::Family;
use ferrolb_api::proxy_config::InterfaceName;
use netlink_packet_core::NetlinkSerializable;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::neighbour::{NeighbourMessage, NeighbourState};
use netlink_packet_route::route::RouteMessage;
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::protocols::NETLINK_ROUTE;

use super::KernelError;
use super::links::LINK;
use super::netlink::attr::Malformed;
use super::netlink::{Channel, NetlinkSocket};
use crate::surroundings::{Link, Recent, Surroundings, is_link_local};

mod decode;
mod sockets;

use sockets::Sockets;

const FAMILIES: [AddressFamily; 2] = [AddressFamily::Inet, AddressFamily::Inet6];

/// The most hosts that are asked for at a time.
const MOST_ASKED: usize = 256;
/// How many unanswered questions surely fit into the send buffer of a socket.
const PER_SOCKET: usize = 64;
/// How long a host has for its answer.
const ANSWER: Duration = Duration::from_millis(200);
/// The port of the discard protocol (RFC 863).
const DISCARD: u16 = 9;

/// Interfaces by index.
type Links = BTreeMap<u32, (InterfaceName, Link)>;

/// The netlink channels.
#[derive(Debug)]
pub(super) struct Around {
    channel: Channel<NetlinkSocket>,
    sockets: Sockets,
    recent: Recent,
    /// Why the listening sockets could not be read, as it was logged.
    unread: Option<String>,
}

impl Around {
    pub(super) fn open() -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_ROUTE, "rtnetlink", false)?,
            sockets: Sockets::default(),
            recent: Recent::default(),
            unread: None,
        })
    }

    /// Reads everything. Hosts on the networks of this node that have one of the addresses in `ask` are asked for first: the kernel
    /// knows only those with which somebody has talked lately, and none after a start.
    pub(super) async fn read(&mut self, ask: &[IpAddr]) -> Result<Surroundings, KernelError> {
        let around = self.read_once().await?;
        let unknown = |addr: &&IpAddr| {
            around
                .connected
                .subnets
                .iter()
                .any(|net| net.contains(*addr))
                && !around.interfaces.contains(*addr)
                && !around.neighbours.contains_key(*addr)
        };
        let mut unknown = ask.iter().filter(unknown).copied();
        let asked: Vec<IpAddr> = unknown.by_ref().take(MOST_ASKED).collect();
        let unasked = unknown.collect();
        if asked.is_empty() {
            return Ok(around);
        }
        asked.chunks(PER_SOCKET).for_each(resolve);
        tokio::time::sleep(ANSWER).await;
        Ok(Surroundings {
            unasked,
            ..self.read_once().await?
        })
    }

    async fn read_once(&mut self) -> Result<Surroundings, KernelError> {
        let mut around = Surroundings::default();
        let mut links = self.links().await?;
        // The addresses on it are ours and not part of the surroundings.
        let mut dummy = links.iter().filter(|(_, (name, _))| name.as_str() == LINK);
        let dummy = dummy.next().map(|(index, _)| *index);
        for family in FAMILIES {
            self.family(family, dummy, &mut links, &mut around).await?;
        }
        let nexthops = self.dump(Nexthops, |all, message| {
            decode::nexthop(message, &mut all.gateways)
        });
        match nexthops.await {
            // Linux before 5.3 has none.
            Err(KernelError::Refused { .. }) => {}
            found => around.gateways.extend(found?.gateways),
        }
        let known = |(name, link): &(InterfaceName, Link)| {
            name.as_str() != "lo" && (link.tunnel || !link.addresses.is_empty())
        };
        around.links = links.into_values().filter(known).collect();
        around.listeners = match self.sockets.read().await {
            Ok(listeners) => {
                self.unread = None;
                Some(self.recent.join(listeners, Instant::now()))
            }
            Err(error) => {
                let error = error.to_string();
                if self.unread.as_ref() != Some(&error) {
                    tracing::warn!(
                        %error,
                        "the listening sockets of this node cannot be read, so no Service gets a port of the node's own addresses through \
                         spec.externalIPs: use a kernel with tcp_diag and udp_diag (CONFIG_INET_DIAG, CONFIG_INET_UDP_DIAG)"
                    );
                }
                self.unread = Some(error);
                None
            }
        };
        Ok(around)
    }

    /// All interfaces by index, without their addresses.
    async fn links(&mut self) -> Result<Links, KernelError> {
        let request = RouteNetlinkMessage::GetLink(LinkMessage::default());
        let each = |all: &mut Links, kind, payload: &[u8]| {
            let link = decode::link(kind, payload)?;
            all.extend(link.map(|(index, name, tunnel)| {
                let link = Link {
                    tunnel,
                    ..Link::default()
                };
                (index, (name, link))
            }));
            Ok(())
        };
        self.channel.dump(request, Links::default, each).await
    }

    async fn family(
        &mut self,
        family: AddressFamily,
        dummy: Option<u32>,
        links: &mut Links,
        around: &mut Surroundings,
    ) -> Result<(), KernelError> {
        let mut address = AddressMessage::default();
        address.header.family = family;
        let mut route = RouteMessage::default();
        route.header.address_family = family;
        let mut neighbour = NeighbourMessage::default();
        neighbour.header.family = family;
        neighbour.header.state = NeighbourState::None;

        let each = |all: &mut Vec<_>, kind, payload: &[u8]| {
            all.extend(decode::interface((kind, payload), dummy)?);
            Ok(())
        };
        let request = RouteNetlinkMessage::GetAddress(address);
        let interfaces = self.channel.dump(request, Vec::new, each).await;
        if family == AddressFamily::Inet6 && matches!(interfaces, Err(KernelError::Refused { .. }))
        {
            // A kernel without IPv6.
            return Ok(());
        }
        for found in interfaces? {
            let address = found.net.addr();
            around.connected.add(found.net, found.peer, found.broadcast);
            around.interfaces.insert(address);
            if let Some((_, link)) = links
                .get_mut(&found.index)
                .filter(|_| !is_link_local(address))
            {
                link.addresses.insert(address);
            }
        }
        let routes = self.dump(RouteNetlinkMessage::GetRoute(route), |all, message| {
            decode::gateways(message, &mut all.gateways)
        });
        around.gateways.extend(routes.await?.gateways);
        let neighbours = RouteNetlinkMessage::GetNeighbour(neighbour);
        let neighbours = self.dump(neighbours, |all, message| {
            all.neighbours.extend(decode::neighbour(message, dummy)?);
            Ok(())
        });
        around.neighbours.extend(neighbours.await?.neighbours);
        Ok(())
    }

    async fn dump(
        &mut self,
        request: impl NetlinkSerializable + Sync,
        mut each: impl FnMut(&mut Surroundings, (u16, &[u8])) -> Result<(), Malformed>,
    ) -> Result<Surroundings, KernelError> {
        let each = |all: &mut Surroundings, kind, payload: &[u8]| each(all, (kind, payload));
        self.channel
            .dump(request, Surroundings::default, each)
            .await
    }
}

/// `RTM_GETNEXTHOP` for all families. netlink-packet-route lacks it.
struct Nexthops;

impl NetlinkSerializable for Nexthops {
    fn message_type(&self) -> u16 {
        106
    }

    fn buffer_len(&self) -> usize {
        decode::NEXTHOP_HEADER
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

/// Makes the kernel ask its networks who has these addresses: it must know that before it can send the empty datagrams.
fn resolve(addresses: &[IpAddr]) {
    for any in [
        IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    ] {
        let mut same = addresses
            .iter()
            .filter(|a| Family::of(**a) == Family::of(any))
            .peekable();
        if same.peek().is_none() {
            continue;
        }
        let socket = UdpSocket::bind((any, 0)).and_then(|socket| {
            socket.set_nonblocking(true)?;
            Ok(socket)
        });
        match socket {
            Ok(socket) => same.for_each(|to| drop(socket.send_to(&[], (*to, DISCARD)))),
            Err(error) => tracing::debug!(%error, "no socket to ask for hosts"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[tokio::test]
    async fn the_kernel_of_this_machine_understands_every_request() {
        let mut around = Around::open().unwrap();
        for family in FAMILIES {
            let mut found = Surroundings::default();
            let mut links = around.links().await.unwrap();
            let lo = InterfaceName::new("lo");
            assert!(links.values().any(|(name, _)| Some(*name) == lo));
            around
                .family(family, None, &mut links, &mut found)
                .await
                .unwrap();
            if family == AddressFamily::Inet {
                let loopback = IpAddr::from([127, 0, 0, 1]);
                assert!(found.interfaces.contains(&loopback), "{found:?}");
            }
        }
    }
}
