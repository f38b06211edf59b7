//! What the virtual servers of the nftables datapath carry. Conntrack counts the packets of each connection, which costs them less than a
//! rule would. A task adds up the connections that end, of which the kernel tells it, and those that are open, which it lists on request.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::flows::{Counted, Flows};
use super::netlink::{NetlinkSocket, Subscription, refused};
use super::{KernelError, VirtualServerId};
use crate::inspections::Inspections;
use crate::meter::Meter;
use crate::traffic::Traffic;

/// `NFNLGRP_CONNTRACK_DESTROY`.
const ENDED_GROUP: u32 = 3;
/// The events are collected at this interval. Waking up for each would cost a connection more than the event does.
const COLLECT_INTERVAL: Duration = Duration::from_millis(500);
/// Room for about 50,000 events: the kernel removes expired entries in bursts. It takes memory only for those that wait.
const EVENT_BUFFER_BYTES: usize = 32 << 20;
/// More are not collected at once, so that a flood cannot keep a processor.
const MAX_EVENTS_PER_INTERVAL: usize = 100_000;
/// The pause after a listing of the open connections is so many times as long as it took.
const PAUSE_PER_LISTING_TIME: u32 = 20;
/// How long changes of Services may wait for a listing. If it takes longer, its result is in the next reading.
const MAX_LISTING_WAIT: Duration = Duration::from_millis(100);

/// The sums, and what they contain of each open connection. Pure.
#[derive(Debug, Default)]
struct Ledger {
    sums: BTreeMap<VirtualServerId, Traffic>,
    /// As of the last listing. `None`: there was none.
    open: Option<HashMap<u64, Traffic>>,
    /// Those of the listing before it that it lacked. Their events may be on the way.
    vanished: HashMap<u64, Traffic>,
}

impl Ledger {
    fn add(&mut self, connection: &Counted) {
        let open = self
            .open
            .as_mut()
            .and_then(|open| open.remove(&connection.id));
        let before = open.or_else(|| self.vanished.remove(&connection.id));
        let sum = self.sums.entry(connection.server).or_default();
        *sum = sum.and(connection.traffic.since(before.unwrap_or_default()));
    }

    /// Takes in all open connections. What those of the first listing have carried belongs to the metrics of an earlier agent.
    fn list(&mut self, all: &[Counted]) {
        let mut open = HashMap::with_capacity(all.len());
        for connection in all {
            if open.insert(connection.id, connection.traffic).is_none() && self.open.is_some() {
                self.add(connection);
            }
        }
        self.vanished = self.open.replace(open).unwrap_or_default();
    }
}

fn lock(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The handle of the task, which ends with it.
#[derive(Debug)]
pub(super) struct Accounting {
    ledger: Arc<Mutex<Ledger>>,
    listings: Inspections,
    task: JoinHandle<()>,
}

impl Accounting {
    pub(super) fn start(meter: Meter) -> Result<Self, KernelError> {
        let ended = Subscription::open(NETLINK_NETFILTER, ENDED_GROUP, EVENT_BUFFER_BYTES);
        let ended = ended.map_err(|error| refused("follow the connections that end", error))?;
        let (ledger, listings) = (Arc::default(), Inspections::default());
        let task = count(
            Flows::open(meter)?,
            ended,
            Arc::clone(&ledger),
            listings.clone(),
        );
        let task = tokio::spawn(task);
        listings.ask();
        Ok(Self {
            ledger,
            listings,
            task,
        })
    }

    /// What each virtual server has carried since the start.
    pub(super) async fn read(&self) -> BTreeMap<VirtualServerId, Traffic> {
        let _ = timeout(MAX_LISTING_WAIT, self.listings.fresh()).await;
        lock(&self.ledger).sums.clone()
    }

    /// Forgets the virtual servers that are gone, and what the rules of others translate.
    pub(super) fn retain(&self, exists: impl Fn(&VirtualServerId) -> bool) {
        lock(&self.ledger).sums.retain(|id, _| exists(id));
    }
}

impl Drop for Accounting {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn count(
    mut flows: Flows<NetlinkSocket>,
    mut ended: Subscription,
    ledger: Arc<Mutex<Ledger>>,
    listings: Inspections,
) {
    let (mut next_listing, mut has_warned) = (Instant::now(), false);
    loop {
        let is_asked = timeout(COLLECT_INTERVAL, listings.asked()).await.is_ok();
        let mut failure = None;
        for _ in 0..MAX_EVENTS_PER_INTERVAL {
            match ended.next() {
                Ok(None) => break,
                Ok(Some(entry)) => {
                    if let Ok(Some(connection)) = Counted::read(entry) {
                        lock(&ledger).add(&connection);
                    }
                }
                Err(error) => failure = Some(error.to_string()),
            }
            tokio::task::coop::consume_budget().await;
        }
        let began = Instant::now();
        if is_asked && began >= next_listing {
            match flows.counted().await {
                Ok(all) => lock(&ledger).list(&all),
                Err(error) => failure = Some(error.to_string()),
            }
            next_listing = began + began.elapsed() * PAUSE_PER_LISTING_TIME;
        }
        if is_asked {
            listings.end();
        }
        if let Some(error) = failure.filter(|_| !has_warned) {
            has_warned = true;
            tracing::warn!(%error, "the metrics of the Services' traffic miss some connections");
        }
    }
}

#[cfg(test)]
mod tests {
    use ferrolb_api::Family;

    use super::*;

    const SERVER: VirtualServerId = VirtualServerId::Fwmark {
        mark: 1,
        family: Family::V4,
    };

    fn connection(id: u64, packets_in: u64) -> Counted {
        let traffic = Traffic {
            connections: 1,
            packets_in,
            ..Traffic::default()
        };
        Counted {
            id,
            server: SERVER,
            traffic,
        }
    }

    #[test]
    fn each_connection_and_packet_counts_once_whether_it_is_listed_ends_or_both() {
        let mut ledger = Ledger::default();
        let sum = |ledger: &Ledger| {
            ledger
                .sums
                .get(&SERVER)
                .map(|t| (t.connections, t.packets_in))
        };
        ledger.list(&[connection(1, 1000)]);
        assert_eq!(sum(&ledger), None, "that was before the start");
        ledger.add(&connection(2, 10));
        ledger.list(&[
            connection(1, 1001),
            connection(3, 100),
            connection(3, 100),
            connection(4, 5),
        ]);
        assert_eq!(sum(&ledger), Some((3, 116)));
        // The third ends just before this listing, and the end of the fourth is never heard of.
        ledger.list(&[connection(1, 1001)]);
        ledger.add(&connection(3, 102));
        ledger.add(&connection(1, 1002));
        assert_eq!(sum(&ledger), Some((3, 119)));
        ledger.list(&[]);
        assert!(ledger.vanished.is_empty() && ledger.open.is_some_and(|open| open.is_empty()));
    }
}
