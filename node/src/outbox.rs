//! What waits for a daemon that is busy. The node's loop never waits for one: a kernel that does not answer must not keep a node from
//! stopping, from answering for its status, or from passing news to its other daemons.
//!
//! Of several changes to one object only the last waits, so there are never more than there are objects.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::object::Kind;
use tokio::sync::mpsc;

#[cfg(test)]
mod tests;

/// The way to one daemon.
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

    /// Sends changes that take effect together, now or as soon as the daemon takes them. If the daemon has ended, nobody needs them.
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

    /// Sends the queued changes once the daemon has room. Never returns if none are queued. Cancel safe.
    pub(crate) async fn deliver(&mut self) {
        if self.waiting.is_empty() || self.to.reserve().await.is_err() {
            std::future::pending().await
        }
        self.flush();
    }

    /// Sends what waits, if there is room.
    pub(crate) fn flush(&mut self) {
        if let Ok(room) = self.to.try_reserve() {
            let waiting = std::mem::take(&mut self.waiting);
            let mut changes: Vec<Change> = waiting.into_values().collect();
            changes.sort_by_key(Change::rank);
            room.send(of(changes));
        }
    }
}

/// Only the changes: the daemons do not receive problems.
fn of(changes: Vec<Change>) -> Batch {
    Batch {
        changes,
        ..Batch::default()
    }
}
