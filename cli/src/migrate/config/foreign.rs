//! Converts the ConfigMap of kube-vip-cloud-provider and CiliumLoadBalancerIPPools to IPAddressPools. Pure.

use std::collections::BTreeSet;

use ferrolb_api::crd::AddressRange;
use ferrolb_api::quote::quoted;
use ferrolb_source::decode::{self, Decoded, METALLB_NAMESPACE};
use serde_json::{Value, json};

use super::{unique_name, valid_name};

/// The YAML header printed before the converted objects.
pub(super) const HEAD: &str = "\
---
# These pools are announced on layer 2, from all nodes. Settings for BGP, interfaces and nodes are not converted.
# A fixed address must be in a pool: `ferrolb validate` checks these objects together with your Services.
";

/// The pseudo-labels that Cilium's selectors can match on every Service.
const NAMESPACE_LABEL: &str = "io.kubernetes.service.namespace";
const NAME_LABEL: &str = "io.kubernetes.service.name";

/// The spec of an IPAddressPool, or why the pool cannot be converted.
type Spec = Result<Value, String>;

/// Returns the converted pools with their L2Advertisement, and an error for each skipped pool.
pub(super) fn convert(values: &[Value]) -> (Vec<Value>, Vec<String>) {
    let (mut names, mut objects, mut errors) = (BTreeSet::new(), Vec::new(), Vec::new());
    for (old, spec) in values.iter().flat_map(pools) {
        let name = unique_name(&valid_name(old), &names);
        match spec.and_then(|spec| checked(object("IPAddressPool", &name, spec))) {
            Ok(pool) => {
                objects.push(pool);
                names.insert(name);
            }
            Err(why) => errors.push(format!("pool {}: {why}", quoted(old))),
        }
    }
    if let Some(first) = names.first() {
        let spec = json!({"ipAddressPools": names});
        objects.push(object("L2Advertisement", first, spec));
    }
    (objects, errors)
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({"name": name, "namespace": METALLB_NAMESPACE});
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn checked(pool: Value) -> Result<Value, String> {
    match decode::object(&pool, METALLB_NAMESPACE) {
        Decoded::Part(_, error, _) | Decoded::Broken(_, error, _) => Err(error.to_string()),
        _ => Ok(pool),
    }
}

/// The pools that a kube-vip ConfigMap or CiliumLoadBalancerIPPool defines, with their names.
fn pools(value: &Value) -> Vec<(&str, Spec)> {
    let (name, data) = (text(&value["metadata"]["name"]), &value["data"]);
    match text(&value["kind"]) {
        "CiliumLoadBalancerIPPool" => vec![(name, cilium(&value["spec"]))],
        "ConfigMap" if name.replace('-', "").contains("kubevip") => {
            let keys = data.as_object().into_iter().flat_map(|data| data.keys());
            let keys = keys.filter(|key| key.starts_with("cidr-") || key.starts_with("range-"));
            keys.map(|key| (&**key, kube_vip(key, data))).collect()
        }
        _ => Vec::new(),
    }
}

/// Converts the kube-vip pool under a ConfigMap key such as `cidr-global` or `range-NAMESPACE`.
fn kube_vip(key: &str, data: &Value) -> Spec {
    let skips_ends = data["skip-end-ips-in-cidr"] == "true";
    let entries = text(&data[key]).split(',');
    // kube-vip skips a CIDR's first and last IP only for IPv4.
    let ranges = entries.map(|entry| range(entry, skips_ends && !entry.contains(':')));
    let mut spec = json!({"addresses": ranges.collect::<Result<Vec<_>, _>>()?});
    let (form, namespace) = key.split_once('-').unwrap_or_default();
    if namespace != "global" {
        spec["serviceAllocation"] = json!({"namespaces": [namespace]});
    }
    // kube-vip ignores a `range-*` pool if a `cidr-*` pool applies to the same namespace, so disable `autoAssign` for such a range.
    let has_cidr = |scope| data.get(format!("cidr-{scope}")).is_some();
    if form == "range" && (has_cidr(namespace) || has_cidr("global")) {
        spec["autoAssign"] = false.into();
    }
    Ok(spec)
}

fn cilium(old: &Value) -> Spec {
    // YAML may read a bare No as false.
    let skips_ends = old["allowFirstLastIPs"] == "No" || old["allowFirstLastIPs"] == false;
    let blocks = list(&old["blocks"]).iter().chain(list(&old["cidrs"]));
    let ranges = blocks.map(
        |block| match (text(&block["start"]), text(&block["stop"])) {
            ("", _) => range(text(&block["cidr"]), skips_ends),
            (start, "") => Ok(format!("{start}-{start}")),
            (start, stop) => Ok(format!("{start}-{stop}")),
        },
    );
    let mut spec = json!({"addresses": ranges.collect::<Result<Vec<_>, _>>()?});
    if old["disabled"] == true {
        spec["autoAssign"] = false.into();
    }
    let selector = &old["serviceSelector"];
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, one)| json!({"key": key, "operator": "In", "values": [one]}));
    let (mut namespaces, mut services) = (Vec::new(), Vec::new());
    for mut requirement in labels.chain(list(&selector["matchExpressions"]).to_vec()) {
        match text(&requirement["key"]) {
            NAME_LABEL => {
                return Err(format!(
                    "spec.serviceSelector: no pool can select by {NAME_LABEL}: select a label of the Service, or use the annotation ferrolb.io/reserve"
                ));
            }
            NAMESPACE_LABEL => {
                requirement["key"] = "kubernetes.io/metadata.name".into();
                namespaces.push(requirement);
            }
            _ => services.push(requirement),
        }
    }
    for (field, all) in [
        ("namespaceSelectors", namespaces),
        ("serviceSelectors", services),
    ] {
        if !all.is_empty() {
            spec["serviceAllocation"][field] = json!([{"matchExpressions": all}]);
        }
    }
    Ok(spec)
}

/// Converts an entry for `spec.addresses`. `skips_ends` drops the first and last address, but only of a CIDR with more than two.
fn range(entry: &str, skips_ends: bool) -> Result<String, String> {
    let all = AddressRange::parse(entry).map_err(|error| error.to_string())?;
    if skips_ends
        && entry.contains('/')
        && all.len() > 2
        && let (Some(first), Some(last)) = (all.nth(1), all.nth(all.len() - 2))
    {
        return Ok(format!("{first}-{last}"));
    }
    Ok(entry.trim().to_owned())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
