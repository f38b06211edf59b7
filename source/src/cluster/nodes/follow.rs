//! The agent's side of the Node digest: delivers events for all Nodes, either from a full watch or by following the digest.
//!
//! ```text
//!                       a new digest matches
//! watches all Nodes  ------------------------->  watches its own Node, and reads those that a digest names
//!                    <-------------------------
//!                     no digest, or none matches
//! ```

use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::random;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, future};
use k8s_openapi::api::coordination::v1::Lease;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::digest::{ANNOTATION, Digest, Hashes};
use super::{LEASE, MIN_NODES, Watch};
use crate::cluster::access::refusal;
use crate::cluster::list_watch::WatchGroup;
use crate::cluster::merge::WatchEvent;
use crate::cluster::watch::{Resource, WatchBackoff};

/// How long an agent waits for the controller's next checksum of all Nodes before it watches Nodes itself. Allows one missed Lease renewal.
const SILENCE_LIMIT: Duration = Duration::from_secs(35);
/// How long the controller's checksum of all Nodes may differ from the agent's before the agent relists. Either may briefly be ahead.
const MISMATCH_LIMIT: Duration = Duration::from_secs(5);
/// The maximum jitter added to `SILENCE_LIMIT` and `MISMATCH_LIMIT`, so that agents do not all relist Nodes at once.
const SPREAD_MS: u64 = 10_000;
/// The timeout for fetching the Nodes that the controller reports as changed.
const READ_LIMIT: Duration = Duration::from_secs(5);
/// The minimum time that an agent watches all Nodes itself after the controller's Node checksum expires or mismatches. Each such fallback
/// needs a full Node list, which costs about as much as watching for this long.
const MIN_FALLBACK_DURATION: Duration = Duration::from_secs(300);
/// The retry delay after RBAC denies access to the Lease that holds the controller's checksum of all Nodes.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

/// The identity of the local agent, for tracking Nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// The name of the agent's Node.
    pub node: String,
    /// The namespace of the agents and the controllers.
    pub namespace: String,
}

/// Sends events for all Nodes, tagged with the watch index `number`, until the receiver is dropped. Replaces a plain Node watch.
pub(in crate::cluster) async fn follow(
    client: Client,
    group: WatchGroup,
    agent: Agent,
    number: usize,
    sender: mpsc::Sender<(usize, Vec<WatchEvent>)>,
) {
    let mut follower = Follower {
        digests: digests(&group, Api::namespaced(client.clone(), &agent.namespace)),
        hashes: Hashes::default(),
        own: agent.node,
        client,
        group,
        number,
        sender,
    };
    let mut earliest = Instant::now();
    while let Some(digest) = follower.watch_all(earliest).await {
        info!("following the controller's digest of the Nodes instead of watching them all");
        let Some(why) = follower.follow_digests(digest).await else {
            return;
        };
        info!("watching all Nodes again, because {why}");
        earliest = Instant::now() + MIN_FALLBACK_DURATION;
    }
}

/// Keeps an agent's Nodes current, either by watching them all or by fetching those that the controller reports as changed. The methods
/// return `None` once the event receiver is dropped.
struct Follower {
    client: Client,
    group: WatchGroup,
    own: String,
    hashes: Hashes,
    digests: BoxStream<'static, Digest>,
    number: usize,
    sender: mpsc::Sender<(usize, Vec<WatchEvent>)>,
}

impl Follower {
    /// Watches all Nodes until, at or after `earliest`, the controller publishes a Node checksum that matches the local cache.
    async fn watch_all(&mut self, earliest: Instant) -> Option<Digest> {
        let mut all = Watch::start(&self.client, &self.group, Resource::nodes());
        // Mark the cached Node hashes as stale until the new watch has listed all Nodes.
        self.hashes.apply_event(&WatchEvent::ListBegins);
        loop {
            tokio::select! {
                news = all.next() => self.deliver(news?).await?,
                digest = self.digests.next(), if self.hashes.len() >= MIN_NODES => {
                    let digest = digest?;
                    let matches = self.hashes.are_current() && self.hashes.match_with(&digest);
                    if matches && Instant::now() >= earliest {
                        return Some(digest);
                    }
                }
            }
        }
    }

