//! Tracks the endpoints of the Service `default/kubernetes`, at which a pod reaches the API servers without a service proxy.
//!
//! Every EndpointSlice watch updates one list, which all clients in the process share. The controller copies the list to a ConfigMap, and
//! the kubelet passes it to each new container in a variable. So a node that boots or joins needs no state of its own.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ferrolb_api::object::Object;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::access::refusal;
use super::list_watch::WatchGroup;
use super::merge::WatchEvent;
use super::nodes::Watch;
use super::watch::Resource;
use crate::decode::Decoded;

/// The environment variable with the API server endpoints to use at startup, as comma-separated `IP:PORT`.
pub(super) const VARIABLE: &str = "FERROLB_API_SERVERS";
/// The ConfigMap whose `endpoints` key supplies the pods' `FERROLB_API_SERVERS` environment variable.
const CONFIG_MAP: &str = "ferrolb-api-servers";
/// The maximum number of current API server endpoints to use.
const MAX_CURRENT: usize = 16;
/// How many removed API server endpoints are kept as fallbacks. A cluster shutdown leaves one server in the EndpointSlice, and that server
/// may never restart. Knowing three of five servers guarantees that one of them is in any quorum.
const MAX_FORMER: usize = 2;
/// How often an unchanged API server list is rewritten to its ConfigMap. A reinstallation may empty the ConfigMap, and the controller has
/// no read access with which to notice that.
const REWRITE_INTERVAL: Duration = Duration::from_secs(600);
/// The delay before retrying a failed update of the `ferrolb-api-servers` ConfigMap.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The API server endpoints that a process has learned.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    current: Vec<SocketAddr>,
    /// The API servers that have left the `default/kubernetes` EndpointSlice, latest first.
    former: Vec<SocketAddr>,
}

impl Endpoints {
    fn parse(text: &str) -> Self {
        let entries = text.split(',').map(str::trim).filter(|e| !e.is_empty());
        let mut endpoints = Self::default();
        for entry in entries.take(MAX_CURRENT) {
            match entry.parse() {
                Ok(endpoint) => endpoints.current.push(endpoint),
                Err(_) => warn!("{VARIABLE}: ignoring {entry:?}; use the form 192.0.2.1:6443"),
            }
        }
        endpoints
    }

    fn update(&mut self, current: Vec<SocketAddr>) {
        self.former = self.ordered(0);
        self.former.retain(|endpoint| !current.contains(endpoint));
        self.former.truncate(MAX_FORMER);
        self.current = current;
    }

    /// All API server endpoints, in the order in which to try them. A random `offset` spreads the clients over the current endpoints.
    pub(super) fn ordered(&self, offset: usize) -> Vec<SocketAddr> {
        let (head, tail) = self.current.split_at(offset % self.current.len().max(1));
        [tail, head, &self.former].concat()
    }
}

/// Locks the process-wide list of API server endpoints.
pub(super) fn known() -> MutexGuard<'static, Endpoints> {
    static KNOWN: LazyLock<Mutex<Endpoints>> =
        LazyLock::new(|| Endpoints::parse(&std::env::var(VARIABLE).unwrap_or_default()).into());
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this process has an API server endpoint, from its environment or from a watch.
pub fn knows_api_servers() -> bool {
    !known().current.is_empty()
}

/// Records the API server endpoints if `event` is about the EndpointSlice `default/kubernetes`. Returns true if any of them is ready.
pub(super) fn learn(event: &WatchEvent) -> bool {
    if let WatchEvent::Listed(key, decoded) | WatchEvent::Applied(key, decoded) = event
        && (key.namespace(), key.name()) == ("default", "kubernetes")
        && let Decoded::Good(object, _) = &**decoded
        && let Object::EndpointSlice(slice) = &**object
        && let Some(port) = slice.ports.iter().find(|port| port.name == "https")
        && slice.endpoints.iter().any(|e| e.ready)
    {
        let ready = slice.endpoints.iter().filter(|e| e.ready).take(MAX_CURRENT);
        known().update(ready.map(|e| (e.address, port.port).into()).collect());
        return true;
    }
    false
}

/// Keeps the ConfigMap `ferrolb-api-servers` in `namespace` up to date until the future is dropped. Never writes an empty list.
pub async fn publish_api_servers(client: Client, namespace: String) {
    let mut slice = Watch::start(&client, &WatchGroup::default(), Resource::api_servers());
    let maps = Api::<ConfigMap>::namespaced(client, &namespace);
    let (mut wanted, mut due, mut failing) = (Vec::new(), Instant::now(), false);
    loop {
        tokio::select! {
            events = slice.next() => {
                let Some(events) = events else { return };
                if events.iter().any(learn) && known().ordered(0) != wanted {
                    (wanted, due) = (known().ordered(0), Instant::now());
                }
            }
            () = sleep_until(due), if !wanted.is_empty() => {
                let list = Vec::from_iter(wanted.iter().map(ToString::to_string)).join(",");
                let patch = Patch::Merge(json!({"data": {"endpoints": list}}));
                let error = maps.patch(CONFIG_MAP, &PatchParams::apply("ferrolb"), &patch).await.err();
                let failed_before = std::mem::replace(&mut failing, error.is_some());
                due = Instant::now() + if failing { RETRY_INTERVAL } else { REWRITE_INTERVAL };
                if let Some(error) = error.filter(|_| !failed_before) {
                    let why = refusal(&error, "patch configmaps");
                    warn!("ConfigMap {namespace}/{CONFIG_MAP} was not updated, so a booting node may not find the API servers: {why}. If this persists, reapply ferrolb's chart or manifests");
                }
            }
        }
    }
}
