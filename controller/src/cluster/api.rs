//! The `Writer` implementation for a real API server.
//!
//! One request to the subresource `status` carries both addresses and annotation. For Services this subresource also accepts
//! changes of annotations, so the controller needs no permission to change the rest of a Service. The request contains uid and
//! resourceVersion, so the API server refuses it if the Service was recreated or changed. [`events`] writes the events.

pub mod events;

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::{ALLOCATED_FROM, PREFIXES};
use ferrolb_api::crd::AddressRange;
use ferrolb_api::object::Kind;
use ferrolb_api::refusal::Refusal;
use ferrolb_api::view::IngressPort;
use ferrolb_source::cluster::access::refusal;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use tokio::time::sleep;
use tracing::warn;

use self::events::{Events, Reporting};
use super::diff::Write;
use super::event::Event;
use super::pool_status::PoolStatus;
use super::verdict::{self, Verdict};
use super::writer::Writer;

/// The controller's name as field manager and in events.
pub const NAME: &str = ferrolb_api::internal::OWN_MANAGER;
/// The delay before retrying a list request after a transient failure.
const LIST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Writes the controller's statuses and events to the Kubernetes API.
pub struct KubeWriter {
    client: Client,
    /// The namespace of the pools.
    pools: String,
    events: Events,
}

impl KubeWriter {
    /// `instance` identifies this controller in events: the name of the pod or host. `pools` is the namespace of the pools.
    pub fn new(client: Client, instance: &str, pools: &str) -> Self {
        Self {
            pools: pools.to_owned(),
            events: Events::new(client.clone(), NAME, instance),
            client,
        }
    }

    /// Reads `status.recentlyUsed` from all pools, retrying while the API server is unavailable. Any other failure gives an empty list, and
    /// the pool watch reports it.
    pub async fn recently_used(&self) -> Vec<AddressRange> {
        let pools = self.objects(Kind::IpAddressPool, &self.pools);
        let mut is_said = false;
        let listed = loop {
            let refused = match pools.list(&ListParams::default()).await {
                Ok(listed) => break listed,
                Err(error) => refusal(&error, ""),
            };
            if !refused.passes() {
                return Vec::new();
            }
            if !std::mem::replace(&mut is_said, true) {
                warn!("no IPs are assigned until the pools can be listed: {refused}");
            }
            sleep(LIST_RETRY_DELAY).await;
        };
        let lists = listed
            .iter()
            .filter_map(|pool| pool.data["status"]["recentlyUsed"].as_array());
        let texts = lists.flatten().filter_map(Value::as_str);
        texts
            .filter_map(|text| AddressRange::parse(text).ok())
            .collect()
    }

    /// An API handle for one kind in a namespace.
    fn objects(&self, of: Kind, namespace: &str) -> Api<DynamicObject> {
        let (group, version, kind) = events::regarded(of);
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        Api::namespaced_with(self.client.clone(), namespace, &resource)
    }

    /// Changes the status of an object.
    async fn patch(&self, of: Kind, object: &ObjectKey, patch: Patch<Value>) -> kube::Result<()> {
        let params = PatchParams {
            field_manager: Some(NAME.to_owned()),
            force: matches!(patch, Patch::Apply(_)),
            ..PatchParams::default()
        };
        let objects = self.objects(of, object.namespace());
        let done = objects.patch_status(object.name(), &params, &patch).await;
        done.map(drop)
    }

    /// Looks up an object's UID, or returns an empty string. Uses `list`, because the controller has no RBAC permission for `get`.
    async fn uid(&self, of: Kind, object: &ObjectKey) -> String {
        let named = ListParams::default().fields(&format!("metadata.name={}", object.name()));
        let api = self.objects(of, object.namespace());
        let found = api.list_metadata(&named).await.ok();
        let found = found.and_then(|list| list.items.into_iter().next());
        found.and_then(|o| o.metadata.uid).unwrap_or_default()
    }
}

fn state_kind() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(
        "metallb.io",
        "v1beta1",
        "ConfigurationState",
    ))
}

/// An API handle for the ConfigurationStates in `namespace`.
pub(super) fn states(client: &Client, namespace: &str) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &state_kind())
}

impl Writer for KubeWriter {
    async fn assign(&self, write: &Write) -> Result<(), Refusal> {
        let set = async |write: &Write| self.patch(Kind::Service, &write.key, patch(write)).await;
        let done = set(write).await;
        if done.as_ref().is_err_and(may_be_too_large) {
            for less in fallback_patches(write) {
                if !set(&less).await.is_err_and(|e| may_be_too_large(&e)) {
                    break;
                }
            }
        }
        done.map_err(|e| refusal(&e, "patch services/status"))
    }

    async fn pool(&self, pool: &ObjectKey, status: &PoolStatus) -> Result<(), Refusal> {
        let patch = Patch::Merge(json!({"status": status}));
        let done = self.patch(Kind::IpAddressPool, pool, patch).await;
        done.map_err(|e| refusal(&e, "patch ipaddresspools.metallb.io/status"))
    }

