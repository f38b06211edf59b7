//! Monitors rtnetlink notifications. The monitor subscribes before it dumps, so no change is missed; duplicates are harmless. A full resync
//! runs every minute, and soon after link or address notifications are lost. A removed gateway is kept until the next resync.
//!
//! Carrier events are never delayed: routes have their own socket and queue, and notifications are still delivered during a resync.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::OptionFuture;
use netlink_sys::protocols::NETLINK_ROUTE;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::netlink::Subscription;
use crate::reader::{Addresses, Gateways, Reader};
use crate::snapshot::{HostSnapshot, LinkChange};
use crate::{bpf, decode};

const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before a resync after lost notifications, because losses come in bursts.
const RESYNC_DELAY: Duration = Duration::from_secs(1);
/// The cap on the resync delay, which doubles after each failed resync.
const MAX_RESYNC_DELAY: Duration = Duration::from_secs(10);
/// How long [`watch()`] batches changes. Adding or removing an interface causes several.
const DEBOUNCE: Duration = Duration::from_millis(100);

const LINK_GROUPS: [u32; 3] = [
    libc::RTNLGRP_LINK,
    libc::RTNLGRP_IPV4_IFADDR,
    libc::RTNLGRP_IPV6_IFADDR,
];
const ROUTE_GROUPS: [u32; 3] = [
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV6_ROUTE,
    libc::RTNLGRP_NEXTHOP,
];

/// A stream of changes to a [`HostSnapshot`].
#[derive(Debug)]
pub struct Monitor {
    links: UnboundedReceiver<LinkChange>,
    gateways: UnboundedReceiver<LinkChange>,
    task: JoinHandle<()>,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Monitor {
    /// Subscribes to rtnetlink notifications. Returns the monitor and the initial snapshot that its changes apply to.
    pub async fn start(
        addresses: Addresses,
        gateways: Gateways,
    ) -> io::Result<(Self, HostSnapshot)> {
        let filter = match addresses {
            Addresses::All => Vec::new(),
            Addresses::NotOn(name) => bpf::without_addresses_on(name),
        };
        let links = Subscription::open(NETLINK_ROUTE, &LINK_GROUPS, &filter)?;
        let subscribe =
            |groups| Subscription::open(NETLINK_ROUTE, groups, &bpf::WITHOUT_LOCAL_ROUTES);
        let routes = match gateways {
            // Linux before 5.3 may reject the nexthop multicast group.
            Gateways::Followed => {
                subscribe(&ROUTE_GROUPS).or_else(|_| subscribe(&ROUTE_GROUPS[..2]))
            }
            Gateways::Ignored => subscribe(&[]),
        }?;
        let snapshot = Reader::once(addresses, gateways).await?;
        let (to_links, link_changes) = unbounded_channel();
        let (to_gateways, gateway_changes) = unbounded_channel();
        let relay = Relay {
            addresses,
            skipped: addresses.skipped(&snapshot),
            gateways: snapshot.gateways().clone(),
            during_resync: None,
            to_links,
            to_gateways,
        };
        let monitor = Self {
            links: link_changes,
            gateways: gateway_changes,
            task: tokio::spawn(follow(links, routes, (addresses, gateways), relay)),
        };
        Ok((monitor, snapshot))
    }

    /// Waits for the next interface, address or gateway change. `None` when the monitor has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<LinkChange> {
        tokio::select! {
            biased;
            change = self.links.recv() => change,
            change = self.gateways.recv() => change,
        }
    }
}

/// Publishes a view of the host's network state, such as [`HostSnapshot::ips`], whenever that view changes.
pub async fn watch<T: PartialEq + Send + Sync + 'static>(
    addresses: Addresses,
    gateways: Gateways,
    view: fn(&HostSnapshot) -> T,
) -> io::Result<watch::Receiver<T>> {
    let (mut monitor, mut snapshot) = Monitor::start(addresses, gateways).await?;
    let (sender, receiver) = watch::channel(view(&snapshot));
    tokio::spawn(async move {
        while !sender.is_closed()
            && let Some(change) = monitor.next().await
        {
            let mut changed = snapshot.apply(change);
            let end = Instant::now() + DEBOUNCE;
            while let Ok(Some(change)) = timeout_at(end, monitor.next()).await {
                changed |= snapshot.apply(change);
            }
            let now = changed.then(|| view(&snapshot));
            if let Some(now) = now.filter(|now| *now != *sender.borrow()) {
                sender.send_replace(now);
            }
        }
    });
    Ok(receiver)
}

/// Waits for the next rtnetlink datagram and decodes its changes. Cancel safe.
async fn receive(subscription: &mut Subscription) -> io::Result<Vec<LinkChange>> {
    // A flood of notifications must not starve the thread's other tasks.
    tokio::task::coop::consume_budget().await;
    let mut changes = Vec::new();
    let mut each = |kind, payload: &[u8]| {
        changes.extend(decode::notification(kind, payload)?);
        Ok(())
    };
    while !subscription.try_receive(&mut each)? {
        subscription.readable().await;
    }
    Ok(changes)
}

