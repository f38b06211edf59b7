//! API access to ServiceL2Status and ServiceBGPStatus objects. [`ApiObjects`] is the real implementation; tests keep the objects in memory.

use std::future::Future;

use ferrolb_api::crd::l2_status::{
    Interface, L2Status, NODE, SERVICE_NAME, SERVICE_NAMESPACE, peers,
};
use ferrolb_api::hash::fnv1a;
use ferrolb_source::cluster::bgp_status_kind;
use kube::api::{
    DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions,
};
use kube::core::ApiResource;
use kube::{Api, Client, Error, ResourceExt};
use serde_json::json;

use super::Announcement;
use crate::publish::owner;

/// The API server limits a label value to this length, but node names can have up to 253 bytes.
const MAX_LABEL_BYTES: usize = 63;

/// A ServiceL2Status or ServiceBGPStatus as listed by the API server.
#[derive(Debug, Clone)]
pub(super) struct ListedObject {
    pub(super) name: String,
    pub(super) uid: String,
    /// The UID of the Node in the object's owner references.
    pub(super) owner: Option<String>,
    /// The node and the announcement in the object's status.
    pub(super) shown: Option<(String, Announcement)>,
}

/// Access to ServiceL2Status or ServiceBGPStatus objects.
pub(super) trait Objects: Sync {
    /// Lists the ServiceL2Status or ServiceBGPStatus objects labelled with the node name `of`, or all objects for `None`.
    fn list(
        &self,
        of: Option<&str>,
    ) -> impl Future<Output = Result<Vec<ListedObject>, Error>> + Send;

    /// Creates a ServiceL2Status or ServiceBGPStatus without a status and returns its uid. `owner`: the uid of this node's Node object.
    fn create(
        &self,
        node: &str,
        name: &str,
        service: &Announcement,
        owner: Option<&str>,
    ) -> impl Future<Output = Result<String, Error>> + Send;

    /// Writes the `status` of a ServiceL2Status or ServiceBGPStatus.
    fn write_status(
        &self,
        node: &str,
        name: &str,
        announcement: &Announcement,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Deletes a ServiceL2Status or ServiceBGPStatus. If a uid is given, deletes the object only if it has this uid.
    fn delete(
        &self,
        name: &str,
        uid: Option<&str>,
    ) -> impl Future<Output = Result<(), Error>> + Send;
}

/// The `Objects` implementation for one kind and namespace on a real API server.
pub(super) struct ApiObjects {
    api: Api<DynamicObject>,
    kind: ApiResource,
}

impl ApiObjects {
    pub(super) fn new(client: Client, namespace: &str, kind: ApiResource) -> Self {
        Self {
            api: Api::namespaced_with(client, namespace, &kind),
            kind,
        }
    }
}

impl Objects for ApiObjects {
    async fn list(&self, of: Option<&str>) -> Result<Vec<ListedObject>, Error> {
        let label = of.map(|node| format!("{NODE}={}", label(node)));
        let params = ListParams {
            label_selector: label,
            ..ListParams::default()
        };
        let objects = self.api.list(&params).await?;
        Ok(objects.into_iter().filter_map(listed).collect())
    }

    async fn create(
        &self,
        node: &str,
        name: &str,
        announcement: &Announcement,
        owner: Option<&str>,
    ) -> Result<String, Error> {
        let object = object(&self.kind, node, name, announcement, owner);
        let made = self.api.create(&PostParams::default(), &object).await?;
        Ok(made.uid().unwrap_or_default())
    }

    async fn write_status(
        &self,
        node: &str,
        name: &str,
        announcement: &Announcement,
    ) -> Result<(), Error> {
        let interfaces = announcement.via.iter();
        let status = L2Status {
            node: node.to_owned(),
            service_name: announcement.service.name().to_owned(),
            service_namespace: announcement.service.namespace().to_owned(),
            interfaces: interfaces.map(|i| Interface { name: i.clone() }).collect(),
        };
        let mut status = json!(status);
        if self.kind == bgp_status_kind()
            && let Some(fields) = status.as_object_mut()
        {
            fields.remove("interfaces");
            fields.insert("peers".to_owned(), json!(announcement.via));
        }
        let patch = Patch::Merge(json!({ "status": status }));
        let params = PatchParams::default();
        self.api.patch_status(name, &params, &patch).await.map(drop)
    }

