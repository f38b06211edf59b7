//! Watches the workloads and Node labels on which `--coexist` depends.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_api::Backoff;
use ferrolb_source::cluster::access::refusal;
use ferrolb_source::internal::WatchGroup;
use futures_util::StreamExt;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, ResourceExt};
use tokio::sync::watch;
use tracing::warn;

use super::workload::{self, Labels, Workload};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// The watched objects, or why the initial list has not succeeded. After a later failure, the last list is kept.
pub type Followed<T> = watch::Receiver<Result<Vec<T>, String>>;

/// Watches the workloads of one kind in a namespace, or only the workload called `name`.
pub fn workloads(
    client: &Client,
    kind: &'static str,
    namespace: &str,
    name: Option<&str>,
) -> Followed<Workload> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", kind));
    let api = Api::namespaced_with(client.clone(), namespace, &resource);
    let what = format!("{} in namespace {namespace}", resource.plural);
    follow(api, name, what, move |object| workload::read(kind, object))
}

pub(super) fn labels(client: &Client, node: &str) -> Followed<Labels> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Node"));
    let api = Api::all_with(client.clone(), &resource);
    follow(api, Some(node), resource.plural, |node| {
        Some(node.labels().clone())
    })
}

fn follow<T: Clone + Send + Sync + 'static>(
    api: Api<DynamicObject>,
    name: Option<&str>,
    what: String,
    read: impl Fn(&DynamicObject) -> Option<T> + Send + 'static,
) -> Followed<T> {
    let config = watcher::Config {
        field_selector: name.map(|name| format!("metadata.name={name}")),
        ..watcher::Config::default()
    };
    let (tell, followed) = watch::channel(Err(format!("{what}: no answer yet")));
    tokio::spawn(async move {
        let mut events = WatchGroup::default().watch(api, config);
        let (mut known, mut backoff) = (BTreeMap::new(), RETRY_BACKOFF);
        while let Some(event) = events.next().await {
            let is_complete = matches!(
                event,
                Ok(Event::InitDone | Event::Apply(_) | Event::Delete(_))
            );
            match event {
                Ok(Event::Init) => known.clear(),
                Ok(Event::InitDone) => {}
                Ok(Event::InitApply(object) | Event::Apply(object)) => {
                    known.insert(object.name_any(), read(&object));
                }
                Ok(Event::Delete(object)) => {
                    known.remove(&object.name_any());
                }
                Err(error) => {
                    if let watcher::Error::InitialListFailed(error) = &error {
                        let why = refusal(error, &format!("list and watch {what}"));
                        report(&tell, format!("{what}: {why}"));
                    }
                    tokio::time::sleep(backoff.next(0)).await;
                }
            }
            if is_complete {
                backoff.reset();
                let _ = tell.send(Ok(known.values().flatten().cloned().collect()));
            }
        }
    });
    followed
}

fn report<T>(tell: &watch::Sender<Result<Vec<T>, String>>, why: String) {
    if tell.borrow().as_ref().is_err_and(|before| *before != why) {
        warn!("still waiting for the API server: {why}");
        let _ = tell.send(Err(why));
    }
}
