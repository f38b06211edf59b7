//! What the commands about nodes have in common.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ferrolb_api::annotations::{DRAIN, OWN_PREFIX};
use ferrolb_api::crd::l2_status::L2Status;
use ferrolb_source::cluster::access::Connection;
use ferrolb_source::cluster::{bgp_status_kind, l2_status_kind};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::core::ApiResource;
use serde_json::json;

use crate::api;
use crate::error::Error;

/// Adds to an error of [`api::connect`] how these commands work without a cluster.
pub(crate) fn by_state(error: Error) -> Error {
    let instead = "run this on the node and name only its folder: --state /var/lib/ferrolb";
    api::without_cluster(error, instead)
}

/// Checks that this is the folder of a node.
pub(crate) fn check_state(state: &Path) -> Result<(), Error> {
    if state.join("lock").exists() {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "no node has ever run with --state {}: give the folder of the node on this machine",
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

/// The Services that each node announces. `namespace`: that of the ServiceL2Status objects.
pub(crate) async fn announced(
    connection: &Connection,
    namespace: &str,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    by_node(connection, namespace, &l2_status_kind(), false).await
}

/// The Services that each node announces by BGP. Empty if ServiceBGPStatus is not defined or may not be listed.
pub(crate) async fn routed(
    connection: &Connection,
    namespace: &str,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    by_node(connection, namespace, &bgp_status_kind(), true).await
}

async fn by_node(
    connection: &Connection,
    namespace: &str,
    kind: &ApiResource,
    is_optional: bool,
) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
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
    let mut nodes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for status in list.items.iter().filter_map(|o| L2Status::of(&o.data)) {
        let service = status.service().to_string();
        nodes.entry(status.node).or_default().insert(service);
    }
    Ok(nodes)
}

/// Whether other nodes take over the addresses of this one.
pub(crate) fn is_drained(node: &Node) -> bool {
    let annotations = node.metadata.annotations.iter().flatten();
    let mut drained = annotations.filter(|(key, _)| key.strip_prefix(OWN_PREFIX) == Some(DRAIN));
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable);
    cordoned == Some(true) || drained.any(|(_, value)| value == "true")
}
