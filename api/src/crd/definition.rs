//! The CustomResourceDefinitions, for clusters without a MetalLB installation.
//!
//! Names, versions and columns are MetalLB's, so its objects apply unmodified and both programs can read them. The schema of
//! a specification is complete: the API server reports any other field, and `kubectl apply` refuses it. What others write into a
//! status is preserved.

use serde_json::{Value, json};

pub mod bgp;

/// The limit of ranges per pool: more than a pool of single addresses needs, less than an attack would use.
pub const MAX_POOL_RANGES: usize = 4096;

/// The limit of selectors per list, and of expressions per selector. The API server takes a rule only if it can bound its cost.
const MAX_SELECTORS: usize = 256;

/// The definitions except those for [`bgp`], as objects of kind CustomResourceDefinition.
pub fn all() -> [Value; 4] {
    [pool(), advertisement(), l2_status(), configuration_state()]
}

fn pool() -> Value {
    let allocation = json!({
        "type": "object",
        "description": "Which Services may use the pool: their namespace and one of the selectors must match.",
        "properties": {
            "priority": {"type": "integer", "minimum": 0, "description": "Pools with a lower number are tried first, those with 0 last."},
            "namespaces": texts("Namespaces by name."),
            "namespaceSelectors": selectors("Namespaces by label."),
            "serviceSelectors": selectors("Services by label."),
        },
    });
    // A rule costs the API server time for each entry, so the entries are limited.
    let mut addresses =
        texts("Prefixes (192.0.2.0/28) and ranges (192.0.2.1-192.0.2.9), of either family.");
    addresses["minItems"] = json!(1);
    addresses["maxItems"] = json!(MAX_POOL_RANGES);
    addresses["items"] = json!({
        "type": "string",
        "maxLength": 128,
        "x-kubernetes-validations": range_rules(),
    });
    let spec = json!({
        "type": "object",
        "required": ["addresses"],
        "properties": {
            "addresses": addresses,
            "autoAssign": {
                "type": "boolean",
                "default": true,
                "description": "Whether Services that name no pool get addresses from this pool.",
            },
            "avoidBuggyIPs": {
                "type": "boolean",
                "default": false,
                "description": "Leave out addresses that end in .0 and .255.",
            },
            "serviceAllocation": allocation,
        },
    });
    let count = |what: &str| json!({"type": "integer", "format": "int64", "description": what});
    let status = json!({
        "type": "object",
        "description": "How full the pool is; written by the controller.",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": {
            "assignedIPv4": count("IPv4 addresses that Services have."),
            "assignedIPv6": count("IPv6 addresses that Services have."),
            "availableIPv4": count("IPv4 addresses that no Service has."),
            "availableIPv6": count("IPv6 addresses that no Service has."),
            "quotas": {
                "type": "array",
                "description": "With ferrolb.io/quota: what each namespace gets, and what it has.",
                "items": {
                    "type": "object",
                    "properties": {
                        "namespace": {"type": "string"},
                        "limit": count("The most addresses of each family."),
                        "assignedIPv4": count("IPv4 addresses that its Services have."),
                        "assignedIPv6": count("IPv6 addresses that its Services have."),
                    },
                },
            },
            "withheld": texts("Addresses that no Service gets, because a node, a gateway or another host has them."),
            "recentlyUsed": texts("With ferrolb.io/reuse-delay: addresses that Services have, or had a short time ago."),
        },
    });
    let mut definition = definition(
        "IPAddressPool",
        "Addresses for Services of type LoadBalancer.",
        &json!(["spec"]),
        &spec,
        &json!([
            column("Auto Assign", "boolean", ".spec.autoAssign"),
            column("Avoid Buggy IPs", "boolean", ".spec.avoidBuggyIPs"),
            column("Addresses", "string", ".spec.addresses"),
            column("Assigned IPv4", "integer", ".status.assignedIPv4"),
            column("Available IPv4", "integer", ".status.availableIPv4"),
            wide("Assigned IPv6", "integer", ".status.assignedIPv6"),
            wide("Available IPv6", "integer", ".status.availableIPv6"),
            column("Age", "date", ".metadata.creationTimestamp"),
        ]),
    );
    definition["spec"]["names"]["shortNames"] = json!(["pools"]);
    with_status(definition, &status)
}

