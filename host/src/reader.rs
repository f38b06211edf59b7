//! Reads the state of this moment with dumps. The addresses and routes of Services are left out by the kernel, not here.

use std::collections::BTreeSet;
use std::io;

use netlink_sys::protocols::NETLINK_ROUTE;

use crate::decode;
use crate::neighbour::Neighbour;
use crate::netlink::attr::Malformed;
use crate::netlink::rt::{ADDRESS_HEADER_BYTES, LINK_HEADER_BYTES, ROUTE_HEADER_BYTES};
use crate::netlink::{Block, Channel, NetlinkSocket, RawMessage};
use crate::snapshot::{HostSnapshot, Link, LinkChange};

const RTM_GETNEXTHOP: u16 = 106;
const RTEXT_FILTER_SKIP_STATS: u32 = 8;
const FAMILIES: [u8; 2] = [libc::AF_INET as u8, libc::AF_INET6 as u8];

/// Which addresses a snapshot has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addresses {
    /// All of them.
    All,
    /// All but those on the interface with this name. The proxy's dummy has thousands.
    NotOn(&'static str),
}

impl Addresses {
    /// All but those of the Services that a proxy in ipvs mode serves.
    pub const OF_NODE: Self = Self::NotOn("kube-ipvs0");

    pub(crate) fn skips(self, link: &Link) -> bool {
        matches!(self, Self::NotOn(name) if name == link.name)
    }

    /// The index of the interface whose addresses are left out.
    pub fn skipped(self, snapshot: &HostSnapshot) -> Option<u32> {
        let link = snapshot.iter().find(|link| self.skips(link));
        link.map(|link| link.index)
    }
}

/// Whether a snapshot has the gateways too. To find them, the kernel walks all routes, also those of the Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gateways {
    /// It does.
    Followed,
    /// No route is read.
    Ignored,
}

/// Reads the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Reader {
    channel: Channel,
    filters_dumps: bool,
}

impl Reader {
    /// Opens its socket.
    pub fn open() -> io::Result<Self> {
        let mut socket = NetlinkSocket::open(NETLINK_ROUTE, false)?;
        Ok(Self {
            filters_dumps: socket.filter_dumps(),
            channel: Channel::new(socket, "rtnetlink").yielding(),
        })
    }

    /// Reads a snapshot over a socket of its own.
    pub async fn once(addresses: Addresses, gateways: Gateways) -> io::Result<HostSnapshot> {
        let read = async { Self::open()?.snapshot(addresses, gateways).await };
        read.await.map_err(|error| {
            io::Error::other(format!(
                "cannot read the network interfaces over rtnetlink: {error}"
            ))
        })
    }

    /// Reads a snapshot.
    pub async fn snapshot(
        &mut self,
        addresses: Addresses,
        gateways: Gateways,
    ) -> io::Result<HostSnapshot> {
        let mut snapshot = HostSnapshot::default();
        let request = link_request();
        let dump = self.dump(request, |payload| {
            snapshot.extend(decode::link(payload)?.map(LinkChange::Link));
            Ok(())
        });
        dump.await?;
        self.addresses(addresses, &mut snapshot).await?;
        if gateways == Gateways::Followed {
            self.gateways(&mut snapshot).await?;
        }
        Ok(snapshot)
    }

    /// The indexes of the interfaces that are the end of a tunnel.
    pub async fn tunnels(&mut self) -> io::Result<BTreeSet<u32>> {
        let (mut all, request) = (BTreeSet::new(), link_request());
        let dump = self.dump(request, |payload| {
            all.extend(decode::tunnel(payload)?);
            Ok(())
        });
        dump.await?;
        Ok(all)
    }

    /// The hosts that answered ARP or neighbour discovery once, and have not failed to since.
    pub async fn neighbours(&mut self) -> io::Result<Vec<Neighbour>> {
        let (mut all, request) = (Vec::new(), [0; decode::NEIGHBOUR_HEADER_BYTES]);
        let dump = self.dump(plain(libc::RTM_GETNEIGH, request), |payload| {
            all.extend(decode::neighbour(payload)?);
            Ok(())
        });
        dump.await?;
        Ok(all)
    }