async fn follow(
    mut links: Subscription,
    mut routes: Subscription,
    (addresses, gateways): (Addresses, Gateways),
    mut relay: Relay,
) {
    let mut resync = None;
    let (mut resync_at, mut delay) = (Instant::now() + RESYNC_INTERVAL, RESYNC_DELAY);
    loop {
        tokio::select! {
            // Notifications queued before an overflow are older than the resync, so drain them before it starts.
            biased;
            changes = receive(&mut links) => match changes {
                Ok(changes) => relay.notified(changes),
                Err(_) => resync_at = resync_at.min(Instant::now() + delay),
            },
            () = sleep_until(resync_at), if resync.is_none() => {
                resync_at = Instant::now() + RESYNC_INTERVAL;
                resync = Some(Box::pin(Reader::once(addresses, gateways)));
                relay.begin_resync();
            }
            Some(read) = OptionFuture::from(resync.as_mut()) => {
                resync = None;
                if let Err(error) = &read {
                    tracing::warn!("{error}; trying again in {delay:?}");
                    resync_at = Instant::now() + delay;
                }
                delay = if read.is_ok() { RESYNC_DELAY } else { MAX_RESYNC_DELAY.min(2 * delay) };
                relay.end_resync(read.ok());
            }
            // Lost route notifications trigger no resync: on a router, the next burst would arrive before the route dump finished.
            changes = receive(&mut routes) => relay.notified(changes.unwrap_or_default()),
        }
    }
}

/// Filters the interface, address and gateway changes that reach the [`Monitor`]. Does no I/O.
struct Relay {
    addresses: Addresses,
    /// The index of the interface whose address changes are not delivered. Needed for IPv6: the BPF socket filter drops only IPv4 changes.
    skipped: Option<u32>,
    /// The gateway IPs reported since the last netlink dump began. Suppresses duplicates, because many routes share a gateway.
    gateways: BTreeSet<IpAddr>,
    /// The interface, address and gateway changes delivered while a netlink dump runs. They are replayed onto the dump, which may be older.
    during_resync: Option<Vec<LinkChange>>,
    to_links: UnboundedSender<LinkChange>,
    to_gateways: UnboundedSender<LinkChange>,
}

impl Relay {
    fn notified(&mut self, changes: Vec<LinkChange>) {
        for change in changes {
            let mut queue = &self.to_links;
            match &change {
                LinkChange::Link(link) if self.addresses.skips(link) => {
                    self.skipped = Some(link.index);
                }
                LinkChange::Address(on, _) | LinkChange::AddressGone(on, _)
                    if self.skipped == Some(*on) =>
                {
                    continue;
                }
                LinkChange::Gateway(ip) if self.gateways.insert(*ip) => queue = &self.to_gateways,
                LinkChange::Gateway(_) => continue,
                _ => {}
            }
            if let Some(passed) = &mut self.during_resync {
                passed.push(change.clone());
            }
            // Ignore a closed channel: dropping the `Monitor` aborts this task.
            _ = queue.send(change);
        }
    }

    fn begin_resync(&mut self) {
        self.gateways.clear();
        self.during_resync = Some(Vec::new());
    }

    fn end_resync(&mut self, read: Option<HostSnapshot>) {
        let passed = self.during_resync.take().unwrap_or_default();
        if let Some(mut snapshot) = read {
            snapshot.extend(passed);
            self.skipped = self.addresses.skipped(&snapshot);
            _ = self.to_links.send(LinkChange::All(snapshot));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::snapshot::tests::{link, snapshot};

    #[test]
    fn a_resync_neither_delays_nor_undoes_a_change_and_gateways_wait_in_their_own_queue() {
        let (to_links, mut links) = unbounded_channel();
        let (to_gateways, gateways) = unbounded_channel();
        let mut relay = Relay {
            addresses: Addresses::OF_NODE,
            skipped: None,
            gateways: BTreeSet::new(),
            during_resync: None,
            to_links,
            to_gateways,
        };
        let gateway = LinkChange::Gateway([192, 0, 2, 1].into());
        relay.notified(vec![gateway.clone(); 3]);
        assert_eq!(gateways.len(), 1);

        relay.begin_resync();
        let mut stale = snapshot([link(2, "eth0")]);
        let changes = vec![gateway, LinkChange::LinkGone(2)];
        relay.notified(changes.clone());
        assert_eq!(links.try_recv(), Ok(LinkChange::LinkGone(2)));
        relay.end_resync(Some(stale.clone()));
        stale.extend(changes);
        assert_eq!(links.try_recv(), Ok(LinkChange::All(stale)));
    }
}
