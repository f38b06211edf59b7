//! The objects that `migrate finish` reads, and their references to each other. Pure.
//!
//! Names and labels follow MetalLB's `config/manifests` and chart, and kubeadm's kube-proxy add-on.

use std::fmt;

use k8s_openapi::ByteString;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::survey::workload::Program;

const RBAC: &str = "rbac.authorization.k8s.io/v1";
const WEBHOOK: &str = "ValidatingWebhookConfiguration";
/// The kinds that `migrate finish` may delete, by API version. Each kind comes after the kinds that [use](Object::uses) it.
pub(super) const REMOVABLE: [(&str, &str); 7] = [
    ("apps/v1", "StatefulSet DaemonSet Deployment"),
    (
        "monitoring.coreos.com/v1",
        "ServiceMonitor PodMonitor PrometheusRule",
    ),
    ("v1", "Service ServiceAccount ConfigMap Secret"),
    ("admissionregistration.k8s.io/v1", WEBHOOK),
    (RBAC, "RoleBinding ClusterRoleBinding Role ClusterRole"),
    ("networking.k8s.io/v1", "NetworkPolicy"),
    ("policy/v1", "PodDisruptionBudget"),
];
/// The object kinds that `migrate finish` reads but never deletes.
pub(super) const SAVED: [(&str, &str); 5] = [
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    ("metallb.io/v1beta1", "IPAddressPool L2Advertisement"),
    (
        "metallb.io/v1beta1",
        "BGPAdvertisement BFDProfile Community",
    ),
    ("metallb.io/v1beta2", "BGPPeer"),
    ("frrk8s.metallb.io/v1beta1", "FRRConfiguration"),
];
/// Name fragments of the upstream MetalLB and kube-proxy objects that have no label `app: metallb`.
const NAMES: &str = "metallb frr- memberlist webhook-serv -monitor-service kube-proxy node-proxier";
/// The length of a gzip header without optional fields (RFC 1952), which is what Helm writes.
const GZIP_HEADER: usize = 10;
const MAX_RELEASE_BYTES: usize = 64 << 20;

/// The elements of an array, or none for any other value.
pub(super) fn items(array: &Value) -> std::slice::Iter<'_, Value> {
    array.as_array().map_or(&[][..], Vec::as_slice).iter()
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Object {
    pub(super) version: &'static str,
    pub(super) kind: &'static str,
    /// The object's namespace; empty for a cluster-scoped object.
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) json: Value,
}

impl Object {
    pub(super) fn new(version: &'static str, kind: &'static str, json: Value) -> Self {
        let text = |field| json["metadata"][field].as_str().unwrap_or("").to_owned();
        Self {
            version,
            kind,
            namespace: text("namespace"),
            name: text("name"),
            json,
        }
    }

    /// The value at a JSON pointer, or null.
    pub(super) fn at(&self, pointer: &str) -> &Value {
        self.json.pointer(pointer).unwrap_or(&Value::Null)
    }

    /// The known component, such as kube-proxy or MetalLB's speaker, that this workload runs. `None` for ferrolb's own workloads.
    pub(super) fn program(&self) -> Option<Program> {
        items(self.at("/spec/template/spec/containers")).find_map(|c| Program::of(c, false))
    }

    /// The namespace and name of the Helm release that installed the object.
    pub(super) fn release(&self) -> Option<(&str, &str)> {
        let get = |field| self.at(&format!("/metadata/annotations/meta.helm.sh~1{field}"));
        get("release-namespace")
            .as_str()
            .zip(get("release-name").as_str())
    }

    /// Decodes the Secret or ConfigMap in which Helm stores a revision of a release, as base64 of gzipped JSON.
    pub(super) fn release_record(&self) -> Option<Value> {
        let base64 = |text: &Value| ByteString::deserialize(text).ok();
        let mut bytes = base64(self.at("/data/release"))?.0;
        if self.kind == "Secret" {
            bytes = base64(&String::from_utf8(bytes).ok()?.into())?.0;
        }
        let text = decompress_to_vec_with_limit(bytes.get(GZIP_HEADER..)?, MAX_RELEASE_BYTES);
        serde_json::from_slice(&text.ok()?).ok()
    }