/// What a range can say about itself, in the CEL of Kubernetes 1.25, which has no functions for addresses. The controller finds the
/// rest: an IPv6 address that is malformed, and an IPv6 range that runs backwards.
fn range_rules() -> Value {
    let number = |at: usize| {
        let byte = |n: usize| format!("int(n[{}]) * {}", at + n, 1 << (24 - 8 * n));
        [0, 1, 2, 3].map(byte).join(" + ")
    };
    let (first, last) = (number(0), number(4));
    json!([
        {
            "rule": r"self.matches('^\\s*[0-9a-fA-F.:]+\\s*(/[0-9]+|-\\s*[0-9a-fA-F.:]+)\\s*$')",
            "message": "write a prefix such as 192.0.2.0/28 or a range such as 192.0.2.1-192.0.2.9",
        },
        {
            "rule": "!self.matches('^[^:]*-.*:|:.*-[^:]*$')",
            "message": "this range mixes IPv4 and IPv6: write one range for each family",
        },
        {
            "rule": "self.contains(':') || !self.matches('25[6-9]|2[6-9][0-9]|[3-9][0-9]{2}|[0-9]{4}|/(3[3-9]|[4-9][0-9]|[0-9]{3})')",
            "message": "in IPv4, each number of an address is at most 255, and a prefix length at most 32",
        },
        {
            "rule": format!("self.contains(':') || [self.findAll('[0-9]{{1,3}}')].all(n, size(n) != 8 || {first} <= {last})"),
            "message": "this range runs backwards: write the lower address first",
        },
    ])
}

fn advertisement() -> Value {
    let spec = json!({
        "type": "object",
        "properties": {
            "ipAddressPools": texts("Pools by name; if no pool is given by name or label, all pools."),
            "ipAddressPoolSelectors": selectors("Pools by label."),
            "nodeSelectors": selectors("Nodes that may announce; if empty, all nodes."),
            "preferredNodeSelectors": {
                "type": "array",
                "description": "Nodes that are preferred for announcing; the weights of matching selectors add up.",
                "maxItems": MAX_SELECTORS,
                "items": {
                    "type": "object",
                    "required": ["weight", "preference"],
                    "properties": {
                        "weight": {"type": "integer", "minimum": 1, "maximum": 100},
                        "preference": selector(),
                    },
                },
            },
            "interfaces": texts("Interfaces to announce on; if empty, all interfaces."),
            "serviceSelectors": selectors("Services by label; if empty, all Services."),
        },
    });
    definition(
        "L2Advertisement",
        "Which pools are announced on the local network, and from where.",
        &json!([]),
        &spec,
        &json!([
            column("IPAddressPools", "string", ".spec.ipAddressPools"),
            column(
                "IPAddressPool Selectors",
                "string",
                ".spec.ipAddressPoolSelectors"
            ),
            column("Interfaces", "string", ".spec.interfaces"),
            column("Age", "date", ".metadata.creationTimestamp"),
        ]),
    )
}

fn l2_status() -> Value {
    let text = |what: &str| json!({"type": "string", "description": what});
    let status = json!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": {
            "node": text("The node that announces the Service."),
            "serviceName": text("Name of the Service."),
            "serviceNamespace": text("Namespace of the Service."),
            "interfaces": {
                "type": "array",
                "description": "The interfaces on which the Service is announced.",
                "items": {"type": "object", "properties": {"name": {"type": "string"}}},
            },
        },
    });
    let definition = definition(
        "ServiceL2Status",
        "Which node announces a Service; written by that node.",
        &json!([]),
        &json!({"type": "object"}),
        &json!([
            column("Allocated Node", "string", ".status.node"),
            column("Service Name", "string", ".status.serviceName"),
            column("Service Namespace", "string", ".status.serviceNamespace"),
            column("Age", "date", ".metadata.creationTimestamp"),
        ]),
    );
    with_status(definition, &status)
}

