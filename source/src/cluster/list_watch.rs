//! The list-and-watch protocol: a paged list, a watch from the list's resourceVersion, bookmarks, and a new list after 410 Gone
//! (Kubernetes API concepts, "Efficient detection of changes"). Callers pause after errors.
//!
//! The events are those of `kube`'s watcher, which cannot be used because it resumes unconditionally. After an etcd restore, the API
//! server accepts a watch from a future resourceVersion and silently drops all events and bookmarks up to that version
//! (`cacheWatcher.process` in k8s.io/apiserver). So an interrupted or silent watch first verifies its [`Position`] by reading one object.

mod position;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use kube::api::{ListParams, VersionMatch, WatchEvent, WatchParams};
use kube::runtime::watcher::{Config, Error, Event};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use self::position::{History, Position};
use super::deadline::parameter;

/// The `timeoutSeconds` of each watch request.
const WATCH_SECONDS: u32 = 120;
/// A watch that is silent for this long is restarted.
const IDLE_LIMIT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// The HTTP status for a resourceVersion that the server no longer has.
const GONE: u16 = 410;

/// A group of API watches that all relist when one of them detects an etcd restore. Clones refer to the same group.
#[derive(Debug, Clone, Default)]
pub struct WatchGroup {
    restored: watch::Sender<()>,
}

impl WatchGroup {
    /// Lists and watches forever, with the selectors and the page size of `config`.
    pub fn watch<K>(
        &self,
        api: Api<K>,
        config: Config,
    ) -> BoxStream<'static, Result<Event<K>, Error>>
    where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let watcher = Watcher {
            api,
            config,
            group: self.clone(),
            position: Position::default(),
        };
        let start = (watcher, State::Start, self.restored.subscribe());
        let steps = stream::unfold(start, |(mut watcher, state, mut restored)| async move {
            let (event, state) = tokio::select! {
                biased;
                _ = restored.changed() => (None, State::Start),
                step = watcher.step(state) => step,
            };
            Some((event, (watcher, state, restored)))
        });
        steps.filter_map(std::future::ready).boxed()
    }
}

/// Whether a request is a `limit=1` list, which a watch uses to check for an etcd restore.
pub(super) fn is_verification(uri: &http::Uri) -> bool {
    parameter(uri, "limit") == Some("1")
}

/// The next action of a watcher.
enum State<K> {
    Start,
    /// Request the page with this continue token.
    List(Option<String>),
    /// Deliver the remaining objects of a list page, then request the next page with the continue token, if there is one.
    Page(std::vec::IntoIter<K>, Option<String>),
    Verify,
    Connect,
    Watch(Connection<K>),
}

struct Connection<K> {
    events: BoxStream<'static, kube::Result<WatchEvent<K>>>,
    /// The earliest time at which the API server ends the watch because of `timeoutSeconds`.
    expires: Instant,
    /// Whether the watch last received an event or a bookmark, rather than an error.
    is_healthy: bool,
}

type Step<K> = (Option<Result<Event<K>, Error>>, State<K>);

struct Watcher<K> {
    api: Api<K>,
    config: Config,
    group: WatchGroup,
    position: Position,
}

