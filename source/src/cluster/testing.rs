//! An API server in memory, for tests with a paused clock. It lists, watches and replaces objects, and selects them by name.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Bytes;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::deadline::{is_watch, parameter};

/// The server. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Server {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<()>,
    disconnected: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The resource and the watch event of each change. Its version is its position, from 1.
    history: Vec<(String, Value)>,
    /// The HTTP status with which a resource is refused.
    refused: BTreeMap<String, u16>,
    /// Requests, and objects in answers, by resource.
    requests: BTreeMap<String, usize>,
    sent: BTreeMap<String, usize>,
}

impl Server {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn client(&self) -> Client {
        let server = self.clone();
        let answer = move |request| {
            let server = server.clone();
            async move {
                let (code, lines) = server.answer(request).await;
                let frame =
                    |line| Ok::<_, Infallible>(Frame::data(Bytes::from(format!("{line}\n"))));
                let body = StreamBody::new(lines.map(frame));
                Response::builder().status(code).body(body)
            }
        };
        Client::new(tower::service_fn(answer), "default")
    }

    /// Creates or replaces an object.
    pub(super) fn put(&self, resource: &str, object: Value) {
        self.record(resource, "MODIFIED", object);
    }

    pub(super) fn delete(&self, resource: &str, object: Value) {
        self.record(resource, "DELETED", object);
    }

    fn record(&self, resource: &str, change: &str, mut object: Value) {
        let history = &mut self.state().history;
        object["metadata"]["resourceVersion"] = (history.len() + 1).to_string().into();
        history.push((resource.into(), json!({"type": change, "object": object})));
        self.changed.send_replace(());
    }

    /// Discards all changes after `revision`, like an etcd restore.
    pub(super) fn restore(&self, revision: usize) {
        self.state().history.truncate(revision);
    }

    /// Ends all watches.
    pub(super) fn disconnect(&self) {
        self.disconnected.send_replace(());
    }

    /// Refuses new requests for a resource with this HTTP status, or no longer.
    pub(super) fn refuse(&self, resource: &str, code: Option<u16>) {
        match code {
            Some(code) => self.state().refused.insert(resource.into(), code),
            None => self.state().refused.remove(resource),
        };
    }

    /// How many requests there were for a resource since the last call.
    pub(super) fn requests(&self, resource: &str) -> usize {
        self.state().requests.remove(resource).unwrap_or(0)
    }

    /// How many objects of a resource were sent since the last call, in lists and watches.
    pub(super) fn sent(&self, resource: &str) -> usize {
        self.state().sent.remove(resource).unwrap_or(0)
    }

    async fn answer(self, request: Request<Body>) -> (u16, BoxStream<'static, Value>) {
        let (head, body) = request.into_parts();
        let is_write = head.method != Method::GET;
        let resource = head.uri.path().rsplit('/').nth(usize::from(is_write));
        let resource = resource.unwrap().to_owned();
        let one = |code, value| (code, stream::iter([value]).boxed());
        *self.state().requests.entry(resource.clone()).or_default() += 1;
        let refused = self.state().refused.get(&resource).copied();
        if let Some(code) = refused {
            let status =
                json!({"kind": "Status", "status": "Failure", "message": "no", "code": code});
            return one(code, status);
        }
        if is_write {
            let object: Value =
                serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap();
            self.put(&resource, object.clone());
            return one(200, object);
        }
        let name = parameter(&head.uri, "fieldSelector").and_then(|s| s.split_once("%3D"));
        let selection = Selection {
            resource,
            name: name.map(|(_, terms)| terms.split("%2C").next().unwrap().to_owned()),
        };
        if !is_watch(&head.uri) {
            let exact = parameter(&head.uri, "resourceVersion").map(|v| v.parse().unwrap());
            return one(200, self.list(&selection, exact));
        }
        let number = |name| parameter(&head.uri, name).unwrap().parse().unwrap();
        let end = tokio::time::sleep(Duration::from_secs(number("timeoutSeconds")));
        let from = usize::try_from(number("resourceVersion")).unwrap();
        let mut disconnected = self.disconnected.subscribe();
        let disconnected = async move { disconnected.changed().await };
        let bookmark = stream::iter([self.clone()])
            .filter_map(move |server| async move { server.bookmark(from) });
        let events = stream::unfold(from, move |from| {
            self.clone().event(selection.clone(), from)
        });
        let events = events.take_until(end).chain(bookmark);
        (200, events.take_until(disconnected).boxed())
    }

    /// The bookmark at the end of a watch. A watch from a future version gets none.
    fn bookmark(&self, from: usize) -> Option<Value> {
        let revision = self.state().history.len();
        let metadata = json!({"resourceVersion": revision.to_string()});
        let object = json!({"apiVersion": "v1", "kind": "Any", "metadata": metadata});
        (revision >= from).then(|| json!({"type": "BOOKMARK", "object": object}))
    }

    fn list(&self, selection: &Selection, exact: Option<usize>) -> Value {
        let mut state = self.state();
        let revision = exact.unwrap_or(state.history.len());
        let events = state.history[..revision]
            .iter()
            .filter(|c| selection.has(c));
        let last = events.map(|(_, event)| (event["object"]["metadata"]["name"].as_str(), event));
        let last = last.collect::<BTreeMap<_, _>>().into_values();
        let existing = last.filter(|event| event["type"] != "DELETED");
        let items: Vec<Value> = existing.map(|event| event["object"].clone()).collect();
        *state.sent.entry(selection.resource.clone()).or_default() += items.len();
        json!({"metadata": {"resourceVersion": revision.to_string()}, "items": items})
    }

    /// The first event after a version, and its own version.
    async fn event(self, selection: Selection, mut version: usize) -> Option<(Value, usize)> {
        let mut changed = self.changed.subscribe();
        loop {
            let next = self.state().history.get(version).cloned();
            let Some(change) = next else {
                changed.changed().await.ok()?;
                continue;
            };
            version += 1;
            if selection.has(&change) {
                *self.state().sent.entry(change.0).or_default() += 1;
                return Some((change.1, version));
            }
        }
    }
}

#[derive(Clone)]
struct Selection {
    resource: String,
    name: Option<String>,
}

impl Selection {
    fn has(&self, (resource, event): &(String, Value)) -> bool {
        let is_named = |name: &String| event["object"]["metadata"]["name"] == *name;
        *resource == self.resource && self.name.as_ref().is_none_or(is_named)
    }
}
