//! Follows the kernel's interfaces and addresses over rtnetlink(7). It subscribes first and dumps second, so no change in between
//! is lost; repeated changes do no harm. It only translates; `state` keeps the result. A gateway that is gone counts until the next
//! full reading, because other routes may still have it.
//!
//! If a connection ends or leaves a dump unanswered, a new connection replaces it and everything is read again.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use ferrolb_api::Backoff;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteType};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::sys::AsyncSocket;
use rtnetlink::{Handle, MulticastGroup, new_multicast_connection};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::message::{address, gateways, link, translate};
use super::nexthop::{self, Nexthops};
use super::sieve::{UNICAST_ONLY, without_addresses_on};
use super::socket::attach;
use super::state::{Link, LinkChange, Links};

/// How often everything is read again.
const AUDIT: Duration = Duration::from_secs(60);
/// How soon that happens if reports were lost, or if a route uses a new nexthop object. Both come in bursts.
const SOON: Duration = Duration::from_secs(1);
/// The longest wait for all answers to a dump.
const PATIENCE: Duration = Duration::from_secs(5);
/// The delay between attempts to reconnect.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// Which addresses a monitor follows.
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

    fn skips(self, link: &Link) -> bool {
        matches!(self, Self::NotOn(name) if name == link.name)
    }
}

/// Whether a monitor follows the gateways too. To find them, the kernel walks all routes, also those of the Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gateways {
    /// It does.
    Followed,
    /// It reads no route.
    Ignored,
}

/// The interface monitor.
#[derive(Debug)]
pub struct Monitor {
    changes: mpsc::Receiver<LinkChange>,
    task: JoinHandle<()>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Monitor {
    /// Subscribes and reads all interfaces. Needs no privileges.
    pub async fn start(addresses: Addresses, gateways: Gateways) -> io::Result<(Self, Links)> {
        let (connection, links) = Connection::open(addresses, gateways).await?;
        let (sender, changes) = mpsc::channel(64);
        let task = tokio::spawn(follow(connection, sender));
        let monitor = Self { changes, task };
        Ok((monitor, links))
    }

    /// The next change. `None` when the monitor has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<LinkChange> {
        self.changes.recv().await
    }
}

/// What the kernel reports.
enum News {
    Change(LinkChange),
    /// A route uses the nexthop object with this id, and does not name its gateway.
    Nexthop(u32),
    /// The socket for interfaces and addresses was full (ENOBUFS, netlink(7)).
    Lost,
}

impl News {
    fn of_route(attributes: &[RouteAttribute]) -> Vec<Self> {
        let named = gateways(attributes).map(LinkChange::Gateway);
        let mut news: Vec<Self> = named.map(Self::Change).collect();
        if news.is_empty() {
            news.extend(attributes.iter().find_map(|attribute| match attribute {
                RouteAttribute::NhId(id) => Some(Self::Nexthop(*id)),
                _ => None,
            }));
        }
        news
    }
}

