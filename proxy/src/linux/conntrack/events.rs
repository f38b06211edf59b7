//! Receives conntrack destroy events. All subscribers share one socket: whichever reads an event puts it into every
//! subscriber's inbox, so a busy subscriber delays no other.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::sync::watch;

use super::entry::Entry;
use super::lock;
use crate::linux::KernelError;
use crate::linux::netlink::{Subscription, refused};

/// `NFNLGRP_CONNTRACK_DESTROY`.
const GROUP: u32 = 3;
/// How long to batch destroy events after the first. A wakeup per event would cost more CPU than the event itself.
const COLLECT_DELAY: Duration = Duration::from_millis(500);
/// The socket buffer size, for about 50,000 events, because the kernel expires entries in bursts. Only queued events use memory.
const BUFFER_BYTES: usize = 32 << 20;
/// The most conntrack destroy events that one call collects, so that a flood cannot monopolise a CPU.
const MAX_COLLECTED_EVENTS: usize = 100_000;
/// A subscriber empties its inbox after reading this many conntrack destroy events from the socket.
const BATCH_EVENTS: usize = 100;
/// A subscriber with this many queued conntrack events processes them without waiting for [`COLLECT_DELAY`].
const URGENT_INBOX_EVENTS: usize = 1024;
/// The limit on one subscriber's queued conntrack events, which matches the capacity of the socket buffer.
const MAX_INBOX_EVENTS: usize = 50_000;

/// A network namespace's conntrack destroy event subscription. It closes with its last subscriber, so that the kernel
/// stops producing events.
#[derive(Debug, Default)]
pub(super) struct Events(Mutex<Weak<Mutex<Source>>>);

#[derive(Debug)]
struct Source {
    subscription: Subscription,
    inboxes: Vec<Inbox>,
    has_warned: bool,
}

#[derive(Debug, Clone, Default)]
struct Inbox(watch::Sender<Vec<Entry>>);

/// One subscriber's queue of conntrack destroy events.
#[derive(Debug)]
pub(crate) struct DestroyEvents {
    source: Arc<Mutex<Source>>,
    inbox: Inbox,
    changes: watch::Receiver<Vec<Entry>>,
}

impl Events {
    pub(super) fn subscribe(&self) -> Result<DestroyEvents, KernelError> {
        let mut shared = lock(&self.0);
        let source = match shared.upgrade() {
            Some(source) => source,
            None => Arc::new(Mutex::new(Source::open()?)),
        };
        *shared = Arc::downgrade(&source);
        let inbox = Inbox::default();
        let changes = inbox.0.subscribe();
        lock(&source).inboxes.push(inbox.clone());
        Ok(DestroyEvents {
            source,
            inbox,
            changes,
        })
    }
}

impl Source {
    fn open() -> Result<Self, KernelError> {
        let subscription = Subscription::open(NETLINK_NETFILTER, &[GROUP], &[])
            .and_then(|subscription| subscription.with_queue(BUFFER_BYTES))
            .map_err(|error| refused("subscribe to conntrack destroy events", error))?;
        Ok(Self {
            subscription,
            inboxes: Vec::new(),
            has_warned: false,
        })
    }

    /// Moves one conntrack event from the socket to every subscriber's inbox. Returns false if the socket is empty.
    fn distribute(&mut self) -> bool {
        self.inboxes.retain(|inbox| !inbox.0.is_closed());
        let mut has_room = true;
        let received = self.subscription.try_receive(|_, message| {
            if let Some(entry) = Entry::decode(message)? {
                for inbox in &self.inboxes {
                    has_room &= inbox.push(entry);
                }
            }
            Ok(())
        });
        if (received.is_err() || !has_room) && !std::mem::replace(&mut self.has_warned, true) {
            let error = received.as_ref().err().map(tracing::field::display);
            tracing::warn!(
                error,
                "missed some conntrack destroy events, so Service metrics may undercount"
            );
        }
        received.unwrap_or(true)
    }
}

impl Inbox {
    /// Queues a destroy event. Returns false if the inbox is full.
    fn push(&self, entry: Entry) -> bool {
        let has_room = self.0.borrow().len() < MAX_INBOX_EVENTS;
        if has_room {
            self.0.send_if_modified(|queue| {
                queue.push(entry);
                matches!(queue.len(), 1 | URGENT_INBOX_EVENTS)
            });
        }
        has_room
    }

    fn take(&self) -> Vec<Entry> {
        self.0.send_replace(Vec::new())
    }
}

impl DestroyEvents {
    /// Waits for a conntrack destroy event, and then a little longer so that more can queue.
    pub(crate) async fn ready(&mut self) {
        let readable = lock(&self.source).subscription.readable();
        tokio::select! {
            () = readable => {}
            _ = self.changes.wait_for(|queue| !queue.is_empty()) => {}
        }
        let is_urgent = |queue: &Vec<Entry>| queue.len() >= URGENT_INBOX_EVENTS;
        _ = tokio::time::timeout(COLLECT_DELAY, self.changes.wait_for(is_urgent)).await;
    }

    /// Calls `visit` for the conntrack entry of each queued destroy event.
    pub(crate) fn collect(&mut self, mut visit: impl FnMut(&Entry)) {
        for _ in 0..MAX_COLLECTED_EVENTS / BATCH_EVENTS {
            let has_more = (0..BATCH_EVENTS).all(|_| lock(&self.source).distribute());
            self.inbox.take().iter().for_each(&mut visit);
            if !has_more {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::time::Instant;

    use super::*;
    use crate::linux::conntrack::tests::entries;

    #[tokio::test(start_paused = true)]
    async fn subscribers_share_a_socket_and_wake_for_events_that_another_has_read() {
        // A socket without groups needs no privilege, and stays silent.
        let source = Arc::new(Mutex::new(Source {
            subscription: Subscription::open(NETLINK_NETFILTER, &[], &[]).unwrap(),
            inboxes: Vec::new(),
            has_warned: false,
        }));
        let events = Events(Mutex::new(Arc::downgrade(&source)));
        let [mut first, second] = [(); 2].map(|()| events.subscribe().unwrap());
        assert_eq!(lock(&source).inboxes.len(), 2);
        drop(second);
        for (count, delay) in [(1, COLLECT_DELAY), (MAX_INBOX_EVENTS + 1, Duration::ZERO)] {
            let (began, inbox) = (Instant::now(), first.inbox.clone());
            let fill = async { entries(count).into_iter().all(|entry| inbox.push(entry)) };
            let ((), has_room) = tokio::join!(first.ready(), fill);
            assert_eq!((began.elapsed(), has_room), (delay, count == 1));
            let mut seen = Vec::new();
            first.collect(|entry| seen.push(*entry));
            assert!(seen == entries(count.min(MAX_INBOX_EVENTS)));
        }
        assert_eq!(lock(&source).inboxes.len(), 1);
        drop((first, source));
        assert!(lock(&events.0).upgrade().is_none());
    }
}