impl<K: Resource + Clone + DeserializeOwned + Debug + Send + 'static> Watcher<K> {
    async fn step(&mut self, state: State<K>) -> Step<K> {
        match state {
            State::Start => {
                self.position = Position::default();
                (Some(Ok(Event::Init)), State::List(None))
            }
            State::List(token) => match self.list(token).await {
                Ok(page) => (None, page),
                Err(error) => (Some(Err(error)), State::Start),
            },
            State::Page(mut objects, token) => match objects.next() {
                Some(object) => (
                    Some(Ok(Event::InitApply(object))),
                    State::Page(objects, token),
                ),
                None if token.is_some() => (None, State::List(token)),
                None => (Some(Ok(Event::InitDone)), State::Connect),
            },
            State::Verify => resumed(self.verify().await),
            State::Connect => resumed(self.connect().await),
            State::Watch(connection) => self.receive(connection).await,
        }
    }

    async fn list(&mut self, continue_token: Option<String>) -> Result<State<K>, Error> {
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit: self.config.page_size,
            continue_token,
            ..ListParams::default()
        };
        let page = self.api.list(&params).await;
        let page = page.map_err(Error::InitialListFailed)?;
        let version = page.metadata.resource_version.filter(|v| !v.is_empty());
        self.position
            .advance(version.ok_or(Error::NoResourceVersion)?);
        for object in &page.items {
            self.position.record_listed(object.meta());
        }
        let token = page.metadata.continue_.filter(|token| !token.is_empty());
        Ok(State::Page(page.items.into_iter(), token))
    }

    async fn verify(&self) -> kube::Result<State<K>> {
        // Omit the resourceVersion to get a consistent read. Stale data from an API server's cache would be mistaken for an etcd restore.
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self
                .position
                .selector(self.config.field_selector.as_deref()),
            limit: Some(1),
            ..ListParams::default()
        };
        let mut history = self.compare(&params).await?;
        if history == History::Unknown {
            let past = params.at(self.position.version());
            history = self.compare(&past.matching(VersionMatch::Exact)).await?;
        }
        if history == History::Diverged {
            warn!(
                resource = self.api.resource_url(),
                resource_version = self.position.version(),
                "etcd appears to have been restored from a backup; listing the objects again"
            );
            self.group.restored.send_replace(());
        }
        Ok(match history {
            History::Same => State::Connect,
            History::Diverged | History::Unknown => State::Start,
        })
    }

    async fn compare(&self, params: &ListParams) -> kube::Result<History> {
        let list = self.api.list(params).await?;
        let revision = list.metadata.resource_version.as_deref();
        Ok(self
            .position
            .compare(revision, list.items.first().map(K::meta)))
    }

    async fn connect(&self) -> kube::Result<State<K>> {
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            ..WatchParams::default().timeout(WATCH_SECONDS)
        };
        let expires = Instant::now() + Duration::from_secs(u64::from(WATCH_SECONDS) - 1);
        let events = self.api.watch(&params, self.position.version()).await?;
        Ok(State::Watch(Connection {
            events: events.boxed(),
            expires,
            is_healthy: false,
        }))
    }

    async fn receive(&mut self, mut connection: Connection<K>) -> Step<K> {
        let item = match timeout(IDLE_LIMIT, connection.events.next()).await {
            Ok(Some(item)) => item,
            Ok(None) if connection.is_healthy && Instant::now() >= connection.expires => {
                return (None, State::Connect);
            }
            Ok(None) | Err(_) => return (None, State::Verify),
        };
        connection.is_healthy = item.is_ok();
        let event = match item {
            Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)) => {
                self.position.record_event(object.meta(), true);
                Some(Ok(Event::Apply(object)))
            }
            Ok(WatchEvent::Deleted(object)) => {
                self.position.record_event(object.meta(), false);
                Some(Ok(Event::Delete(object)))
            }
            Ok(WatchEvent::Bookmark(bookmark)) => {
                self.position.advance(bookmark.metadata.resource_version);
                None
            }
            Ok(WatchEvent::Error(status)) => {
                let next = match status.code {
                    GONE => State::Start,
                    _ => State::Verify,
                };
                return (Some(Err(Error::WatchError(status.boxed()))), next);
            }
            // The stream continues after a line that cannot be decoded.
            Err(error) => Some(Err(Error::WatchFailed(error))),
        };
        (event, State::Watch(connection))
    }
}

/// Maps the result of resuming a watch to the next state. HTTP 410 relists, and other errors check for an etcd restore.
fn resumed<K>(result: kube::Result<State<K>>) -> Step<K> {
    let error = match result {
        Ok(state) => return (None, state),
        Err(error) => error,
    };
    let next = match &error {
        kube::Error::Api(status) if status.code == GONE => State::Start,
        _ => State::Verify,
    };
    (Some(Err(Error::WatchStartFailed(error))), next)
}
