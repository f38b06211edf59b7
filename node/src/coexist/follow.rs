//! Watches the `ferrolb-roles` ConfigMap, the workloads and the Nodes on which `--coexist` depends.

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

use super::built_in::BuiltIn;
use super::record::{CONFIG_MAP, Record};
use super::workload::{self, Labels, Workload};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(5));

/// The watched objects, or why the initial list has not succeeded. After a later failure, the last list is kept.
pub type Followed<T> = watch::Receiver<Result<Vec<T>, String>>;

/// The fields of the agent's Node that affect the agent's `--coexist` role.
#[derive(Debug, Clone, Default)]
pub(super) struct OwnNode {
    pub(super) uid: String,
    pub(super) labels: Labels,
    pub(super) built_in: Option<BuiltIn>,
}

/// How a watch treats an RBAC denial: the daemon waits for a `Required` permission, and sees an empty list without an `Optional` one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Permission {
    Required,
    Optional,
}

/// Watches the workloads of one kind in a namespace, or only the workload called `name`.
pub fn workloads(
    client: &Client,
    kind: &'static str,
    namespace: &str,
    name: Option<&str>,
) -> Followed<Workload> {
    let api = api(client, "apps/v1", kind, namespace);
    let read = move |object: &DynamicObject| workload::read(kind, object);
    follow(api, named(name), Permission::Required, read)
}

/// Watches the DaemonSets in MetalLB's namespace. A denied request counts as an empty list, because deleting that namespace also deletes
/// ferrolb's RBAC Role there.
pub(super) fn speakers(client: &Client, namespace: &str) -> Followed<Workload> {
    let api = api(client, "apps/v1", "DaemonSet", namespace);
    let read = |object: &DynamicObject| workload::read("DaemonSet", object);
    follow(api, named(None), Permission::Optional, read)
}

/// Watches the `ferrolb-roles` ConfigMap, which installations from earlier releases do not have. After an invalid edit, the last valid
/// content stays in effect.
pub fn record(client: &Client, namespace: &str) -> Followed<Record> {
    let mut last = None;
    let read = move |object: &DynamicObject| {
        let record =
            Record(serde_json::from_value(object.data["data"].clone()).unwrap_or_default());
        match record.mistake() {
            Some(mistake) => warn!("{mistake}"),
            None => last = None,
        }
        Some(last.get_or_insert(record).clone())
    };
    let api = api(client, "v1", "ConfigMap", namespace);
    follow(api, named(Some(CONFIG_MAP)), Permission::Optional, read)
}

pub(super) fn own_node(client: &Client, name: &str) -> Followed<OwnNode> {
    let api = api(client, "v1", "Node", "");
    follow(api, named(Some(name)), Permission::Required, |node| {
        Some(OwnNode {
            uid: node.uid()?,
            labels: node.labels().clone(),
            built_in: BuiltIn::of(node),
        })
    })
}

/// Watches the kube-proxy settings of the k3s or RKE2 servers.
pub(super) fn servers(client: &Client) -> Followed<BuiltIn> {
    let config = named(None).labels("node-role.kubernetes.io/control-plane");
    let api = api(client, "v1", "Node", "");
    follow(api, config, Permission::Required, BuiltIn::of)
}

/// An untyped API for a kind. An empty `namespace` means the whole cluster. Typed APIs would add their decoders to the binary.
pub fn api(client: &Client, api_version: &str, kind: &str, namespace: &str) -> Api<DynamicObject> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    match namespace {
        "" => Api::all_with(client.clone(), &resource),
        _ => Api::namespaced_with(client.clone(), namespace, &resource),
    }
}

pub(super) fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403)
}

fn named(name: Option<&str>) -> watcher::Config {
    watcher::Config {
        field_selector: name.map(|name| format!("metadata.name={name}")),
        ..watcher::Config::default()
    }
}

fn follow<T: Clone + Send + Sync + 'static>(
    api: Api<DynamicObject>,
    config: watcher::Config,
    permission: Permission,
    mut read: impl FnMut(&DynamicObject) -> Option<T> + Send + 'static,
) -> Followed<T> {
    let plural = api.resource_url().rsplit('/').next().unwrap_or_default();
    let what = match api.namespace() {
        Some(namespace) => format!("{plural} in namespace {namespace}"),
        None => plural.to_owned(),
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
                        if permission == Permission::Optional
                            && is_forbidden(error)
                            && tell.borrow().is_err()
                        {
                            warn!("continuing without {what}: {why}");
                            let _ = tell.send(Ok(Vec::new()));
                        }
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
