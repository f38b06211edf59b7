//! The kernel's reports of the entries that it destroys.

use std::time::Duration;

use netlink_sys::protocols::NETLINK_NETFILTER;

use super::entry::Entry;
use crate::linux::KernelError;
use crate::linux::netlink::{Subscription, refused};

/// `NFNLGRP_CONNTRACK_DESTROY`.
const GROUP: u32 = 3;
/// How long events gather after the first. Waking up for each would cost a connection more than the event does.
const COLLECT_DELAY: Duration = Duration::from_millis(500);
/// Room for about 50,000 events: the kernel removes expired entries in bursts. It takes memory only for those that wait.
const BUFFER_BYTES: usize = 32 << 20;
/// The most events that one call collects, so that a flood cannot occupy a processor.
const MAX_COLLECTED_EVENTS: usize = 100_000;

#[derive(Debug)]
pub(crate) struct DestroyEvents {
    subscription: Subscription,
    has_warned: bool,
}

impl DestroyEvents {
    pub(crate) fn open() -> Result<Self, KernelError> {
        let subscription = Subscription::open(NETLINK_NETFILTER, &[GROUP], &[])
            .and_then(|subscription| subscription.with_queue(BUFFER_BYTES))
            .map_err(|error| refused("follow the connections that end", error))?;
        Ok(Self {
            subscription,
            has_warned: false,
        })
    }

    /// Waits for an event, and then a little longer so that more can queue.
    pub(crate) async fn ready(&self) {
        self.subscription.readable().await;
        tokio::time::sleep(COLLECT_DELAY).await;
    }

    /// Calls `visit` for the entry of each queued event.
    pub(crate) fn collect(&mut self, mut visit: impl FnMut(&Entry)) {
        for _ in 0..MAX_COLLECTED_EVENTS {
            match self.subscription.try_receive(|_, message| {
                Entry::decode(message)?.iter().for_each(&mut visit);
                Ok(())
            }) {
                Ok(false) => return,
                Ok(true) => {}
                Err(_) if self.has_warned => {}
                Err(error) => {
                    self.has_warned = true;
                    tracing::warn!(%error, "the end of some connections was missed, so the metrics of Services may count too little");
                }
            }
        }
    }
}
