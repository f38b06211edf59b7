//! Queues changes for a busy proxy or speaker. The agent's main loop never blocks on either, so that a hung kernel call cannot prevent
//! shutdown, status requests or updates to other components.
//!
//! Only the latest change to each object is queued, so the number of objects bounds the queue.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::Kind;
use tokio::sync::mpsc;

#[cfg(test)]
mod tests;

/// A non-blocking, coalescing queue of changes for the proxy or the speaker.
#[derive(Debug)]
pub(crate) struct Outbox {
    to: mpsc::Sender<Batch>,
    waiting: BTreeMap<(Kind, ObjectKey), Change>,
}

impl Outbox {
    pub(crate) fn new(to: mpsc::Sender<Batch>) -> Self {
        Self {
            to,
            waiting: BTreeMap::new(),
        }
    }

    /// Sends `changes` as one batch, or queues them if the receiver is busy. A closed receiver is not an error.
    pub(crate) fn put(&mut self, changes: Vec<Change>) {
        if self.waiting.is_empty()
            && let Ok(room) = self.to.try_reserve()
        {
            return room.send(of(changes));
        }
        for change in changes {
            let of = match &change {
                Change::Upsert(object) => (object.kind(), object.key()),
                Change::Remove(kind, key) => (*kind, key.clone()),
            };
            self.waiting.insert(of, change);
        }
    }

    /// Sends the queued changes once the channel has room. Never returns if none are queued. Cancel safe.
    pub(crate) async fn deliver(&mut self) {
        if self.waiting.is_empty() || self.to.reserve().await.is_err() {
            std::future::pending().await
        }
        self.flush();
    }

    /// Sends the queued changes, if the channel has room.
    pub(crate) fn flush(&mut self) {
        if let Ok(room) = self.to.try_reserve() {
            let waiting = std::mem::take(&mut self.waiting);
            let mut changes: Vec<Change> = waiting.into_values().collect();
            changes.sort_by_key(Change::rank);
            room.send(of(changes));
        }
    }
}

/// Wraps `changes` in a batch without problems, which the proxy and the speaker do not use.
fn of(changes: Vec<Change>) -> Batch {
    Batch {
        changes,
        ..Batch::default()
    }
}