    async fn verdict(&self, verdict: &Verdict) -> Result<(), Refusal> {
        let states = states(&self.client, &self.pools);
        let params = PatchParams {
            field_manager: Some(NAME.to_owned()),
            ..PatchParams::default()
        };
        let patch = Patch::Merge(json!({"status": verdict}));
        let set = || states.patch_status(verdict::NAME, &params, &patch);
        let done = match set().await {
            Err(kube::Error::Api(status)) if status.code == 404 => {
                let state = DynamicObject::new(verdict::NAME, &state_kind());
                let created = states.create(&PostParams::default(), &state).await;
                created.map_err(|e| refusal(&e, "create configurationstates.metallb.io"))?;
                set().await
            }
            done => done,
        };
        done.map(drop)
            .map_err(|e| refusal(&e, "patch configurationstates.metallb.io/status"))
    }

    async fn shows_verdict(&self, verdict: &Verdict) -> Result<bool, Refusal> {
        let state = states(&self.client, &self.pools)
            .get_opt(verdict::NAME)
            .await;
        let state = state.map_err(|e| refusal(&e, "get configurationstates.metallb.io"))?;
        // Compare only `result` and `errorSummary`, because MetalLB's ConfigurationState CRD prunes ferrolb's other status fields.
        Ok(state.is_some_and(|state| {
            let status = &state.data["status"];
            status["result"] == json!(verdict.result)
                && status["errorSummary"].as_str().unwrap_or_default() == verdict.error_summary
        }))
    }

    async fn counts(&self) -> Result<BTreeMap<ObjectKey, [i64; 4]>, Refusal> {
        let pools = self.objects(Kind::IpAddressPool, &self.pools);
        let listed = pools.list(&ListParams::default()).await;
        let listed = listed.map_err(|e| refusal(&e, "list ipaddresspools.metallb.io"))?;
        let counts = listed.iter().filter_map(|pool| {
            let fields = [
                "assignedIPv4",
                "assignedIPv6",
                "availableIPv4",
                "availableIPv6",
            ];
            let [a, b, c, d] = fields.map(|field| pool.data["status"][field].as_i64());
            Some((
                ObjectKey::new(self.pools.as_str(), pool.name_any()),
                [a?, b?, c?, d?],
            ))
        });
        Ok(counts.collect())
    }

    async fn event(&self, event: &Event) -> Result<(), Refusal> {
        let found = if event.uid.is_empty() && event.of != Kind::Service {
            self.uid(event.of, &event.object).await
        } else {
            event.uid.clone()
        };
        let reporting = Reporting {
            of: event.of,
            object: &event.object,
            uid: &found,
            warning: event.kind.is_warning(),
            reason: event.kind.reason(),
            action: event.kind.action(),
            note: &event.note,
        };
        self.events.publish(&reporting).await
    }
}

/// Whether a smaller status patch may succeed. Exceeding the annotation size limit gives an Invalid error, and exceeding etcd's limit gives
/// a server error.
fn may_be_too_large(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let says = |words| status.message.contains(words);
    match refusal(error, "") {
        Refusal::Rejected { .. } => true,
        Refusal::Busy { .. } => says("too large") || says("larger than max"),
        _ => false,
    }
}

/// Smaller Service status patches to try if `write` is too large: without the pool annotation, then with only the unchanged VIPs, then with
/// no VIP. Otherwise a tenant could block the removal of a VIP by filling its Service to the size limit.
fn fallback_patches(write: &Write) -> impl Iterator<Item = Write> {
    let mut steps = Vec::new();
    if !write.addresses.is_empty() && write.addresses != write.before {
        steps.push(write.addresses.clone());
        if write.before.iter().any(|ip| !write.addresses.contains(ip)) {
            let staying = write
                .addresses
                .iter()
                .filter(|ip| write.before.contains(ip));
            steps.extend([staying.copied().collect(), Vec::new()]);
        }
    }
    steps.dedup();
    steps.into_iter().map(|addresses| Write {
        addresses,
        pool: None,
        ..write.clone()
    })
}

/// Builds the status patch. VIPs are set by server-side apply, but cleared by a merge patch, because an apply does not remove the fields of
/// another manager, such as MetalLB.
fn patch(write: &Write) -> Patch<Value> {
    let mut metadata = json!({});
    if !write.uid.is_empty() {
        metadata["uid"] = write.uid.clone().into();
    }
    if let Some(version) = write.version {
        metadata["resourceVersion"] = version.to_string().into();
    }
    let [name, older] = PREFIXES.map(|prefix| format!("{prefix}{ALLOCATED_FROM}"));
    if write.addresses.is_empty() {
        metadata["annotations"] = json!({name: write.pool, older: null});
        let status = json!({"loadBalancer": {"ingress": null}});
        return Patch::Merge(json!({"metadata": metadata, "status": status}));
    }
    metadata["name"] = write.key.name().into();
    if let Some(pool) = &write.pool {
        metadata["annotations"] = json!({name: pool});
    }
    let port = |of: &IngressPort| {
        let mut port = json!({"port": of.port, "protocol": of.protocol});
        if of.clashes {
            port["error"] = IngressPort::CLASH.into();
        }
        port
    };
    let entry = |ip| {
        let mut entry = json!({"ip": ip, "ipMode": "VIP"});
        if !write.ports.is_empty() {
            entry["ports"] = write.ports.iter().map(port).collect();
        }
        entry
    };
    let ingress: Vec<Value> = write.addresses.iter().map(entry).collect();
    Patch::Apply(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "status": {"loadBalancer": {"ingress": ingress}},
    }))
}

#[cfg(test)]
mod tests;
