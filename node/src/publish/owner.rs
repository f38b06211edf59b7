//! The objects that a node writes belong to its Node object, so they are deleted together with it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// An owner reference to the Node, or `None` if its UID is unknown.
pub(super) fn references(node: &str, uid: Option<&str>) -> Option<Vec<OwnerReference>> {
    Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.to_owned(),
        uid: uid?.to_owned(),
        ..OwnerReference::default()
    }])
}
