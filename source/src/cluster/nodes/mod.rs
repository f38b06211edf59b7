//! The Node digest, which lets agents in a large cluster track all Nodes without watching them.
//!
//! Each kubelet updates its Node every five minutes, and no selector filters those updates out. If every agent watches all Nodes, the event
//! rate is quadratic in the cluster size. Instead, the controller watches Nodes and publishes a digest of the fields that ferrolb uses in
//! one Lease (`publish`). An agent whose cached Nodes match the digest stops its watch (`follow`).
//!
//! The digest is only a hint. Nodes always come from the API server, and an agent that gets no digest, or cannot match it, watches them
//! all. That covers a controller that is down, another version of either side, and missing permissions.

mod digest;
mod follow;
mod publish;
#[cfg(test)]
mod tests;

use std::time::Duration;

use kube::Client;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub use self::follow::Agent;
pub(super) use self::follow::follow;
pub use self::publish::publish;
use super::list_watch::WatchGroup;
use super::merge::WatchEvent;
use super::watch::{self, Resource};

/// The name of the Lease, in the agents' namespace, in which the controller publishes its checksum of all Nodes.
pub const LEASE: &str = "ferrolb-node-digest";
/// The smallest cluster in which agents watch a Lease with a checksum of all Nodes, instead of the Nodes themselves. In a smaller cluster,
/// Lease renewals would cause more events than Node updates do.
pub const MIN_NODES: usize = 32;
/// The interval at which the controller republishes an unchanged checksum of all Nodes.
const RENEW_INTERVAL: Duration = Duration::from_secs(15);

/// A watch that ends when it is dropped.
pub(super) struct Watch {
    events: mpsc::Receiver<(usize, Vec<WatchEvent>)>,
    _task: JoinSet<()>,
}

impl Watch {
    pub(super) fn start(client: &Client, group: &WatchGroup, resource: Resource) -> Self {
        let (sender, events) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(watch::follow(
            client.clone(),
            group.clone(),
            resource,
            0,
            sender,
        ));
        Self {
            events,
            _task: task,
        }
    }

    pub(super) async fn next(&mut self) -> Option<Vec<WatchEvent>> {
        Some(self.events.recv().await?.1)
    }
}

#[doc(hidden)]
pub use crate::compat::FEWEST_NODES;
