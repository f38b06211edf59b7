//! How the agents of a large cluster know all Nodes without watching them.
//!
//! Each kubelet rewrites its Node every five minutes, and no selector hides that from a watch. If all agents watch all Nodes, the API
//! server sends events in the square of their number. So the controller watches for all, and publishes a digest of what ferrolb reads of
//! Nodes in one Lease (`publish`). An agent whose own Nodes have the same digest stops its watch (`follow`).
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

/// The name of the Lease, in the namespace of the agents.
pub const LEASE: &str = "ferrolb-node-digest";
/// With fewer Nodes there is no digest: its renewals would be more events than theirs.
pub const MIN_NODES: usize = 32;
/// The longest time between two digests.
const RENEW_INTERVAL: Duration = Duration::from_secs(15);

/// A watch that ends when it is dropped.
struct Watch {
    news: mpsc::Receiver<(usize, Vec<WatchEvent>)>,
    _task: JoinSet<()>,
}

impl Watch {
    fn start(client: &Client, group: &WatchGroup, resource: Resource) -> Self {
        let (tell, news) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(watch::follow(
            client.clone(),
            group.clone(),
            resource,
            0,
            tell,
        ));
        Self { news, _task: task }
    }

    async fn next(&mut self) -> Option<Vec<WatchEvent>> {
        Some(self.news.recv().await?.1)
    }
}

#[doc(hidden)]
pub use crate::compat::FEWEST_NODES;
