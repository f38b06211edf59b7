//! Helpers shared by the commands that act on nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use ferrolb_api::annotations::{DRAIN, OWN_PREFIX};
use ferrolb_api::crd::l2_status::{self, L2Status};
use ferrolb_api::family::Family;
use ferrolb_source::cluster::access::Connection;
use ferrolb_source::cluster::{bgp_status_kind, l2_status_kind};
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::core::ApiResource;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::api;
use crate::error::Error;

/// Appends advice on running the command in standalone mode (`--state`) to an error from [`api::connect`].
pub(crate) fn add_standalone_hint(error: Error) -> Error {
    let instead =
        "run this on the node and pass only its state directory: --state /var/lib/ferrolb";
    api::without_cluster(error, instead)
}

/// Checks that `state` is an agent's state directory.
pub(crate) fn check_state(state: &Path) -> Result<(), Error> {
    if state.join("lock").exists() {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "no agent has ever run with --state {}: pass the local agent's state directory",
        state.display()
    )))
}

/// Sets one of ferrolb's annotations of a Node; `None` removes it.
pub(crate) async fn annotate(
    connection: &Connection,
    node: &str,
    name: &str,
    value: Option<String>,
) -> Result<Node, Error> {
    let patch = json!({"metadata": {"annotations": {format!("{OWN_PREFIX}{name}"): value}}});
    let (how, patch) = (PatchParams::default(), Patch::Merge(patch));
    let nodes = Api::<Node>::all(connection.client.clone());
    let patched = nodes.patch(node, &how, &patch).await;
    patched.map_err(|error| api::failed(connection, &error, &format!("patch node {node}")))
}

/// The Services that each node announces, from the ServiceL2Status objects in `namespace`.
pub(crate) async fn announced(
    connection: &Connection,
    namespace: &str,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    by_node(connection, namespace, &l2_status_kind(), false, service_of).await
}

/// The Services that each node announces by BGP. Empty if the ServiceBGPStatus CRD is missing or RBAC forbids the list.
pub(crate) async fn routed(
    connection: &Connection,
    namespace: &str,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    by_node(connection, namespace, &bgp_status_kind(), true, service_of).await
}

/// The load-balancer IPs of all Services, by ServiceL2Status name.
pub(crate) async fn addresses_by_status(
    connection: &Connection,
) -> Result<BTreeMap<String, IpAddr>, Error> {
    let services = Api::<Service>::all(connection.client.clone());
    let services = services.list(&ListParams::default()).await;
    let services = services.map_err(|error| api::failed(connection, &error, "list services"))?;
    let mut addresses = BTreeMap::new();
    for service in services {
        let uid = service.uid().unwrap_or_default();
        let ingress = service.status.and_then(|s| s.load_balancer?.ingress);
        let ingress = ingress.into_iter().flatten();
        for ip in ingress.filter_map(|entry| entry.ip?.parse().ok()) {
            addresses.insert(l2_status::name(&uid, Family::of(ip)), ip);
        }
    }
    Ok(addresses)
}

/// The VIPs that each node announces. `addresses` comes from [`addresses_by_status`].
pub(crate) async fn announced_addresses(
    connection: &Connection,
    namespace: &str,
    addresses: &BTreeMap<String, IpAddr>,
) -> Result<BTreeMap<String, BTreeSet<IpAddr>>, Error> {
    let address = |name: &str, _: &L2Status| addresses.get(name).copied();
    by_node(connection, namespace, &l2_status_kind(), false, address).await
}

fn service_of(_name: &str, status: &L2Status) -> Option<String> {
    Some(status.service().to_string())
}

/// Groups status objects by node. `subject` maps an object's name and status to the value to collect.
async fn by_node<T: Ord>(
    connection: &Connection,
    namespace: &str,
    kind: &ApiResource,
    is_optional: bool,
    subject: impl Fn(&str, &L2Status) -> Option<T>,
) -> Result<BTreeMap<String, BTreeSet<T>>, Error> {
    let statuses =
        Api::<DynamicObject>::namespaced_with(connection.client.clone(), namespace, kind);
    let list = match statuses.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if is_optional && matches!(status.code, 403 | 404) => {
            return Ok(BTreeMap::new());
        }
        list => list.map_err(|error| {
            api::failed(
                connection,
                &error,
                &format!("list {}.metallb.io", kind.plural),
            )
        })?,
    };
    let mut nodes: BTreeMap<String, BTreeSet<T>> = BTreeMap::new();
    for object in list {
        if let Some(status) = L2Status::of(&object.data)
            && let Some(subject) = subject(&object.name_any(), &status)
        {
            nodes.entry(status.node).or_default().insert(subject);
        }
    }
    Ok(nodes)
}

/// Whether the Node is cordoned or has the drain annotation.
pub(crate) fn is_drained(node: &Node) -> bool {
    let annotations = node.metadata.annotations.iter().flatten();
    let mut drained = annotations.filter(|(key, _)| key.strip_prefix(OWN_PREFIX) == Some(DRAIN));
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable);
    cordoned == Some(true) || drained.any(|(_, value)| value == "true")
}
