//! The agent's side: delivers the events of all Nodes, from a watch of them or with the help of the digest.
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

/// How long a digest counts: one renewal may be lost.
const SILENCE_LIMIT: Duration = Duration::from_secs(35);
/// How long the digest may differ from what is known here. Either side may be ahead for a moment.
const MISMATCH_LIMIT: Duration = Duration::from_secs(5);
/// Each agent adds up to this much to both, so that not all of them list the Nodes at once.
const SPREAD_MS: u64 = 10_000;
/// The limit for reading the Nodes that one digest names.
const READ_LIMIT: Duration = Duration::from_secs(5);
/// The shortest time for which a digest that failed is not used. A list costs as much as a watch of this length.
const MIN_FALLBACK_DURATION: Duration = Duration::from_secs(300);
/// The pause after the permission to read the digest was refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

/// The agent that a source belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// The name of its Node.
    pub node: String,
    /// The namespace of the agents and the controllers.
    pub namespace: String,
}

/// Takes the place of the watch of Nodes with this number, until the receiver is dropped.
pub(in crate::cluster) async fn follow(
    client: Client,
    group: WatchGroup,
    agent: Agent,
    number: usize,
    tell: mpsc::Sender<(usize, Vec<WatchEvent>)>,
) {
    let mut follower = Follower {
        digests: digests(&group, Api::namespaced(client.clone(), &agent.namespace)),
        hashes: Hashes::default(),
        own: agent.node,
        client,
        group,
        number,
        tell,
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

/// Its functions return `None` when the source has ended.
struct Follower {
    client: Client,
    group: WatchGroup,
    own: String,
    hashes: Hashes,
    digests: BoxStream<'static, Digest>,
    number: usize,
    tell: mpsc::Sender<(usize, Vec<WatchEvent>)>,
}

impl Follower {
    /// Watches until a digest matches, and at least until `earliest`.
    async fn watch_all(&mut self, earliest: Instant) -> Option<Digest> {
        let mut all = Watch::start(&self.client, &self.group, Resource::nodes());
        // What an earlier watch left is not current.
        self.hashes.hear(&WatchEvent::ListBegins);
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

    /// Returns why that no longer works. The own Node is still watched: a drain or a shutdown must not wait for a controller.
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
                    let changes = news?.into_iter().flat_map(|news| of_one(news, &self.own, &mut listed));
                    let changes = changes.collect();
                    self.deliver(changes).await?;
                }
                next = self.digests.next() => {
                    (digest, heard) = (next?, Instant::now());
                    // What cannot be read remains a mismatch.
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
            // An answer about the own Node could overtake the events of its watch.
            if name != self.own
                && let Ok(news) = Resource::nodes().read(&self.client, &name).await
            {
                self.deliver(vec![news]).await?;
            }
        }
        Some(())
    }

    /// Delivers all of it or, if it is cancelled, nothing.
    async fn deliver(&mut self, news: Vec<WatchEvent>) -> Option<()> {
        let place = self.tell.reserve().await.ok()?;
        for news in &news {
            self.hashes.hear(news);
        }
        place.send((self.number, news));
        Some(())
    }
}

/// An event of the watch of one Node, as an event of all. Its list says nothing about the others. `listed` keeps what that list has.
fn of_one(news: WatchEvent, name: &str, listed: &mut Option<WatchEvent>) -> Option<WatchEvent> {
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

/// Each digest that is written from now on. One that is merely listed may be of a controller that is long gone. No request is made before
/// the first one is asked for.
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
