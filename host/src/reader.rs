//! Reads the host's current network state with rtnetlink dumps. Where it can, the kernel filters out Service IPs and their routes.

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

/// Which interface addresses a snapshot includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Addresses {
    /// The addresses of every interface.
    All,
    /// All addresses except those on the named interface. The proxy's dummy interface has thousands.
    NotOn(&'static str),
}

impl Addresses {
    /// The node's own addresses: excludes the Service IPs that an IPVS proxy binds to `kube-ipvs0`.
    pub const OF_NODE: Self = Self::NotOn("kube-ipvs0");

    pub(crate) fn skips(self, link: &Link) -> bool {
        matches!(self, Self::NotOn(name) if name == link.name)
    }

    /// Looks up the index of the interface whose addresses this filter excludes, such as `kube-ipvs0`.
    pub fn skipped(self, snapshot: &HostSnapshot) -> Option<u32> {
        let link = snapshot.iter().find(|link| self.skips(link));
        link.map(|link| link.index)
    }
}

/// Whether a snapshot includes gateways. Finding them makes the kernel walk all routes, including Service routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gateways {
    /// Gateways are read from routes and nexthop objects.
    Followed,
    /// No routes are read, so the snapshot has no gateways.
    Ignored,
}

/// Dumps the network state of the namespace in which the reader was opened.
#[derive(Debug)]
pub struct Reader {
    channel: Channel,
    filters_dumps: bool,
}

impl Reader {
    /// Opens an rtnetlink socket in the calling thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let mut socket = NetlinkSocket::open(NETLINK_ROUTE, false)?;
        Ok(Self {
            filters_dumps: socket.filter_dumps(),
            channel: Channel::new(socket, "rtnetlink").yielding(),
        })
    }

    /// Reads one snapshot of the host's network state over a temporary rtnetlink socket.
    pub async fn once(addresses: Addresses, gateways: Gateways) -> io::Result<HostSnapshot> {
        let read = async { Self::open()?.snapshot(addresses, gateways).await };
        read.await.map_err(|error| {
            io::Error::other(format!(
                "cannot read the network interfaces over rtnetlink: {error}"
            ))
        })
    }

    /// Dumps the interfaces, the selected addresses and, if requested, the gateways.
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

    /// The indexes of all tunnel interfaces, such as VXLAN and WireGuard.
    pub async fn tunnels(&mut self) -> io::Result<BTreeSet<u32>> {
        let (mut all, request) = (BTreeSet::new(), link_request());
        let dump = self.dump(request, |payload| {
            all.extend(decode::tunnel(payload)?);
            Ok(())
        });
        dump.await?;
        Ok(all)
    }

    /// The ARP and NDP entries that were resolved and have not failed since.
    pub async fn neighbours(&mut self) -> io::Result<Vec<Neighbour>> {
        let (mut all, request) = (Vec::new(), [0; decode::NEIGHBOUR_HEADER_BYTES]);
        let dump = self.dump(
            header_only_request(libc::RTM_GETNEIGH, request),
            |payload| {
                all.extend(decode::neighbour(payload)?);
                Ok(())
            },
        );
        dump.await?;
        Ok(all)
    }

    async fn addresses(&mut self, which: Addresses, into: &mut HostSnapshot) -> io::Result<()> {
        let skipped = which.skipped(into);
        let indexes = if skipped.is_some() && self.filters_dumps {
            let others = into.iter().filter(|link| !which.skips(link));
            others.map(|link| link.index).collect()
        } else {
            // Interface index 0 makes the netlink dump cover all interfaces.
            vec![0]
        };
        for index in indexes {
            for family in FAMILIES {
                let mut request = [0; ADDRESS_HEADER_BYTES];
                request[0] = family;
                request[4..].copy_from_slice(&index.to_ne_bytes());
                let dump = self.dump(header_only_request(libc::RTM_GETADDR, request), |payload| {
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
            let dump = self.dump(
                header_only_request(libc::RTM_GETROUTE, request),
                |payload| {
                    let gateways = decode::gateways(payload)?;
                    into.extend(gateways.into_iter().map(LinkChange::Gateway));
                    Ok(())
                },
            );
            unless_absent(dump.await)?;
        }
        let request = [0; decode::NEXTHOP_HEADER_BYTES];
        let dump = self.dump(header_only_request(RTM_GETNEXTHOP, request), |payload| {
            into.extend(decode::nexthop(payload)?.map(LinkChange::Gateway));
            Ok(())
        });
        // Linux before 5.3 rejects `RTM_GETNEXTHOP`, and has no nexthop objects.
        match dump.await {
            Err(refusal) if refusal.raw_os_error().is_some() => Ok(()),
            result => result,
        }
    }

    /// Runs an rtnetlink dump and calls `each` with every reply's payload. A dump interrupted by a change may skip an entry, so the dump is
    /// repeated, and `each` may see duplicates. If all attempts are interrupted, their union is the result.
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

/// Builds a dump request for all links. The kernel sizes its buffer for the largest message only if `IFLA_EXT_MASK` is set (`rtnl_calcit`).
/// Without it, the dump stops at an interface with hundreds of alternative names.
fn link_request() -> RawMessage<LINK_HEADER_BYTES> {
    let mask = Block::of(|b| b.put(libc::IFLA_EXT_MASK, &RTEXT_FILTER_SKIP_STATS.to_ne_bytes()));
    RawMessage(libc::RTM_GETLINK, [0; LINK_HEADER_BYTES], mask)
}

/// Builds a netlink request without attributes.
fn header_only_request<const N: usize>(kind: u16, header: [u8; N]) -> RawMessage<N> {
    RawMessage(kind, header, Block::default())
}

/// Ignores the dump errors for an interface that was just deleted, and for a kernel without IPv6.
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
