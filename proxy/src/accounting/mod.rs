//! Counts the outcomes of connections, and the traffic of the nftables datapath's virtual servers. The counts come from conntrack, so
//! packets pass no extra rule. A thread adds up the ended connections from conntrack's events, and lists the open ones on request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::config::Kind;
use crate::datapath::kernel::EndpointOutcomes;
use crate::linux::conntrack::{
    DestroyEvents, Dump, Flows, MIN_PAUSE_PER_LISTING_TIME, Requests, Worker, lock,
};
use crate::linux::ipvs::VirtualServerId;
use crate::linux::sysctl::of_conntrack;
use crate::linux::{KernelError, Traffic};

mod ledger;

use ledger::{Ledger, Totals};

/// The pause after a conntrack dump, per dumped entry. Dumping an entry takes about 3 µs, mostly in the kernel.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(750);
/// The longest pause between conntrack dumps. Only a dump shows replies on long-lived UDP flows, and lost-connection detection waits at
/// most five minutes for such a reply.
const MAX_PAUSE: Duration = Duration::from_secs(200);
/// A dump makes the kernel destroy expired entries, so destroy events are drained each time this many entries have been read.
const MAX_ENTRIES_BETWEEN_COLLECTIONS: u64 = 1024;

/// The handle of the thread that counts Service traffic and connection outcomes from conntrack.
#[derive(Debug)]
pub(crate) struct Accounting {
    totals: Arc<Mutex<Totals>>,
    worker: Worker,
}

impl Accounting {
    /// Starts the accounting thread. If the thread cannot start, or conntrack cannot be opened, logs a warning and returns `None`.
    pub(crate) fn start(datapath: Kind) -> Option<Self> {
        let flows = Flows::open(()).inspect_err(warn).ok()?;
        let ended = flows.destroy_events().inspect_err(warn).ok()?;
        let totals = Arc::<Mutex<Totals>>::default();
        let shared = Arc::clone(&totals);
        let work = async move |requests| count(datapath, flows, ended, &shared, requests).await;
        let worker = Worker::start("accounting", work).inspect_err(warn).ok()?;
        worker.wake();
        Some(Self { totals, worker })
    }

    /// Asks the accounting thread to dump conntrack. With a large conntrack table this returns at once, and the totals follow later.
    pub(crate) async fn list(&self) -> &Self {
        self.worker.wake_and_wait().await;
        self
    }

    /// Each virtual server's total traffic since accounting started.
    pub(crate) fn traffic(&self) -> BTreeMap<VirtualServerId, Traffic> {
        lock(&self.totals).traffic.clone()
    }

    pub(crate) fn take_outcomes(&self) -> EndpointOutcomes {
        std::mem::take(&mut lock(&self.totals).outcomes)
    }

    /// Drops the traffic counters for which `exists` is false: those of removed virtual servers, and of other programs' DNAT rules.
    pub(crate) fn retain(&self, exists: impl Fn(&VirtualServerId) -> bool) {
        lock(&self.totals).traffic.retain(|id, _| exists(id));
    }
}

fn warn(error: &KernelError) {
    tracing::warn!(%error, "cannot count Service connections");
}

async fn count(
    datapath: Kind,
    mut flows: Flows,
    mut ended: DestroyEvents,
    totals: &Mutex<Totals>,
    mut requests: Requests,
) {
    let mut ledger = Ledger::new(datapath);
    let (mut next_listing, mut has_warned) = (Instant::now(), false);
    loop {
        let asked = tokio::select! {
            asked = requests.next() => asked,
            () = ended.ready() => Vec::new(),
        };
        ended.collect(|entry| ledger.end(entry));
        let began = Instant::now();
        if !asked.is_empty() && began >= next_listing {
            let (syn_timeout, mut seen) = (of_conntrack("tcp_timeout_syn_sent"), 0);
            let listed = flows.list(Dump::Shared, ledger.filter(), |entry| {
                ledger.list(entry, syn_timeout, began);
                seen += 1;
                if seen % MAX_ENTRIES_BETWEEN_COLLECTIONS == 0 {
                    ended.collect(|entry| ledger.end(entry));
                }
            });
            match listed.await {
                Ok(entries) => {
                    ended.collect(|entry| ledger.end(entry));
                    ledger.finish_listing();
                    next_listing = began
                        + (PAUSE_PER_ENTRY * entries)
                            .min(MAX_PAUSE)
                            .max(began.elapsed() * MIN_PAUSE_PER_LISTING_TIME);
                }
                Err(_) if has_warned => {}
                Err(error) => {
                    has_warned = true;
                    warn(&error);
                }
            }
        }
        ledger.add_to(&mut lock(totals));
    }
}
