//! Writes objects without kubectl, which takes a second to start in the VM.

use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams,
};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::Plane;

/// A blocking client with all permissions, for Nodes and namespaced objects.
pub struct Admin {
    client: kube::Client,
    runtime: Runtime,
}

impl Admin {
    /// Connects to the control plane.
    pub fn new(plane: &Plane) -> Self {
        let (runtime, client) = plane.administrator();
        Self { client, runtime }
    }

    /// Creates or updates an object with server-side apply.
    pub fn apply(&self, object: &Value) {
        let (api, name) = self.locate(object);
        let (parameters, patch) = (PatchParams::apply("lab").force(), Patch::Apply(object));
        self.runtime
            .block_on(api.patch(&name, &parameters, &patch))
            .unwrap();
    }

    /// Deletes an object if it exists.
    pub fn delete(&self, object: &Value) {
        let (api, name) = self.locate(object);
        match self
            .runtime
            .block_on(api.delete(&name, &DeleteParams::default()))
        {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            result => drop(result.unwrap()),
        }
    }

    fn locate(&self, object: &Value) -> (Api<DynamicObject>, String) {
        let object: DynamicObject = serde_json::from_value(object.clone()).unwrap();
        let kind = GroupVersionKind::try_from(object.types.as_ref().unwrap()).unwrap();
        let (client, resource) = (self.client.clone(), ApiResource::from_gvk(&kind));
        let api = if kind.kind == "Node" {
            Api::all_with(client, &resource)
        } else {
            let namespace = object.metadata.namespace.as_deref().unwrap_or("default");
            Api::namespaced_with(client, namespace, &resource)
        };
        (api, object.metadata.name.unwrap())
    }
}
