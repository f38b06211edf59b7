//! What becomes of connections, and what the virtual servers of the nftables datapath carry. Conntrack follows each connection anyway, so
//! this costs its packets no rule. A task adds up the connections that end, of which the kernel tells it, and those that are open, which
//! it lists on request.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::flows::{Counted, Flows};
use super::netlink::{NetlinkSocket, Subscription, refused};
use super::real::LinuxConfig;
use super::{EndpointOutcomes, KernelError, VirtualServerId};
use crate::config::Kind;
use crate::inspections::Inspections;
use crate::traffic::Traffic;

mod ledger;

use ledger::Ledger;

/// Below `/proc/sys/net`.
const SYN_SENT_TIMEOUT: &str = "netfilter/nf_conntrack_tcp_timeout_syn_sent";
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
    /// `None`: the kernel refuses, which is logged.
    pub(super) fn start(datapath: Kind, config: &LinuxConfig) -> Option<Self> {
        let warn = |error: &KernelError| tracing::warn!(%error, "the connections of Services are not counted");
        let flows = Flows::open(config.meter.clone()).inspect_err(warn).ok()?;
        let ended = Subscription::open(NETLINK_NETFILTER, ENDED_GROUP, EVENT_BUFFER_BYTES);
        let ended = ended.map_err(|error| refused("follow the connections that end", error));
        let ended = ended.inspect_err(warn).ok()?;
        let ledger = Arc::new(Mutex::new(Ledger::new(datapath)));
        let (listings, sysctl) = (
            Inspections::default(),
            config.net_sysctls.join(SYN_SENT_TIMEOUT),
        );
        let task = tokio::spawn(count(
            flows,
            ended,
            sysctl,
            Arc::clone(&ledger),
            listings.clone(),
        ));
        listings.ask();
        Some(Self {
            ledger,
            listings,
            task,
        })
    }

    /// Takes in the open connections.
    pub(super) async fn list(&self) -> &Self {
        let _ = timeout(MAX_LISTING_WAIT, self.listings.fresh()).await;
        self
    }

    /// What each virtual server has carried since the start.
    pub(super) fn traffic(&self) -> BTreeMap<VirtualServerId, Traffic> {
        lock(&self.ledger).traffic()
    }

    pub(super) fn take_outcomes(&self) -> EndpointOutcomes {
        lock(&self.ledger).take_outcomes()
    }

    /// Forgets the virtual servers that are gone, and what the rules of others translate.
    pub(super) fn retain(&self, exists: impl Fn(&VirtualServerId) -> bool) {
        lock(&self.ledger).retain(exists);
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
    syn_timeout: PathBuf,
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
                        lock(&ledger).end(&connection);
                    }
                }
                Err(error) => failure = Some(error.to_string()),
            }
            tokio::task::coop::consume_budget().await;
        }
        let began = Instant::now();
        if is_asked && began >= next_listing {
            match flows.counted().await {
                Ok(all) => lock(&ledger).list(&all, seconds(&syn_timeout), began.into_std()),
                Err(error) => failure = Some(error.to_string()),
            }
            next_listing = began + began.elapsed() * PAUSE_PER_LISTING_TIME;
        }
        if is_asked {
            listings.end();
        }
        if let Some(error) = failure.filter(|_| !has_warned) {
            has_warned = true;
            tracing::warn!(%error, "some connections of Services are not counted");
        }
    }
}

fn seconds(sysctl: &Path) -> Option<u32> {
    std::fs::read_to_string(sysctl).ok()?.trim().parse().ok()
}
