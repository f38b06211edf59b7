//! Decodes watched objects during deserialization, so that a list page is held only as ferrolb's compact types. Kinds that [`served`] does
//! not handle are first parsed into a JSON tree, without the API server's bookkeeping fields.

use std::borrow::Cow;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::{Kind, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::{ApiResource, DynamicResourceScope};
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use super::weights;
use crate::decode::served::{self, Served};
use crate::decode::{self, Decoded};

tokio::task_local! {
    /// The decoder for the current watch. Task-local, because list items omit their kind and `kube` cannot pass a seed to the deserializer.
    static DECODER: Decoder;
}

/// Decodes the objects of one kind.
#[derive(Debug, Clone)]
pub(super) struct Decoder {
    kind: Kind,
    resource: ApiResource,
    /// Namespace of MetalLB's objects.
    metallb: String,
    /// Whether decoded Services keep their `resourceVersion`.
    versions: bool,
}

impl Decoder {
    pub(super) fn new(kind: Kind, resource: ApiResource, metallb: String, versions: bool) -> Self {
        Self {
            kind,
            resource,
            metallb,
            versions,
        }
    }

    /// Runs `requests` with this decoder in scope, so that their responses can be deserialized as [`Watched`] objects.
    pub(super) async fn scope<F: Future>(self, requests: F) -> F::Output {
        DECODER.scope(self, requests).await
    }

    /// Decodes a JSON object of this decoder's kind into ferrolb's compact type.
    fn decode(&self, mut object: JsonObject) -> Served {
        let (key, version) = (object.key.clone(), object.version.take());
        let tree = object.tree(&self.resource);
        Served {
            key,
            version,
            decoded: decode::object_with(&tree, "default", &self.metallb),
        }
    }

    /// Post-processes a decoded object: stores a Service's `resourceVersion` if enabled, and drops Pods with a default
    /// weight and grace period.
    fn finish(&self, mut decoded: Decoded, version: Option<&str>) -> Box<Decoded> {
        if let Some(version) = version.filter(|_| self.versions)
            && let Decoded::Good(object, _) | Decoded::Part(object, ..) = &mut decoded
            && let Object::Service(service) = &mut **object
        {
            // A resourceVersion is numeric (KEP-5504).
            Arc::make_mut(service).version = version.parse().ok();
        }
        Box::new(weights::discard_default_pod(decoded))
    }
}

/// The fields read from `metadata`. `managedFields` alone is often larger than everything else, so it is skipped while parsing.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    #[serde(default)]
    labels: Value,
    #[serde(default)]
    annotations: Value,
    #[serde(default)]
    creation_timestamp: Value,
    #[serde(default)]
    deletion_timestamp: Value,
}

/// A watched Kubernetes object, decoded during deserialization by the task-local [`Decoder`].
#[derive(Debug, Clone)]
pub(super) struct Watched {
    /// Only the name, namespace and resourceVersion, which a watch needs to resume.
    meta: ObjectMeta,
    key: ObjectKey,
    decoded: Box<Decoded>,
}

impl Watched {
    pub(super) fn into_parts(self) -> (ObjectKey, Box<Decoded>) {
        (self.key, self.decoded)
    }
}

impl<'de> Deserialize<'de> for Watched {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let read = DECODER.try_with(|decoder| {
            let object = match decoder.kind {
                Kind::Service => served::service(from)?,
                Kind::EndpointSlice => served::slice(from)?,
                _ => decoder.decode(JsonObject::deserialize(from)?),
            };
            Ok(Self {
                decoded: decoder.finish(object.decoded, object.version.as_deref()),
                meta: ObjectMeta {
                    name: Some(object.key.name().to_owned()),
                    namespace: Some(object.key.namespace().to_owned()),
                    resource_version: object.version,
                    ..ObjectMeta::default()
                },
                key: object.key,
            })
        });
        read.map_err(D::Error::custom)?
    }
}

/// An object of any kind, as the API server sent it.
#[derive(Debug)]
pub(super) struct JsonObject {
    key: ObjectKey,
    /// `metadata.resourceVersion`.
    version: Option<String>,
    value: Value,
}

impl JsonObject {
    /// The JSON tree that [`crate::decode`] reads. Items of a list do not contain their kind, so it is added.
    pub(super) fn tree(mut self, resource: &ApiResource) -> Value {
        if let Some(fields) = self.value.as_object_mut() {
            fields.insert("kind".into(), resource.kind.clone().into());
            fields.insert("apiVersion".into(), resource.api_version.clone().into());
        }
        self.value
    }
}

impl<'de> Deserialize<'de> for JsonObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Fields)
    }
}

/// A serde visitor that builds an object's JSON tree in one pass. `#[serde(flatten)]` would build it twice.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = JsonObject;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a Kubernetes object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonObject, A::Error> {
        let (mut metadata, mut fields) = (None::<Metadata>, Map::new());
        while let Some(name) = map.next_key::<String>()? {
            if name == "metadata" {
                metadata = Some(map.next_value()?);
            } else {
                fields.insert(name, map.next_value()?);
            }
        }
        let metadata = metadata.ok_or_else(|| A::Error::missing_field("metadata"))?;
        let [namespace, name] = [&metadata.namespace, &metadata.name].map(Option::as_deref);
        let key = ObjectKey::new(namespace.unwrap_or_default(), name.unwrap_or_default());
        let kept = [
            ("name", metadata.name.into()),
            ("namespace", metadata.namespace.into()),
            ("uid", metadata.uid.into()),
            ("labels", metadata.labels),
            ("annotations", metadata.annotations),
            ("creationTimestamp", metadata.creation_timestamp),
            ("deletionTimestamp", metadata.deletion_timestamp),
        ];
        fields.insert("metadata".into(), kept.into_iter().collect());
        Ok(JsonObject {
            key,
            version: metadata.resource_version,
            value: Value::Object(fields),
        })
    }
}

impl Resource for Watched {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn api_version(resource: &ApiResource) -> Cow<'_, str> {
        resource.api_version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}
