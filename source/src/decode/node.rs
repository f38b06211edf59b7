//! Decodes a Node.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::annotations::{DRAIN, OWN_PREFIX, REBALANCE};
use ferrolb_api::quote::quoted;
use ferrolb_api::view::Node;
use serde::Deserialize;
use serde_json::Value;

use super::annotations::{non_empty_value, parse_bool, unknown_own};
use super::errors::Errors;
use super::json::{Condition, ObjectJson, condition, ip, net, typed};
use super::{FieldError, Parts, misspelt, timestamp};

const EXCLUDE: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const ZONE: &str = "topology.kubernetes.io/zone";
/// The taints of a node that is about to be deleted or was declared out of service.
const LEAVING: [&str; 2] = [
    "ToBeDeletedByClusterAutoscaler",
    "node.kubernetes.io/out-of-service",
];

#[derive(Default, Deserialize)]
struct Spec {
    #[serde(rename = "podCIDR")]
    pod_cidr: Option<String>,
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Option<Vec<String>>,
    taints: Option<Vec<Taint>>,
    unschedulable: Option<bool>,
}

#[derive(Deserialize)]
struct Taint {
    key: Option<String>,
}

#[derive(Default, Deserialize)]
struct Status {
    addresses: Option<Vec<Address>>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Deserialize)]
struct Address {
    r#type: Option<String>,
    address: Option<String>,
}

/// Decodes a Node. Skips invalid IPs and pod CIDRs, and keeps the rest.
pub(super) fn decode(value: &Value, key: ObjectKey) -> Result<Parts<Node>, FieldError> {
    let raw: ObjectJson<Spec, Status> = typed(value)?;
    let (mut wrong, mut notes) = (Errors::default(), Errors::default());
    let mut metadata = raw.metadata.unwrap_or_default();
    let annotations = metadata.annotations();
    notes.extend(unknown_own(&annotations, &[DRAIN, REBALANCE]));
    let drained = parse_bool(&annotations, DRAIN, false, "so it does not drain the node");
    let drained = notes.or(drained, false);
    let labels = metadata.labels();
    let keys = labels.iter().map(|(key, _)| key);
    notes.extend(misspelt::names("metadata.labels", keys, &[EXCLUDE, ZONE]));
    let spec = raw.spec.unwrap_or_default();
    let taints = spec.taints.unwrap_or_default();
    let keys = || taints.iter().filter_map(|taint| taint.key.as_deref());
    notes.extend(misspelt::names("spec.taints", keys(), &LEAVING));
    let status = raw.status.unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let mut condition = |name| condition(&conditions, name, &mut notes);
    let network_unavailable = condition("NetworkUnavailable") == Some("True");
    let unready = condition("Ready").is_some_and(|status| !matches!(status, "True" | ""));
    let mut node = Node {
        name: key.name().to_owned(),
        uid: metadata.uid(),
        draining: spec.unschedulable == Some(true),
        rebalance_until: notes.or_default(rebalance_until(&annotations)),
        excluded: labels.get(EXCLUDE).is_some(),
        zone: labels
            .get(ZONE)
            .filter(|z| !z.is_empty())
            .map(str::to_owned),
        labels,
        network_unavailable,
        unready,
        leaving: metadata.is_deleted() || keys().any(|key| LEAVING.contains(&key)),
        ..Node::default()
    };
    if drained {
        node.set_drained();
    }
    for (i, entry) in status.addresses.unwrap_or_default().iter().enumerate() {
        // Agents are reached at their InternalIP, so an invalid one keeps the Node's previous version. An invalid
        // ExternalIP is only a warning.
        let (list, errors) = match entry.r#type.as_deref() {
            Some("InternalIP") => (&mut node.internal_ips, &mut wrong),
            Some("ExternalIP") => (&mut node.external_ips, &mut notes),
            _ => continue,
        };
        let text = entry.address.as_deref().unwrap_or_default();
        list.extend(errors.ok(ip(format!("status.addresses[{i}].address"), text)));
    }
    match spec.pod_cidrs {
        Some(cidrs) if !cidrs.is_empty() => {
            for (i, text) in cidrs.iter().enumerate() {
                let cidr = net(format!("spec.podCIDRs[{i}]"), text);
                node.pod_cidrs.extend(wrong.ok(cidr));
            }
        }
        _ => {
            if let Some(text) = spec.pod_cidr.filter(|t| !t.is_empty()) {
                node.pod_cidrs.extend(wrong.ok(net("spec.podCIDR", &text)));
            }
        }
    }
    let (error, others) = wrong.split();
    Ok((node, error, others.into_iter().chain(notes).collect()))
}

fn rebalance_until(annotations: &BTreeMap<String, String>) -> Result<Option<i64>, FieldError> {
    let own = format!("{OWN_PREFIX}{REBALANCE}");
    let Some(text) = non_empty_value(annotations, &own) else {
        return Ok(None);
    };
    timestamp::seconds(text).map(Some).ok_or_else(|| {
        FieldError::new(
            format!("metadata.annotations[{own}]"),
            format!(
                "{} is not a time like 2026-11-26T01:02:03Z, so it is ignored",
                quoted(text)
            ),
        )
    })
}
