//! The addresses of this machine's interfaces, kept up to date.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use ferrolb_speaker::link::Links;
use ferrolb_speaker::link::monitor::{Addresses, Gateways, Monitor};
use tokio::sync::watch;

/// How long changes are collected. An interface that comes or goes causes several.
const GATHER: Duration = Duration::from_millis(100);

/// Follows the addresses, without those of Services.
pub(crate) async fn watch() -> io::Result<watch::Receiver<BTreeSet<IpAddr>>> {
    let (mut monitor, mut links) = Monitor::start(Addresses::OF_NODE, Gateways::Ignored).await?;
    let (tell, addresses) = watch::channel(own(&links));
    tokio::spawn(async move {
        while let Some(change) = monitor.next().await {
            let mut changed = links.apply(change);
            let end = tokio::time::Instant::now() + GATHER;
            while let Ok(Some(change)) = tokio::time::timeout_at(end, monitor.next()).await {
                changed |= links.apply(change);
            }
            if changed {
                let now = own(&links);
                tell.send_if_modified(|before| {
                    let changed = *before != now;
                    *before = now;
                    changed
                });
            }
            if tell.is_closed() {
                return;
            }
        }
    });
    Ok(addresses)
}

fn own(links: &Links) -> BTreeSet<IpAddr> {
    let addresses = links.iter().flat_map(|link| links.addresses(link.index));
    addresses.map(|address| address.net.addr()).collect()
}

/// The addresses from which this machine sends by its default routes, IPv4 first. Connecting a datagram socket only looks up the
/// route.
pub(crate) fn routed() -> Vec<IpAddr> {
    let from = |any: IpAddr, far: IpAddr| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((far, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    // The networks for documentation (RFC 5737, RFC 3849) belong to nobody, so only a default route leads there.
    let v4 = from(
        Ipv4Addr::UNSPECIFIED.into(),
        Ipv4Addr::new(203, 0, 113, 1).into(),
    );
    let far = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    let v6 = from(Ipv6Addr::UNSPECIFIED.into(), far.into());
    v4.into_iter().chain(v6).collect()
}
