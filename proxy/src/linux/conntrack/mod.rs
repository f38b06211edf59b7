//! The reader of conntrack. It passes on one [`Entry`] after the other and keeps none. A listing takes as long as the table is large, so
//! the proxy's loop leaves it to a [`Worker`].
//!
//! Conntrack decides how a connection is translated when it begins. Once its entry is deleted, its next packet gets a new decision. IPVS
//! writes its endpoint into the entry too (`ip_vs_update_conntrack`).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;
use netlink_sys::protocols::NETLINK_NETFILTER;

use super::KernelError;
use super::netlink::{Channel, NetlinkSocket, Outcome, OutcomeExt, refused};

mod entry;
mod events;
mod request;
#[cfg(test)]
mod tests;
mod worker;

pub use entry::Flow;
pub(crate) use entry::{Destination, Entry, Identity, Phase};
pub(crate) use events::DestroyEvents;
pub(crate) use request::Filter;
pub(crate) use worker::{MIN_PAUSE_PER_LISTING_TIME, Requests, Worker, lock};

/// How many requests are in memory at a time.
const MAX_PENDING_REQUESTS: usize = 1024;

/// Receives the measurements of [`Flows::end`]. `()` discards them.
pub(crate) trait DeletionObserver: std::fmt::Debug + Send + Sync {
    fn deleted(&self, _took: Duration, _entries: usize) {}
}

impl DeletionObserver for () {}

/// The conntrack entries of one network namespace. Internal.
#[doc(hidden)]
#[derive(Debug)]
pub struct Flows {
    channel: Channel<NetlinkSocket>,
    /// Whether the last deletion failed, so that a kernel without this interface is reported once.
    is_failing: bool,
    observer: Box<dyn DeletionObserver>,
}

impl Flows {
    pub(crate) fn open(observer: impl DeletionObserver + 'static) -> Result<Self, KernelError> {
        Ok(Self {
            channel: Channel::open(NETLINK_NETFILTER, "conntrack", false)?,
            is_failing: false,
            observer: Box::new(observer),
        })
    }

    /// Visits the entries that pass a filter. One may come twice. Returns how many the kernel has sent, which is what a listing costs.
    pub(crate) async fn list(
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
                    if let Some(entry) = Entry::decode(message)?
                        && filter.admits(&entry)
                    {
                        visit(&entry);
                    }
                    Ok(())
                },
            );
            listed.await?;
        }
        Ok(sent)
    }

    /// Whether the default zone has an entry with these addresses and ports.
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
            answer => answer.map_err(|error| refused("look a connection up", error)),
        }
    }

    /// Deletes entries by their ID, so a newer entry with the same addresses and ports stays.
    pub(crate) async fn delete(&mut self, entries: &[Identity]) -> Result<(), KernelError> {
        for some in entries.chunks(MAX_PENDING_REQUESTS) {
            let requests = Vec::from_iter(some.iter().map(request::delete));
            for outcome in self.channel.pipeline(&requests).await {
                let is_gone = matches!(&outcome, Outcome::Refused(error) if error.kind() == io::ErrorKind::NotFound);
                if !is_gone && let Some(error) = outcome.error(|| "end a connection".to_owned()) {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Recreates deleted UDP entries, each given with the time at which it was listed. A client that has sent since keeps its new entry.
    pub(crate) async fn restore(&mut self, entries: &[(Entry, Instant)]) {
        for some in entries.chunks(MAX_PENDING_REQUESTS) {
            let requests = some
                .iter()
                .filter_map(|(entry, listed)| request::create(entry, listed.elapsed()));
            self.channel.pipeline(&Vec::from_iter(requests)).await;
        }
    }

    /// Deletes the entries of the flows to `servers` for which `is_stale` holds. Returns whether that worked.
    pub(crate) async fn end(
        &mut self,
        protocol: Protocol,
        servers: &BTreeSet<SocketAddr>,
        mut is_stale: impl FnMut(&Entry) -> bool,
    ) -> bool {
        if servers.is_empty() {
            return true;
        }
        let (began, mut stale) = (Instant::now(), Vec::new());
        let listed = self.list(Filter::To(protocol, servers), |entry| {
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
                tracing::debug!(ended = stale.len(), %protocol, "connections that lead to no endpoint")
            }
            Err(_) if self.is_failing => {}
            Err(error) => tracing::warn!(
                %error,
                "conntrack entries could not be deleted, so clients of UDP may stay with an old decision until they pause. ferrolb tries \
                 again every second. The kernel needs the module nf_conntrack_netlink for that"
            ),
        }
        self.is_failing = ended.is_err();
        ended.is_ok()
    }
}