    /// Whether the object is named or labelled as in the upstream MetalLB or kube-proxy manifests. A match alone never justifies a
    /// deletion.
    pub(super) fn looks_upstream(&self) -> bool {
        self.at("/metadata/labels/app") == "metallb"
            || self.at("/metadata/labels/app.kubernetes.io~1name") == "metallb"
            || NAMES.split(' ').any(|part| self.name.contains(part))
    }

    /// Whether the object is configuration that ferrolb may read: a metallb.io object, a BGP password or a legacy ConfigMap.
    pub(super) fn is_configuration(&self) -> bool {
        self.version.starts_with("metallb.io/")
            || self.json["type"] == "kubernetes.io/basic-auth"
            || self.kind == "ConfigMap" && ["config", "kube-proxy"].contains(&&*self.name)
    }

    /// Whether `migrate finish` keeps the object even if it belongs to MetalLB or kube-proxy.
    pub(super) fn is_protected(&self) -> bool {
        self.is_configuration()
            || SAVED.iter().any(|(version, _)| *version == self.version)
            || self.at("/metadata/annotations/helm.sh~1resource-policy") == "keep"
            || self.at("/metadata/labels/kubernetes.io~1bootstrapping") == "rbac-defaults"
    }

    /// Whether a reference with the fields `namespace` and `name` points at this object.
    pub(super) fn is(&self, reference: &Value) -> bool {
        reference["name"] == self.name && reference["namespace"] == self.namespace
    }

    /// Whether `other` serves this object, such as a Secret that this workload mounts, or a RoleBinding for this ServiceAccount.
    pub(super) fn uses(&self, other: &Self) -> bool {
        let is_near = self.namespace == other.namespace;
        match (self.kind, other.kind) {
            ("Service", WEBHOOK) => {
                items(other.at("/webhooks")).any(|hook| self.is(&hook["clientConfig"]["service"]))
            }
            ("ServiceAccount", _) => items(other.at("/subjects")).any(|to| {
                self.is(to) || is_near && to["namespace"].is_null() && to["name"] == self.name
            }),
            _ if !is_near && other.kind != "ClusterRole" => false,
            (_, "Role" | "ClusterRole") => {
                *self.at("/roleRef/kind") == other.kind && *self.at("/roleRef/name") == other.name
            }
            (_, "ServiceAccount") => {
                *self.at("/spec/template/spec/serviceAccountName") == other.name
            }
            // Volumes, environment variables, BGPPeers and monitors each refer to a Secret in a different field.
            (_, "Secret" | "ConfigMap") => self.json["spec"]
                .to_string()
                .contains(&json!(other.name).to_string()),
            (_, "Service") => other.at("/spec/selector").as_object().is_some_and(|all| {
                let labels = self.at("/spec/template/metadata/labels");
                all.iter().all(|(name, value)| labels[name] == *value)
            }),
            _ => false,
        }
    }

    /// The object as a backup manifest. Omits `ownerReferences`, because Kubernetes would delete a restored object whose owner is gone.
    pub(super) fn manifest(&self) -> Value {
        let mut json = self.json.clone();
        (json["apiVersion"], json["kind"]) = (self.version.into(), self.kind.into());
        let mut retain = |pointer, keeps: &dyn Fn(&str) -> bool| {
            if let Some(Value::Object(fields)) = json.pointer_mut(pointer) {
                fields.retain(|name, _| keeps(name));
            }
        };
        let metadata = ["name", "namespace", "labels", "annotations"];
        retain("", &|field| field != "status");
        retain("/metadata", &|field| metadata.contains(&field));
        if self.at("/spec/clusterIP") != "None" {
            retain("/spec", &|field| !field.starts_with("clusterIP"));
        }
        json
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{slash}{}", self.kind, self.namespace, self.name)
    }
}
