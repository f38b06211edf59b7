//! The thread that deletes stale entries, and restores the flows of a node that has come back.

use std::sync::Mutex;
use std::time::Instant;

use ferrolb_api::view::Protocol;
use ferrolb_api::wait::until;

use super::stale::{Allowed, StaleEntries};
use crate::linux::conntrack::{Entry, Flows, Requests, lock};
use crate::linux::sysctl::of_conntrack;

/// The order of searches. UDP comes first, because its clients get no answer until their stale entries are deleted.
pub(super) const PROTOCOLS: [Protocol; 3] = [Protocol::Udp, Protocol::Sctp, Protocol::Tcp];

pub(super) async fn run(mut flows: Flows, stale: &Mutex<StaleEntries>, mut requests: Requests) {
    let mut saved = Vec::new();
    loop {
        let next = lock(stale).next_search(Instant::now());
        let _asked = tokio::select! {
            biased;
            asked = requests.next() => asked,
            () = until(next) => Vec::new(),
        };
        for protocol in PROTOCOLS {
            let Some(search) = lock(stale).begin(protocol, Instant::now()) else {
                continue;
            };
            flows.restore(&take_returned(&mut saved, stale)).await;
            let ended = flows.end(protocol, &search.servers, |entry| {
                let stale = lock(stale);
                let is_stale = stale.contains(protocol, &entry.flow);
                if is_stale
                    && stale
                        .allowed(entry.front())
                        .is_some_and(|allowed| may_return(entry, allowed))
                {
                    saved.push((*entry, Instant::now()));
                }
                is_stale
            });
            let has_worked = ended.await;
            let entries = of_conntrack("count").unwrap_or(0);
            lock(stale).finish(search, has_worked, entries, Instant::now());
        }
    }
}

/// Whether to save an entry, so that it can be restored when its endpoint's node is back. IPVS keeps its own record of a flow, so only DNAT
/// entries are saved.
fn may_return(entry: &Entry, allowed: &Allowed) -> bool {
    let flow = &entry.flow;
    entry.protocol == Protocol::Udp
        && flow.is_dnat
        && flow.is_answered
        && allowed.left_out.contains(&flow.endpoint)
}

/// Takes the saved flows whose endpoints serve again, and forgets those whose endpoints are gone.
fn take_returned(
    saved: &mut Vec<(Entry, Instant)>,
    stale: &Mutex<StaleEntries>,
) -> Vec<(Entry, Instant)> {
    let mut returned = Vec::new();
    saved.retain(|(entry, listed)| match lock(stale).allowed(entry.front()) {
        None => true,
        Some(allowed) if allowed.has(&entry.flow) => {
            returned.push((*entry, *listed));
            false
        }
        Some(allowed) => may_return(entry, allowed),
    });
    saved.shrink_to_fit();
    returned
}
