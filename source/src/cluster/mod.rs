//! The Kubernetes API as a source: one watch per kind, resumed after interruptions.
//!
//! `transport` carries the requests, `object` holds the parsed form of an answer, `watch` makes the requests and retries, `merge` builds
//! batches from the events.
//! `list_watch` implements the protocol, and detects etcd restores.

pub mod access;
pub mod api_server;
mod deadline;
pub(crate) mod endpoints;
mod l2_status;
pub(crate) mod list_watch;
mod merge;
pub mod nodes;
mod object;
pub mod requests;
pub(crate) mod transport;
mod watch;
mod weights;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ferrolb_api::change::Batch;
use ferrolb_api::object::Kind;
use kube::Client;
use merge::{Merge, WatchEvent};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};
use weights::Weights;

use crate::Source;
pub use l2_status::{bgp_status_kind, l2_status_kind};
pub use watch::Settings;

/// An RBAC permission to list and watch a resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Right {
    /// The API group; empty for the core group.
    pub group: String,
    /// The resource, in the plural.
    pub resource: String,
    /// The namespace to which the permission is limited. `None` means cluster-wide.
    pub namespace: Option<String>,
    /// The object name to which the permission is limited. `None` means all objects.
    pub name: Option<String>,
}

/// The minimal RBAC permissions for the watches that `settings` selects.
pub fn rights(settings: &Settings) -> Vec<Right> {
    let resources = watch::resources(settings);
    resources.iter().map(watch::Resource::permission).collect()
}

/// The capacity of the event queue from the watches to `Merge`. The watches block when it is full.
const QUEUE_CAPACITY: usize = 1024;
/// The maximum number of queued watch messages to merge into one batch.
const MAX_MESSAGES_PER_BATCH: usize = 10_000;
/// How often to log why the initial sync is incomplete.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A source that lists and watches the Kubernetes API.
#[derive(Debug)]
pub struct ClusterSource {
    merge: Merge,
    /// Applies Pod weights to endpoints. `None` unless Pods are watched.
    weights: Option<Weights>,
    events: mpsc::Receiver<(usize, Vec<WatchEvent>)>,
    began: bool,
    logged_waits: Option<Vec<String>>,
    /// When to next log why the initial sync is incomplete. An absolute time, so that repeated watch errors cannot postpone the message.
    log_wait_at: Instant,
    /// The watch tasks, which are aborted when the source is dropped.
    _watches: JoinSet<()>,
}

impl ClusterSource {
    /// Starts one API watch per kind. Needs a tokio runtime.
    pub fn new(client: &Client, settings: &Settings) -> Self {
        let mut source = Self::of_agent(client, settings, None);
        source.merge.require_pools();
        source
    }

    /// Starts an agent's API watches. In a large cluster, the agent does not watch all [`nodes`], but refetches them when a checksum from
    /// the controller changes. The initial sync skips MetalLB kinds that cannot be listed, because ClusterIPs do not need them.
    pub fn of_agent(client: &Client, settings: &Settings, agent: Option<&nodes::Agent>) -> Self {
        let (sender, events) = mpsc::channel(QUEUE_CAPACITY);
        let mut watches = JoinSet::new();
        let resources = watch::resources(settings);
        let merge = Merge::new(resources.iter().map(watch::Resource::kind));
        let group = list_watch::WatchGroup::default();
        for (number, resource) in resources.into_iter().enumerate() {
            let (client, group, sender) = (client.clone(), group.clone(), sender.clone());
            match agent.filter(|_| resource.kind() == Kind::Node) {
                Some(agent) => {
                    watches.spawn(nodes::follow(client, group, agent.clone(), number, sender))
                }
                None => watches.spawn(watch::follow(client, group, resource, number, sender)),
            };
        }
        Self {
            merge,
            weights: settings.pod_weights.is_some().then(Weights::default),
            events,
            began: false,
            logged_waits: None,
            log_wait_at: Instant::now() + WAIT_LOG_INTERVAL,
            _watches: watches,
        }
    }

    /// A message for each watch that blocks the initial sync because of credentials or RBAC. [`next`](Source::next) waits until access is
    /// granted.
    pub fn refusals(&self) -> Vec<String> {
        self.merge.refusals()
    }

    /// Whether only credential or RBAC errors block the initial sync.
    #[doc(hidden)]
    pub fn is_refused(&self) -> bool {
        self.merge.is_refused()
    }

    fn apply_events(&mut self, number: usize, events: Vec<WatchEvent>) {
        for event in events {
            self.merge.apply_event(number, event);
        }
    }

    fn log_wait(&mut self) {
        let waits = self.merge.waits_for();
        if self.logged_waits.as_ref() != Some(&waits) {
            for what in &waits {
                warn!("still waiting for the API server: {what}");
            }
            self.logged_waits = Some(waits);
        }
    }
}

impl Source for ClusterSource {
    async fn next(&mut self) -> Option<Batch> {
        loop {
            let events = if self.began {
                Ok(self.events.recv().await)
            } else {
                tokio::time::timeout_at(self.log_wait_at, self.events.recv()).await
            };
            match events {
                Ok(Some((number, events))) => self.apply_events(number, events),
                Ok(None) => return None,
                Err(_) => {
                    self.log_wait();
                    self.log_wait_at = Instant::now() + WAIT_LOG_INTERVAL;
                }
            }
            for _ in 0..MAX_MESSAGES_PER_BATCH {
                match self.events.try_recv() {
                    Ok((number, events)) => self.apply_events(number, events),
                    Err(_) => break,
                }
            }
            if let Some(mut batch) = self.merge.take() {
                if let Some(weights) = &mut self.weights {
                    batch.changes = weights.apply(batch.changes);
                }
                if !std::mem::replace(&mut self.began, true) {
                    info!(
                        objects = batch.changes.len(),
                        "the API server's lists are complete"
                    );
                }
                return Some(batch);
            }
        }
    }

    fn waits_for(&self) -> Vec<String> {
        self.merge.waits_for()
    }
}