    /// Fetches the Nodes that the controller reports as changed, until its checksum of all Nodes stops arriving or mismatches; returns
    /// which happened. Still watches the local Node, because a drain or shutdown must not wait for the controller.
    async fn follow_digests(&mut self, mut digest: Digest) -> Option<&'static str> {
        let mut own = Watch::start(
            &self.client,
            &self.group,
            Resource::nodes().named(&self.own),
        );
        let spread = Duration::from_millis(random::number() % SPREAD_MS);
        let (mut heard, mut differs, mut listed) = (Instant::now(), None, None);
        loop {
            tokio::select! {
                news = own.next() => {
                    let changes = news?.into_iter().flat_map(|news| translate_node_event(news, &self.own, &mut listed));
                    let changes = changes.collect();
                    self.deliver(changes).await?;
                }
                next = self.digests.next() => {
                    (digest, heard) = (next?, Instant::now());
                    // A failed Node fetch needs no handling: if the Node checksum stays mismatched, the agent watches all Nodes again.
                    if let Ok(ended) = timeout(READ_LIMIT, self.read_outdated(&digest)).await {
                        ended?;
                    }
                }
                () = sleep_until(heard + SILENCE_LIMIT + spread) => return Some("no controller renews their digest"),
                () = sleep_until(differs.unwrap_or(heard) + MISMATCH_LIMIT + spread), if differs.is_some() => {
                    return Some("their digest does not match");
                }
            }
            let matches = self.hashes.match_with(&digest);
            differs = (!matches).then(|| differs.unwrap_or_else(Instant::now));
        }
    }

    async fn read_outdated(&mut self, digest: &Digest) -> Option<()> {
        for name in self.hashes.outdated(digest) {
            // Do not fetch the local Node, which has its own watch: older watch events could arrive after the fetched state.
            if name != self.own
                && let Ok(news) = Resource::nodes().read(&self.client, &name).await
            {
                self.deliver(vec![news]).await?;
            }
        }
        Some(())
    }

    /// Records and sends Node events. Cancel-safe: delivers all events or none.
    async fn deliver(&mut self, news: Vec<WatchEvent>) -> Option<()> {
        let place = self.sender.reserve().await.ok()?;
        for news in &news {
            self.hashes.apply_event(news);
        }
        place.send((self.number, news));
        Some(())
    }
}

/// Translates an event from a single-Node watch for the stream of all Nodes. A relist becomes an update or deletion, so that other Nodes
/// are unaffected. `listed` holds the Node until the list ends.
fn translate_node_event(
    news: WatchEvent,
    name: &str,
    listed: &mut Option<WatchEvent>,
) -> Option<WatchEvent> {
    match news {
        WatchEvent::ListBegins => *listed = None,
        WatchEvent::Listed(key, node) => *listed = Some(WatchEvent::Applied(key, node)),
        WatchEvent::ListEnds => {
            let gone = || WatchEvent::Deleted(ObjectKey::new("", name));
            return Some(listed.take().unwrap_or_else(gone));
        }
        other => return Some(other),
    }
    None
}

/// Streams the Node checksums that the controller writes to its Lease from now on. Skips the Lease's initial value, whose writer may be
/// long gone. Makes no request until polled.
fn digests(group: &WatchGroup, leases: Api<Lease>) -> BoxStream<'static, Digest> {
    let config = watcher::Config::default().fields(&format!("metadata.name={LEASE}"));
    let events = group.watch(leases, config).backoff(WatchBackoff::default());
    let mut warned = false;
    let digests = events.filter_map(move |event| match event {
        Ok(Event::Apply(lease)) => {
            let annotations = lease.metadata.annotations.unwrap_or_default();
            let text = annotations.get(ANNOTATION);
            future::ready(text.and_then(|text| Digest::parse(text))).left_future()
        }
        Err(watcher::Error::InitialListFailed(error) | watcher::Error::WatchStartFailed(error))
            if matches!(&error, kube::Error::Api(status) if status.code == 403) =>
        {
            if !std::mem::replace(&mut warned, true) {
                let why = refusal(&error, &format!("list and watch the Lease {LEASE}"));
                warn!("{why}. Until then, this agent watches all Nodes");
            }
            sleep(REFUSED_PAUSE).map(|()| None).right_future()
        }
        _ => future::ready(None).left_future(),
    });
    digests.boxed()
}
