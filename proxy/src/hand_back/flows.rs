//! Counts the flows of outside clients in conntrack. That takes as long as the table is large, so it happens on a thread of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::view::Protocol;
use ferrolb_host::route;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::kernel::KernelError;
use crate::kernel::flows::{Ended, Flows};
use crate::meter::Meter;

/// The routes to so many clients are looked up in one count. Further ones count as outside.
const MAX_ROUTE_LOOKUPS: usize = 4096;

/// How many flows each address has. Those without any are left out.
pub type Counts = Result<BTreeMap<IpAddr, usize>, KernelError>;

/// Begins to count the flows of all protocols that clients outside this node have to these addresses.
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
    let mut known = BTreeMap::new();
    let is_counted = move |server, client| {
        if !addresses.contains(&server) {
            return false;
        }
        if known.len() < MAX_ROUTE_LOOKUPS {
            known
                .entry(client)
                .or_insert_with(|| is_outside(client, &lans));
        }
        known.get(&client) != Some(&false)
    };
    let count = async move {
        Flows::open(Meter::default())?
            .count(protocols, ended, is_counted)
            .await
    };
    spawn_blocking(|| Handle::current().block_on(count))
}

/// The node and its pods never send through the owner of an address.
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
