//! The threads that delete stale conntrack entries.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;
use ferrolb_api::wait::until;

use super::stale::{DNS_IDLE_SECONDS, StaleEntries};
use crate::linux::conntrack::{Filter, Flows, Requests, lock};
use crate::linux::sysctl::of_conntrack;

/// The order of conntrack searches. UDP comes first, because its clients get no answer until their stale entries are deleted.
pub(super) const PROTOCOLS: [Protocol; 3] = [Protocol::Udp, Protocol::Sctp, Protocol::Tcp];

/// The pause between conntrack searches for unanswered SYNs, so that the many syncs after a node failure share a few searches.
const URGENT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(mut flows: Flows, stale: &Mutex<StaleEntries>, mut requests: Requests) {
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
            let mut draining = Vec::new();
            let ended = flows.end(Filter::To(protocol, &search.servers), |entry| {
                let stale = lock(stale);
                if stale.needs_short_timeout(entry) {
                    draining.push(entry.identity());
                }
                stale.contains(protocol, &entry.flow)
            });
            let has_worked = ended.await;
            flows.expire_if_idle(&draining, DNS_IDLE_SECONDS).await;
            let entries = of_conntrack("count").unwrap_or(0);
            lock(stale).finish(search, has_worked, entries, Instant::now());
        }
    }
}

/// Deletes stale unanswered SYNs before their clients retransmit them. The kernel lists only unanswered entries, so a search is quick
/// on a busy node too. [`run`] checks the same entries later, which covers a failed search.
pub(super) async fn run_urgent(
    mut flows: Flows,
    stale: &Mutex<StaleEntries>,
    mut requests: Requests,
) {
    loop {
        requests.next().await;
        let ended = flows.end(Filter::UnansweredTcp, |entry| {
            lock(stale).contains(Protocol::Tcp, &entry.flow)
        });
        ended.await;
        tokio::time::sleep(URGENT_PAUSE).await;
    }
}
