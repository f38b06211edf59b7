//! Shared access to conntrack. Each user has a [`Flows`] handle, and the handles of a network namespace share dumps and one event
//! subscription. A dump takes time proportional to the table's size, so each user runs on its own thread, usually a [`Worker`]. Deletions
//! use the handle's own socket and dump, and never wait for another user.
//!
//! Conntrack decides how a connection is translated when it begins. Once its entry is deleted, its next packet gets a new decision. IPVS
//! writes its endpoint into the entry too (`ip_vs_update_conntrack`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use netlink_sys::protocols::NETLINK_NETFILTER;

use super::KernelError;
use super::netlink::{Channel, NetlinkSocket, Outcome, OutcomeExt, refused};
use super::sysctl::of_conntrack;

mod dumps;
mod entry;
mod events;
mod request;
mod service;
#[cfg(test)]
mod tests;
mod worker;

use dumps::Role;
pub use entry::Flow;
pub(crate) use entry::{Destination, Entry, Identity, Phase};
pub(crate) use events::DestroyEvents;
pub(crate) use request::Filter;
use service::Service;
pub(crate) use worker::{MIN_PAUSE_PER_LISTING_TIME, Requests, Worker, lock};

/// The maximum number of conntrack deletion requests held in memory at a time.
const MAX_PENDING_REQUESTS: usize = 1024;
/// How long a shared dump waits for other threads to join, for each entry in conntrack. Listing an entry takes about 3 µs.
const JOIN_TIME_PER_ENTRY: Duration = Duration::from_nanos(100);

/// Whether a conntrack dump may be shared with other threads.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Dump {
    /// The conntrack dump is not shared, so it begins at once and no other thread can slow it down. For work on which traffic depends.
    Private,
    /// One conntrack dump serves all threads that ask at about the same time. Blocks the calling thread.
    Shared,
}

/// Receives the duration and the number of deleted conntrack entries from [`Flows::end`]. `()` discards them.
pub(crate) trait DeletionObserver: std::fmt::Debug + Send + Sync {
    fn deleted(&self, _took: Duration, _entries: usize) {}
}

impl DeletionObserver for () {}

/// The conntrack entries of one network namespace. Internal.
#[doc(hidden)]
#[derive(Debug)]
pub struct Flows {
    channel: Channel<NetlinkSocket>,
    service: Arc<Service>,
    /// Whether the last conntrack deletion failed, so that a kernel without ctnetlink is reported once.
    is_failing: bool,
    observer: Box<dyn DeletionObserver>,
}

impl Flows {
    pub(crate) fn open(observer: impl DeletionObserver + 'static) -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER, "conntrack", false)?,
            service: Service::get(),
            is_failing: false,
            observer: Box::new(observer),
        })
    }

    /// Subscribes to conntrack destroy events.
    pub(crate) fn destroy_events(&self) -> Result<DestroyEvents, KernelError> {
        self.service.events.subscribe()
    }

    /// Visits the conntrack entries that match `filter`, some possibly twice. Returns the number of entries processed, as the dump's cost.
    pub(crate) async fn list(
        &mut self,
        dump: Dump,
        filter: Filter<'_>,
        mut visit: impl FnMut(&Entry),
    ) -> Result<u32, KernelError> {
        let wait = || std::thread::sleep(JOIN_TIME_PER_ENTRY * of_conntrack("count").unwrap_or(0));
        let role = match dump {
            Dump::Private => Role::Alone,
            Dump::Shared => self.service.dumps.join(wait),
        };
        let mut admitted = 0_u32;
        let mut offer = |entry: &Entry| {
            if filter.admits(entry) {
                admitted = admitted.saturating_add(1);
                visit(entry);
            }
        };
        match role {
            Role::Alone => return self.dump(filter, offer).await,
            Role::Follower(follower) => {
                if !follower.read(&mut offer) {
                    return self.dump(filter, offer).await;
                }
            }
            Role::Leader(mut leader) => {
                let dumped = self.dump(Filter::All, |entry| {
                    leader.push(entry);
                    offer(entry);
                });
                dumped.await?;
                leader.finish();
            }
        }
        Ok(admitted)
    }

    /// Visits and counts the conntrack entries that the kernel sends. The kernel applies as much of the filter as it can.
    async fn dump(
        &mut self,
        filter: Filter<'_>,
        mut visit: impl FnMut(&Entry),
    ) -> Result<u32, KernelError> {
        let mut sent = 0_u32;
        for request in filter.requests() {
            let listed = self.channel.dump(
                request,
                || (),
                |(), _, message| {
                    sent = sent.saturating_add(1);
                    Entry::decode(message)?.iter().for_each(&mut visit);
                    Ok(())
                },
            );
            listed.await?;
        }
        Ok(sent)
    }

    /// Whether conntrack's default zone has an entry for a connection from `client` to `front`.
    pub(crate) async fn has(
        &mut self,
        front: Destination,
        client: SocketAddr,
    ) -> Result<bool, KernelError> {
        match self
            .channel
            .get(request::get(front, client), |_, _| Ok(true))
            .await?
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            answer => answer.map_err(|error| refused("look up a conntrack entry", error)),
        }
    }

    /// Deletes conntrack entries by their ID, so a newer entry with the same addresses and ports stays.
    pub(crate) async fn delete(&mut self, entries: &[Identity]) -> Result<(), KernelError> {
        for some in entries.chunks(MAX_PENDING_REQUESTS) {
            let requests = Vec::from_iter(some.iter().map(request::delete));
            for outcome in self.channel.pipeline(&requests).await {
                let is_gone = matches!(&outcome, Outcome::Refused(error) if error.kind() == io::ErrorKind::NotFound);
                if !is_gone
                    && let Some(error) = outcome.error(|| "delete a conntrack entry".to_owned())
                {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Makes conntrack entries expire in `seconds`, unless a packet restores their usual timeout first. Errors are ignored.
    pub(crate) async fn expire_if_idle(&mut self, entries: &[Identity], seconds: u32) {
        for some in entries.chunks(MAX_PENDING_REQUESTS) {
            let requests = some
                .iter()
                .map(|entry| request::set_timeout(entry, seconds));
            self.channel.pipeline(&Vec::from_iter(requests)).await;
        }
    }

    /// Deletes the conntrack entries that match `filter` and `is_stale`. Returns true if the dump and all deletions succeeded.
    pub(crate) async fn end(
        &mut self,
        filter: Filter<'_>,
        mut is_stale: impl FnMut(&Entry) -> bool,
    ) -> bool {
        if matches!(filter, Filter::To(_, servers) if servers.is_empty()) {
            return true;
        }
        let (began, mut stale) = (Instant::now(), Vec::new());
        let listed = self.list(Dump::Private, filter, |entry| {
            if is_stale(entry) {
                stale.push(entry.identity());
            }
        });
        let ended = listed.await.and(self.delete(&stale).await);
        self.observer
            .deleted(began.elapsed(), if ended.is_ok() { stale.len() } else { 0 });
        match &ended {
            Ok(()) if stale.is_empty() => {}
            Ok(()) => {
                tracing::debug!(ended = stale.len(), "deleted stale conntrack entries")
            }
            Err(_) if self.is_failing => {}
            Err(error) => tracing::warn!(
                %error,
                "conntrack entries could not be deleted, so UDP clients may keep a stale destination until they pause; retrying every \
                 second. Deletion requires the kernel module nf_conntrack_netlink"
            ),
        }
        self.is_failing = ended.is_err();
        ended.is_ok()
    }
}