/// The rtnetlink sockets and the task that reads them.
struct Connection {
    handle: Handle,
    addresses: Addresses,
    gateways: Gateways,
    /// The index of the interface whose addresses are not followed.
    skipped: Option<u32>,
    /// Whether the kernel filters a dump as the request asks (`NETLINK_GET_STRICT_CHK`, Linux 4.20).
    filters: bool,
    nexthops: Nexthops,
    changes: Pin<Box<dyn Stream<Item = News> + Send>>,
    task: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Subscribes, then reads everything.
    async fn open(addresses: Addresses, gateways: Gateways) -> io::Result<(Self, Links)> {
        let (mut of_links, handle, links) = new_multicast_connection(&[
            MulticastGroup::Link,
            MulticastGroup::Ipv4Ifaddr,
            MulticastGroup::Ipv6Ifaddr,
        ])?;
        let socket = of_links.socket_mut().socket_ref();
        let filters = socket.set_netlink_get_strict_chk(true).is_ok();
        if let Addresses::NotOn(name) = addresses {
            attach(socket, &without_addresses_on(name))?;
        }
        // On a router, routes change all the time. On the same socket, they would crowd out a lost carrier.
        let (mut of_routes, _, routes) = new_multicast_connection(match gateways {
            Gateways::Followed => &[MulticastGroup::Ipv4Route, MulticastGroup::Ipv6Route],
            Gateways::Ignored => &[],
        })?;
        attach(of_routes.socket_mut().socket_ref(), &UNICAST_ONLY)?;
        // On a router, to read all routes again would take longer than the next burst takes to come.
        let routes = routes
            .filter(|(message, _)| ready(!matches!(message.payload, NetlinkPayload::Overrun(_))));
        let changes = stream::select(links, routes).flat_map(|(message, _)| {
            stream::iter(match message.payload {
                NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewRoute(route)) => {
                    News::of_route(&route.attributes)
                }
                NetlinkPayload::InnerMessage(message) => {
                    Vec::from_iter(translate(&message).map(News::Change))
                }
                NetlinkPayload::Overrun(_) => vec![News::Lost],
                _ => Vec::new(),
            })
        });
        let task = tokio::spawn(async {
            tokio::select! {
                () = of_links => {}
                () = of_routes => {}
            }
        });
        let mut connection = Self {
            handle,
            addresses,
            gateways,
            skipped: None,
            filters,
            nexthops: Nexthops::new(),
            changes: Box::pin(changes),
            task,
        };
        let links = connection.read().await?;
        Ok((connection, links))
    }

    async fn read(&mut self) -> io::Result<Links> {
        let mut links = Links::default();
        let read = tokio::time::timeout(PATIENCE, async {
            self.dump(&mut links).await.map_err(io::Error::other)?;
            match self.gateways {
                Gateways::Followed => self.dump_gateways(&mut links).await,
                Gateways::Ignored => Ok(()),
            }
        });
        let cannot = |why: String| {
            io::Error::other(format!(
                "cannot read the network interfaces over rtnetlink: {why}"
            ))
        };
        match read.await {
            Ok(Ok(())) => Ok(links),
            Ok(Err(e)) => Err(cannot(e.to_string())),
            Err(_) => Err(cannot(format!("no answer within {PATIENCE:?}"))),
        }
    }

    async fn dump(&mut self, links: &mut Links) -> Result<(), rtnetlink::Error> {
        let mut found = self.handle.link().get().execute();
        while let Some(message) = found.try_next().await? {
            if let Some(link) = link(&message) {
                links.apply(LinkChange::Link(link));
            }
        }
        self.skipped = links
            .iter()
            .find(|l| self.addresses.skips(l))
            .map(|l| l.index);
        // The index 0 stands for all interfaces.
        let asked = match self.skipped.filter(|_| self.filters) {
            Some(skipped) => links
                .iter()
                .map(|l| l.index)
                .filter(|i| *i != skipped)
                .collect(),
            None => vec![0],
        };
        for index in asked {
            let mut request = self.handle.address().get();
            request.message_mut().header.index = index;
            let mut found = request.execute();
            while let Some(message) = found.next().await {
                let message = match message {
                    // The interface was deleted meanwhile.
                    Err(rtnetlink::Error::NetlinkError(e)) if e.raw_code() == -libc::ENODEV => {
                        break;
                    }
                    message => message?,
                };
                if let Some((index, address)) = address(&message)
                    && self.skipped != Some(index)
                {
                    links.apply(LinkChange::Address(index, address));
                }
            }
        }
        Ok(())
    }

    async fn dump_gateways(&mut self, links: &mut Links) -> io::Result<()> {
        self.nexthops = nexthop::read().await?;
        for gateway in self.nexthops.values().flatten() {
            links.apply(LinkChange::Gateway(*gateway));
        }
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            (request.header.address_family, request.header.kind) = (family, RouteType::Unicast);
            let mut found = Box::pin(self.handle.route().get(request).execute());
            while let Some(message) = found.try_next().await.map_err(io::Error::other)? {
                for gateway in gateways(&message.attributes) {
                    links.apply(LinkChange::Gateway(gateway));
                }
            }
        }
        Ok(())
    }

    /// Reports changes until the connection fails. If a report crosses an audit, the next audit corrects it.
    async fn report(&mut self, sender: &mpsc::Sender<LinkChange>) -> Result<(), Failure> {
        let mut audit = Instant::now() + AUDIT;
        loop {
            let change = tokio::select! {
                news = self.changes.next() => match news.ok_or(Failure::Ended)? {
                    News::Change(change) => change,
                    News::Nexthop(id) if self.nexthops.contains_key(&id) => continue,
                    News::Nexthop(_) | News::Lost => {
                        audit = audit.min(Instant::now() + SOON);
                        continue;
                    }
                },
                () = tokio::time::sleep_until(audit) => {
                    audit = Instant::now() + AUDIT;
                    LinkChange::All(self.read().await.map_err(Failure::Read)?)
                }
            };
            match &change {
                LinkChange::Link(link) if self.addresses.skips(link) => {
                    self.skipped = Some(link.index)
                }
                LinkChange::Address(index, _) | LinkChange::AddressGone(index, _)
                    if self.skipped == Some(*index) =>
                {
                    continue;
                }
                _ => {}
            }
            if sender.send(change).await.is_err() {
                return Ok(());
            }
        }
    }
}

/// Why a connection can't be used any more.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the rtnetlink connection ended")]
    Ended,
    #[error(transparent)]
    Read(io::Error),
}

/// Reports changes over one connection after another, until nobody listens.
async fn follow(mut connection: Connection, sender: mpsc::Sender<LinkChange>) {
    while let Err(failure) = connection.report(&sender).await {
        tracing::warn!(
            "{failure}; reconnecting. Until then, changes of the interfaces are not noticed"
        );
        let mut retries = RETRIES;
        let links = loop {
            tokio::time::sleep(retries.next(0)).await;
            match Connection::open(connection.addresses, connection.gateways).await {
                Ok((fresh, links)) => {
                    connection = fresh;
                    break links;
                }
                Err(error) => tracing::warn!("{error}"),
            }
        };
        if sender.send(LinkChange::All(links)).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use super::*;

    #[tokio::test]
    async fn a_connection_that_ends_is_replaced_and_everything_is_read_again() {
        let (connection, links) = Connection::open(Addresses::All, Gateways::Followed)
            .await
            .unwrap();
        let (sender, mut changes) = mpsc::channel(8);
        // Simulates a message that makes the decoder panic.
        connection.task.abort();
        let task = tokio::spawn(follow(connection, sender));
        let everything = async {
            loop {
                if let Some(LinkChange::All(links)) = changes.recv().await {
                    return links;
                }
            }
        };
        let again = tokio::time::timeout(Duration::from_secs(60), everything);
        let names = |links: &Links| links.iter().map(|l| l.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&again.await.unwrap()), names(&links));
        drop(changes);
        task.abort();
    }

    #[tokio::test]
    async fn the_addresses_of_one_interface_are_left_out() {
        for (addresses, has) in [(Addresses::All, true), (Addresses::NotOn("lo"), false)] {
            let (_, links) = Monitor::start(addresses, Gateways::Ignored).await.unwrap();
            let lo = links.iter().find(|link| link.loopback).unwrap();
            assert_eq!(links.addresses(lo.index).next().is_some(), has);
        }
    }
}
