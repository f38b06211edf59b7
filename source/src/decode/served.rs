//! Decodes Services and EndpointSlices from the API server without an intermediate JSON tree, because a cluster has many of them.
//!
//! The tree is needed only to explain type errors. The API server serializes these kinds from its own types, so no tenant can cause one. A
//! response with a type error is not from an API server, and is rejected whole.

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::set_status_manager;
use ferrolb_api::object::Object;
use serde::{Deserialize, Deserializer};

use super::json::{Metadata, ObjectJson, check_name};
use super::{Decoded, endpoints, service};

/// A decoded object from the API server, with its key and resourceVersion.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Served {
    pub(crate) key: ObjectKey,
    /// `metadata.resourceVersion`.
    pub(crate) version: Option<String>,
    pub(crate) decoded: Decoded,
}

/// Deserializes a Service, and records the field manager that wrote its status.
pub(crate) fn service<'de, D: Deserializer<'de>>(from: D) -> Result<Served, D::Error> {
    let mut raw = ObjectJson::deserialize(from)?;
    let identity = identity(raw.metadata.as_ref());
    let managers = raw.metadata.as_mut().map(Metadata::managed_fields);
    let mut served = served(identity, |key| service::decode(raw, key));
    if let Decoded::Good(object, _) | Decoded::Part(object, ..) = &mut served.decoded
        && let Object::Service(service) = &mut **object
    {
        set_status_manager(Arc::make_mut(service), &managers.unwrap_or_default());
    }
    Ok(served)
}

/// Reads an EndpointSlice.
pub(crate) fn slice<'de, D: Deserializer<'de>>(from: D) -> Result<Served, D::Error> {
    let raw = endpoints::SliceJson::deserialize(from)?;
    let identity = identity(raw.metadata());
    Ok(served(identity, |key| endpoints::decode(raw, key)))
}

/// An object's namespace and name, and its resourceVersion.
type Identity = (ObjectKey, Option<String>);

fn identity(metadata: Option<&Metadata>) -> Identity {
    metadata
        .map(|m| (m.key(), m.resource_version()))
        .unwrap_or_default()
}

fn served((key, version): Identity, decode: impl FnOnce(ObjectKey) -> Decoded) -> Served {
    let named = check_name("metadata.name", key.name(), 253)
        .and_then(|()| check_name("metadata.namespace", key.namespace(), 63));
    let decoded = match named {
        Ok(()) => decode(key.clone()),
        Err(error) => Decoded::Broken(None, error, Vec::new()),
    };
    Served {
        key,
        version,
        decoded,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    fn metadata(name: &str) -> Value {
        json!({
            "name": name, "namespace": "shop", "resourceVersion": "7", "uid": "u", "creationTimestamp": "2026-11-26T01:02:03Z",
            "labels": {"kubernetes.io/service-name": "web"}, "annotations": {"ferrolb.io/scheduler": "no\"ne", "ferrolb.io/weight": "3"},
            "managedFields": [{"manager": "ferrolb-controller", "fieldsV1": {"f:spec": {}, "f:status": {"f:loadBalancer": {"f:ingress": {}}}}}],
        })
    }

    fn a_service(name: &str, port: i64, external: &str) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata(name),
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.9", "externalIPs": [external], "ports": [{"port": port, "targetPort": "http"}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1", "ports": [{"port": 80, "protocol": "TCP"}]}]}},
        })
    }

    fn a_slice(address_type: &str, address: &str) -> Value {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata("web-x"), "addressType": address_type,
            "ports": null, "endpoints": [{"addresses": [address], "conditions": {"ready": false}, "hints": {"forZones": [{"name": "z"}]}}],
        })
    }

    #[test]
    fn an_object_means_the_same_from_an_api_server_as_from_a_file() {
        let mut outcomes = std::collections::HashSet::new();
        for object in [
            a_service("web", 80, "192.0.2.7"),
            a_service("web", 80, "127.0.0.1"),
            a_service("web", 99_999, "192.0.2.7"),
            a_service("web\n", 80, "192.0.2.7"),
            a_slice("IPv4", "10.244.0.7"),
            a_slice("IPv4", "fd00::7"),
            a_slice("IPv5", "10.244.0.7"),
            a_slice("FQDN", "example.org"),
        ] {
            let text = object.to_string();
            let from = &mut serde_json::Deserializer::from_str(&text);
            let read = match object["kind"].as_str() {
                Some("Service") => service(from),
                _ => slice(from),
            };
            let expected = Served {
                key: ObjectKey::new("shop", object["metadata"]["name"].as_str().unwrap()),
                version: Some("7".to_owned()),
                decoded: crate::decode::object(&object, "default"),
            };
            assert_eq!(read.unwrap(), expected, "{object}");
            outcomes.insert(std::mem::discriminant(&expected.decoded));
        }
        assert_eq!(outcomes.len(), 4, "each outcome is among the examples");
    }
}
