//! A channel between two tasks that coalesces changes by key.
//!
//! The sender never waits, and a slow receiver costs at most one entry per key, because only the latest change to a key is delivered. A
//! component can therefore report on ten thousand Services without copying the unchanged ones.
//!
//! A sender with initial state signals when it has sent all of that state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Notify;

/// Changes by key: the new value, or `None` for a deletion.
pub type Delta<K, V> = BTreeMap<K, Option<V>>;

#[derive(Debug)]
struct Shared<K, V> {
    waiting: Mutex<Waiting<K, V>>,
    filled: Notify,
}

#[derive(Debug)]
struct Waiting<K, V> {
    changes: Delta<K, V>,
    complete: bool,
    /// Whether the sender has finished sending its initial state since the last [`Receiver::take`].
    completed: bool,
}

/// The sending half of a channel that keeps only the latest change per key.
#[derive(Debug)]
pub struct Sender<K, V>(Arc<Shared<K, V>>);

/// The receiving half of a channel that keeps only the latest change per key.
#[derive(Debug)]
pub struct Receiver<K, V>(Arc<Shared<K, V>>);

/// Creates a channel that keeps only the latest change per key.
pub fn channel<K: Ord, V>() -> (Sender<K, V>, Receiver<K, V>) {
    let shared = Arc::new(Shared {
        waiting: Mutex::new(Waiting {
            changes: Delta::new(),
            complete: false,
            completed: false,
        }),
        filled: Notify::new(),
    });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

impl<K: Ord, V> Sender<K, V> {
    /// Queues changes without waiting for a receiver. Takes a prebuilt map, because the receiver is locked out while
    /// the changes are queued.
    pub fn send(&self, changes: Delta<K, V>) {
        if changes.is_empty() {
            return;
        }
        let mut waiting = lock(&self.0.waiting);
        if waiting.changes.is_empty() {
            waiting.changes = changes;
        } else {
            waiting.changes.extend(changes);
        }
        drop(waiting);
        self.0.filled.notify_one();
    }

    /// Signals that the initial state has been sent in full.
    pub fn complete(&self) {
        let mut waiting = lock(&self.0.waiting);
        if !std::mem::replace(&mut waiting.complete, true) {
            waiting.completed = true;
            drop(waiting);
            self.0.filled.notify_one();
        }
    }
}

impl<K: Ord, V> Receiver<K, V> {
    /// Waits until a change is pending or the initial sync completes. Cancel-safe.
    pub async fn changed(&self) {
        let quiet = |waiting: &Waiting<K, V>| waiting.changes.is_empty() && !waiting.completed;
        while quiet(&lock(&self.0.waiting)) {
            self.0.filled.notified().await;
        }
    }

    /// Takes all changes since the last call. The result may be empty.
    pub fn take(&self) -> Delta<K, V> {
        self.take_all().0
    }

    /// Takes all pending changes, and also returns whether the sender has finished sending its initial state.
    pub fn take_all(&self) -> (Delta<K, V>, bool) {
        let mut waiting = lock(&self.0.waiting);
        waiting.completed = false;
        (std::mem::take(&mut waiting.changes), waiting.complete)
    }
}

/// Locks `mutex` and ignores poisoning: the map is consistent after every statement, so a panic cannot corrupt it.
fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_ready(changed: impl Future<Output = ()>) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        pin!(changed).poll(&mut context) == Poll::Ready(())
    }

    #[test]
    fn of_several_changes_to_one_key_the_last_one_arrives() {
        let (sender, receiver) = channel();
        sender.send([("a", Some(1)), ("b", Some(1))].into());
        sender.send([("a", None)].into());
        sender.send([("b", None)].into());
        sender.send([("b", Some(2)), ("c", Some(3))].into());
        let expected = [("a", None), ("b", Some(2)), ("c", Some(3))];
        assert_eq!(receiver.take(), expected.into());
        assert!(receiver.take().is_empty());
    }

    #[test]
    fn the_receiver_wakes_for_changes_only() {
        let (sender, receiver) = channel();
        assert!(!is_ready(receiver.changed()));
        sender.send(Delta::new());
        assert!(!is_ready(receiver.changed()));
        sender.send([(1, Some(1))].into());
        assert!(is_ready(receiver.changed()));
        receiver.take();
        assert!(
            !is_ready(receiver.changed()),
            "a stale wake-up is no change"
        );
    }

    #[test]
    fn a_start_without_anything_is_complete_too() {
        let (sender, receiver) = channel::<u8, u8>();
        assert!(!receiver.take_all().1);
        sender.complete();
        assert!(is_ready(receiver.changed()));
        assert!(receiver.take_all().1);
        sender.complete();
        assert!(!is_ready(receiver.changed()));
        assert!(receiver.take_all().1);
    }

    #[test]
    fn a_change_that_comes_while_the_receiver_waits_wakes_it() {
        let (sender, receiver) = channel();
        let mut context = Context::from_waker(Waker::noop());
        let mut changed = pin!(receiver.changed());
        assert!(changed.as_mut().poll(&mut context).is_pending());
        sender.send([(1, Some(1))].into());
        assert!(changed.as_mut().poll(&mut context).is_ready());
    }
}
