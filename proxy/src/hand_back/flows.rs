//! Counts external clients' flows in conntrack. A dump takes time proportional to the table's size, so it runs on its own thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::view::Protocol;
use ferrolb_host::route;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::linux::KernelError;
use crate::linux::conntrack::{Dump, Filter, Flows, Phase};

/// The maximum number of route lookups per conntrack scan to tell local pods from external clients. Further clients count as external.
const MAX_ROUTE_LOOKUPS: usize = 4096;

/// The number of flows per VIP. VIPs without flows are omitted.
pub type Counts = Result<BTreeMap<IpAddr, usize>, KernelError>;

/// Whether counting deletes the conntrack entries of connections that have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    Stay,
    /// Delete the conntrack entries of ended connections. Otherwise this node would capture the segments of a later connection from the
    /// same client port, which another node serves.
    Delete,
}

/// Starts counting the TCP, UDP and SCTP flows from clients outside this node to these VIPs.
pub fn count(addresses: BTreeSet<IpAddr>, lans: Arc<Lans>) -> JoinHandle<Counts> {
    start(
        addresses,
        lans,
        &[Protocol::Tcp, Protocol::Udp, Protocol::Sctp],
        Ended::Stay,
    )
}

pub(super) fn start(
    addresses: BTreeSet<IpAddr>,
    lans: Arc<Lans>,
    protocols: &'static [Protocol],
    ended: Ended,
) -> JoinHandle<Counts> {
    let count = async move {
        let (mut flows, mut is_outside) = (Flows::open(())?, outside_clients(&lans));
        let (mut counts, mut deletions) = (BTreeMap::new(), Vec::new());
        let dump = match ended {
            Ended::Stay => Dump::Shared,
            Ended::Delete => Dump::Private,
        };
        let listed = flows.list(dump, Filter::All, |entry| {
            let address = entry.flow.server.ip();
            if !protocols.contains(&entry.protocol)
                || !addresses.contains(&address)
                || !is_outside(entry.flow.client.ip())
            {
                return;
            }
            match (entry.phase, ended) {
                (Phase::Ended, Ended::Delete) => deletions.push(entry.identity()),
                (Phase::Ended, Ended::Stay) => {}
                _ => *counts.entry(address).or_default() += 1,
            }
        });
        listed.await?;
        // Ignore a failed deletion: the conntrack entry of an ended connection expires within two minutes anyway.
        let _ = flows.delete(&deletions).await;
        Ok(counts)
    };
    spawn_blocking(|| Handle::current().block_on(count))
}

/// Returns a predicate for whether a client is outside this node. The predicate caches routes, so use it for one conntrack dump only.
pub(crate) fn outside_clients(lans: &Lans) -> impl FnMut(IpAddr) -> bool {
    let mut known = BTreeMap::new();
    move |client| {
        if known.len() < MAX_ROUTE_LOOKUPS {
            return *known
                .entry(client)
                .or_insert_with(|| is_outside(client, lans));
        }
        known.get(&client) != Some(&false)
    }
}

/// Whether a client is neither this node nor one of its pods. Local clients never send through a VIP's owner.
fn is_outside(client: IpAddr, lans: &Lans) -> bool {
    let Ok(Some(route)) = route::get(client, None) else {
        return true;
    };
    let is_on_a_lan = lans
        .interfaces
        .iter()
        .any(|lan| lan.index == route.interface);
    !route.is_local && (is_on_a_lan || route.gateway.is_some() || route.prefix_len == 0)
}
