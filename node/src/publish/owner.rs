//! The objects that a node writes belong to its Node object, so they are deleted together with it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// `None` if the uid of the Node object is not known.
pub(super) fn references(node: &str, uid: Option<&str>) -> Option<Vec<OwnerReference>> {
    Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.to_owned(),
        uid: uid?.to_owned(),
        ..OwnerReference::default()
    }])
}
