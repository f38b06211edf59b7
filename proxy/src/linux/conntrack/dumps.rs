//! Lets threads that list conntrack at about the same time share one dump. The first thread leads: it runs the dump, and feeds the others.
//! No thread waits for a dump that has already begun.

use std::sync::Mutex;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use super::{Entry, lock};

/// Conntrack entries pass between threads in batches of this size. A shorter batch ends the dump.
const BATCH_ENTRIES: usize = 128;
/// The dumping thread waits for a reader that is this many batches behind, so memory does not grow with the conntrack table.
const MAX_QUEUED_BATCHES: usize = 2;

/// The threads that will share the next conntrack dump. `Some` while the thread that will run the dump waits for others to join.
#[derive(Debug, Default)]
pub(super) struct Dumps(Mutex<Option<Vec<SyncSender<Vec<Entry>>>>>);

pub(super) enum Role {
    Alone,
    Leader(Leader),
    Follower(Follower),
}

pub(super) struct Leader {
    followers: Vec<SyncSender<Vec<Entry>>>,
    batch: Vec<Entry>,
}

pub(super) struct Follower(Receiver<Vec<Entry>>);

impl Dumps {
    /// Joins a conntrack dump that is about to begin. If there is none, leads a new dump and accepts other threads until `wait` returns.
    pub(super) fn join(&self, wait: impl FnOnce()) -> Role {
        match &mut *lock(&self.0) {
            Some(followers) => {
                let (sender, batches) = sync_channel(MAX_QUEUED_BATCHES);
                followers.push(sender);
                return Role::Follower(Follower(batches));
            }
            none => *none = Some(Vec::new()),
        }
        wait();
        let (followers, batch) = (lock(&self.0).take().unwrap_or_default(), Vec::new());
        if followers.is_empty() {
            Role::Alone
        } else {
            Role::Leader(Leader { followers, batch })
        }
    }
}

impl Leader {
    pub(super) fn push(&mut self, entry: &Entry) {
        self.batch.push(*entry);
        if self.batch.len() == BATCH_ENTRIES {
            self.send();
        }
    }

    /// Sends the last batch, which signals the end of the conntrack dump to the other threads.
    pub(super) fn finish(mut self) {
        self.send();
    }

    fn send(&mut self) {
        self.followers
            .retain(|follower| follower.send(self.batch.clone()).is_ok());
        self.batch.clear();
    }
}

impl Follower {
    /// Visits the conntrack entries that another thread dumps. Returns false if that thread failed or stopped before the end.
    pub(super) fn read(self, mut visit: impl FnMut(&Entry)) -> bool {
        self.0.iter().any(|batch| {
            batch.iter().for_each(&mut visit);
            batch.len() < BATCH_ENTRIES
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;
    use crate::linux::conntrack::tests::entries;

    fn pair(dumps: &Dumps) -> (Leader, Follower) {
        let mut second = None;
        let first = dumps.join(|| second = Some(dumps.join(|| {})));
        match (first, second) {
            (Role::Leader(leader), Some(Role::Follower(follower))) => (leader, follower),
            _ => panic!("the dump is not shared"),
        }
    }

    #[test]
    fn a_follower_receives_every_entry_of_the_dump() {
        for count in [0, 1, BATCH_ENTRIES, 10 * BATCH_ENTRIES + 1] {
            let (mut leader, follower) = pair(&Dumps::default());
            std::thread::spawn(move || {
                entries(count).iter().for_each(|entry| leader.push(entry));
                leader.finish();
            });
            let mut seen = Vec::new();
            assert!(follower.read(|entry| seen.push(*entry)));
            assert_eq!(seen, entries(count));
        }
    }

    #[test]
    fn a_running_dump_takes_no_followers_and_an_abandoned_dump_is_incomplete() {
        let dumps = Dumps::default();
        let (mut leader, follower) = pair(&dumps);
        assert!(matches!(dumps.join(|| {}), Role::Alone));
        entries(BATCH_ENTRIES + 1)
            .iter()
            .for_each(|entry| leader.push(entry));
        drop(leader);
        assert!(!follower.read(|_| {}));
    }
}