fn configuration_state() -> Value {
    let status = json!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": {
            "result": {"type": "string", "description": "Valid, or Invalid if there are mistakes."},
            "errorSummary": {"type": "string", "description": "The mistakes, one a line."},
            "warnings": {
                "type": "array",
                "items": {"type": "string"},
                "description": "What is in force, but probably not meant.",
            },
            "knownAddresses": {
                "type": "object",
                "additionalProperties": {"type": "array", "items": {"type": "string"}},
                "description": "By load balancer class, what Services may have. A status with another address is not believed.",
            },
        },
    });
    let definition = definition(
        "ConfigurationState",
        "Whether the configuration is in force as it is written; written by the controller.",
        &json!([]),
        &json!({"type": "object"}),
        &json!([
            column("Result", "string", ".status.result"),
            column("Error Summary", "string", ".status.errorSummary"),
            column("Warning", "string", ".status.warnings[0]"),
            column("Age", "date", ".metadata.creationTimestamp"),
        ]),
    );
    with_status(definition, &status)
}

fn with_status(mut definition: Value, status: &Value) -> Value {
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"] =
        status.clone();
    definition
}

fn definition(kind: &str, what: &str, required: &Value, spec: &Value, columns: &Value) -> Value {
    let singular = kind.to_lowercase();
    let plural = match singular.strip_suffix('s') {
        Some(stem) => format!("{stem}ses"),
        None => format!("{singular}s").replace("ys", "ies"),
    };
    let mut schema = json!({
        "type": "object",
        "description": what,
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": {"type": "object"},
            "spec": spec,
            "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        },
    });
    if required.as_array().is_some_and(|r| !r.is_empty()) {
        schema["required"] = required.clone();
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.metallb.io")},
        "spec": {
            "group": "metallb.io",
            "names": {
                "kind": kind,
                "listKind": format!("{kind}List"),
                "plural": plural,
                "singular": singular,
            },
            "scope": "Namespaced",
            "versions": [{
                "name": "v1beta1",
                "served": true,
                "storage": true,
                "schema": {"openAPIV3Schema": schema},
                "subresources": {"status": {}},
                "additionalPrinterColumns": columns,
            }],
        },
    })
}

fn column(name: &str, kind: &str, path: &str) -> Value {
    json!({"name": name, "type": kind, "jsonPath": path})
}

/// A column that only `kubectl get -o wide` shows.
fn wide(name: &str, kind: &str, path: &str) -> Value {
    let mut column = column(name, kind, path);
    column["priority"] = json!(1);
    column
}

fn texts(what: &str) -> Value {
    json!({"type": "array", "description": what, "items": {"type": "string"}})
}

fn selectors(what: &str) -> Value {
    json!({"type": "array", "description": what, "maxItems": MAX_SELECTORS, "items": selector()})
}

fn selector() -> Value {
    let text = json!({"type": "string"});
    json!({
        "type": "object",
        "x-kubernetes-map-type": "atomic",
        "properties": {
            "matchLabels": {"type": "object", "additionalProperties": text},
            "matchExpressions": {
                "type": "array",
                "maxItems": MAX_SELECTORS,
                "items": {
                    "type": "object",
                    "required": ["key", "operator"],
                    "x-kubernetes-validations": [{
                        "rule": "(self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)",
                        "message": "In and NotIn need values; Exists and DoesNotExist take none",
                    }],
                    "properties": {
                        "key": text,
                        "operator": {"type": "string", "enum": ["In", "NotIn", "Exists", "DoesNotExist"]},
                        "values": {"type": "array", "items": text},
                    },
                },
            },
        },
    })
}

// The former name.
#[doc(hidden)]
pub use self::MAX_POOL_RANGES as MOST_RANGES;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn the_kinds_are_those_that_are_watched_and_those_that_are_written() {
        let names = all().map(|d| d["metadata"]["name"].clone());
        assert_eq!(
            names,
            [
                "ipaddresspools.metallb.io",
                "l2advertisements.metallb.io",
                "servicel2statuses.metallb.io",
                "configurationstates.metallb.io"
            ]
        );
        for definition in all() {
            let version = &definition["spec"]["versions"][0];
            assert_eq!(version["name"], "v1beta1");
            assert!(version["subresources"]["status"].is_object());
        }
    }
}