    async fn delete(&self, name: &str, uid: Option<&str>) -> Result<(), Error> {
        let params = DeleteParams {
            preconditions: uid.map(|uid| Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: None,
            }),
            ..DeleteParams::default()
        };
        self.api.delete(name, &params).await.map(drop)
    }
}

fn listed(object: DynamicObject) -> Option<ListedObject> {
    let shown = L2Status::of(&object.data).map(|status| {
        let announcement = Announcement {
            service: status.service(),
            via: status
                .interfaces
                .into_iter()
                .map(|i| i.name)
                .chain(peers(&object.data))
                .collect(),
        };
        (status.node, announcement)
    });
    let owners = object.owner_references().iter();
    Some(ListedObject {
        name: object.name_any(),
        uid: object.uid()?,
        owner: owners
            .filter(|o| o.kind == "Node")
            .map(|o| o.uid.clone())
            .next(),
        shown,
    })
}

fn object(
    kind: &ApiResource,
    node: &str,
    name: &str,
    announcement: &Announcement,
    owner: Option<&str>,
) -> DynamicObject {
    let mut object = DynamicObject::new(name, kind).data(json!({ "spec": {} }));
    object.metadata.owner_references = owner::references(node, owner);
    let labels = [
        (NODE, label(node)),
        (SERVICE_NAME, announcement.service.name().to_owned()),
        (
            SERVICE_NAMESPACE,
            announcement.service.namespace().to_owned(),
        ),
    ];
    let labels = labels.into_iter();
    object.metadata.labels = Some(labels.map(|(l, v)| (l.to_owned(), v)).collect());
    object
}

/// A node's name as a label value. If the name is too long, this is its beginning and a hash of the whole name.
fn label(node: &str) -> String {
    if node.len() <= MAX_LABEL_BYTES {
        return node.to_owned();
    }
    // The hash must remain FNV-1a, so that objects written by earlier builds are still found.
    let hash = fnv1a(node.bytes());
    let beginning = &node[..node.floor_char_boundary(MAX_LABEL_BYTES - 17)];
    format!("{beginning}-{hash:016x}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use ferrolb_api::ObjectKey;

    use super::*;

    #[test]
    fn the_name_of_a_node_is_its_label_or_what_fits_of_it_with_a_number() {
        assert_eq!(label("node-1"), "node-1");
        assert_eq!(label(&"n".repeat(63)), "n".repeat(63));
        let (a, b) = (
            format!("{}.a", "n".repeat(62)),
            format!("{}.b", "n".repeat(62)),
        );
        assert_eq!((label(&a).len(), label(&b).len()), (63, 63));
        assert_ne!(label(&a), label(&b));
        assert_eq!(label(&a), label(&a));
    }

    #[test]
    fn an_object_that_is_found_says_what_it_was_made_of() {
        let announcement = Announcement {
            service: ObjectKey::new("default", "web"),
            via: vec!["eth0".to_owned()],
        };
        let mut made = object(
            &ferrolb_source::cluster::l2_status_kind(),
            "node-1",
            "l2-1",
            &announcement,
            Some("n1"),
        );
        assert!(listed(made.clone()).is_none(), "no API server has it yet");
        made.metadata.uid = Some("7".to_owned());
        made.data["status"] = json!({
            "node": "node-1", "serviceName": "web", "serviceNamespace": "default", "interfaces": [{"name": "eth0"}],
        });
        let listed = listed(made).unwrap();
        assert_eq!((listed.name.as_str(), listed.uid.as_str()), ("l2-1", "7"));
        assert_eq!(listed.owner.as_deref(), Some("n1"));
        assert_eq!(listed.shown, Some(("node-1".to_owned(), announcement)));
    }
}
