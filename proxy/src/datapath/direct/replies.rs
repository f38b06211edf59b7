//! Whether this node can answer the clients that are steered to it. Lost connections alone do not show that, because a NetworkPolicy or
//! forged source addresses lose some too. Nor does a route that leads off the LAN, which may work. Both together do, if no connection
//! succeeds by that route. Pure.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use crate::kernel::direct::{Connection, Phase, Records, WayBack};
use crate::plan::FrontKey;

/// The routes of no more clients of each kind are looked up.
const MAX_SAMPLED_CLIENTS: usize = 32;
/// So many handshakes that wait for their clients are no coincidence.
const MIN_HALF_OPEN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Completed,
    HalfOpen,
    /// A flow of UDP, or a connection that has not reached conntrack.
    Unknown,
}

/// A client that cannot be answered. `way_back` is `None` for one whose replies leave by the LAN. `completed` keeps the hashes of the
/// connections that had completed at the last call: the route may have changed since they did.
pub(super) fn unanswerable(
    completed: &mut Vec<u64>,
    records: &Records,
    tracked: &BTreeMap<Connection, Phase>,
    way_back: impl Fn(FrontKey, IpAddr) -> Option<WayBack>,
) -> Option<IpAddr> {
    let before = std::mem::take(completed);
    let known = tracked
        .iter()
        .filter_map(|(connection, phase)| match phase {
            Phase::Unanswered => None,
            Phase::HalfOpen => Some((connection, Fate::HalfOpen)),
            _ => {
                let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(connection);
                completed.push(hash);
                before
                    .binary_search(&hash)
                    .is_err()
                    .then_some((connection, Fate::Completed))
            }
        });
    let others = records
        .flows
        .iter()
        .filter(|flow| !tracked.contains_key(flow));
    let mut samples = BTreeMap::<Fate, BTreeMap<IpAddr, (FrontKey, usize)>>::new();
    for ((front, client), fate) in known.chain(others.map(|flow| (flow, Fate::Unknown))) {
        let clients = samples.entry(fate).or_default();
        if clients.len() < MAX_SAMPLED_CLIENTS || clients.contains_key(&client.ip()) {
            clients.entry(client.ip()).or_insert((*front, 0)).1 += 1;
        }
    }
    completed.sort_unstable();
    samples.keys().find(|fate| **fate != Fate::Completed)?;
    // By the interface of the replies: how many connections count as lost, unless one has completed.
    let mut lost = BTreeMap::<_, Option<usize>>::new();
    for (fate, clients) in samples {
        for (client, (front, count)) in clients {
            let Some(way) = way_back(front, client) else {
                continue;
            };
            let lost = lost
                .entry((client.is_ipv4(), way.interface))
                .or_insert(Some(0));
            *lost = match fate {
                Fate::Completed => None,
                Fate::HalfOpen => lost.map(|lost| lost + count),
                Fate::Unknown => lost.map(|lost| {
                    if way.fails_rp_filter {
                        MIN_HALF_OPEN
                    } else {
                        lost
                    }
                }),
            };
            if *lost >= Some(MIN_HALF_OPEN) {
                return Some(client);
            }
        }
    }
    None
}