    async fn addresses(&mut self, which: Addresses, into: &mut HostSnapshot) -> io::Result<()> {
        let skipped = which.skipped(into);
        let indexes = match skipped.is_some() && self.filters_dumps {
            true => {
                let others = into.iter().filter(|link| !which.skips(link));
                others.map(|link| link.index).collect()
            }
            // It stands for all interfaces.
            false => vec![0],
        };
        for index in indexes {
            for family in FAMILIES {
                let mut request = [0; ADDRESS_HEADER_BYTES];
                request[0] = family;
                request[4..].copy_from_slice(&index.to_ne_bytes());
                let dump = self.dump(plain(libc::RTM_GETADDR, request), |payload| {
                    let found = decode::address(payload)?.filter(|(on, _)| Some(*on) != skipped);
                    into.extend(found.map(|(on, address)| LinkChange::Address(on, address)));
                    Ok(())
                });
                unless_absent(dump.await)?;
            }
        }
        Ok(())
    }

    async fn gateways(&mut self, into: &mut HostSnapshot) -> io::Result<()> {
        for family in FAMILIES {
            let mut request = [0; ROUTE_HEADER_BYTES];
            (request[0], request[7]) = (family, libc::RTN_UNICAST);
            let dump = self.dump(plain(libc::RTM_GETROUTE, request), |payload| {
                let gateways = decode::gateways(payload)?;
                into.extend(gateways.into_iter().map(LinkChange::Gateway));
                Ok(())
            });
            unless_absent(dump.await)?;
        }
        let request = [0; decode::NEXTHOP_HEADER_BYTES];
        let dump = self.dump(plain(RTM_GETNEXTHOP, request), |payload| {
            into.extend(decode::nexthop(payload)?.map(LinkChange::Gateway));
            Ok(())
        });
        // Linux before 5.3 refuses the request, and has no nexthop objects.
        match dump.await {
            Err(refusal) if refusal.raw_os_error().is_some() => Ok(()),
            result => result,
        }
    }

    /// Calls `each` with the payload of every answer. A dump that a change interrupts may skip an entry, so it is repeated, and `each`
    /// may see an entry again. If all tries are interrupted, their union is the result.
    async fn dump<const N: usize>(
        &mut self,
        request: RawMessage<N>,
        mut each: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> io::Result<()> {
        let each = |(): &mut (), _, payload: &[u8]| each(payload);
        match self.channel.dump(request, || (), each).await {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            result => result,
        }
    }
}

/// Asks for all links. Only with a mask does the kernel make room for the largest message (`rtnl_calcit`). Without one, the dump ends
/// at an interface that has hundreds of alternative names.
fn link_request() -> RawMessage<LINK_HEADER_BYTES> {
    let mask = Block::of(|b| b.put(libc::IFLA_EXT_MASK, &RTEXT_FILTER_SKIP_STATS.to_ne_bytes()));
    RawMessage(libc::RTM_GETLINK, [0; LINK_HEADER_BYTES], mask)
}

/// A request without attributes.
fn plain<const N: usize>(kind: u16, header: [u8; N]) -> RawMessage<N> {
    RawMessage(kind, header, Block::default())
}

/// There is nothing to read of an interface that was deleted meanwhile, or of IPv6 in a kernel without it.
fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| match error.raw_os_error() {
        Some(libc::ENODEV | libc::EAFNOSUPPORT | libc::EOPNOTSUPP) => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_kernel_understands_every_request_also_after_a_cancelled_one() {
        let mut reader = Reader::open().unwrap();
        for (addresses, has) in [(Addresses::All, true), (Addresses::NotOn("lo"), false)] {
            assert!(reader.tunnels().now_or_never().is_none());
            let snapshot = reader.snapshot(addresses, Gateways::Followed).await;
            let ips = snapshot.unwrap().ips();
            assert_eq!(ips.contains(&[127, 0, 0, 1].into()), has);
        }
        reader.tunnels().await.unwrap();
        reader.neighbours().await.unwrap();
    }
}
