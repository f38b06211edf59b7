//! Finds out from `metadata.managedFields` who wrote a Service's load-balancer status. Pure.
//!
//! `status.loadBalancer.ingress` is an atomic list, so whoever changes it becomes its only owner.

use serde::Deserialize;
use serde_json::Value;

use crate::annotations::{ALLOCATED_FROM, PREFIXES};
use crate::node_ips::is_marked_for_node_ips;
use crate::view::Service;

/// An in-memory label on a [`Service`] that names the field manager of its status, unless that is ferrolb or MetalLB. The key is invalid in
/// Kubernetes, so no user can set it. A struct field would break the public API, and cost memory for every Service.
pub const STATUS_MANAGER: &str = "(status manager)";
/// The placeholder name for a field manager that wrote a Service's status but is not recorded in `managedFields`.
pub const UNKNOWN_MANAGER: &str = "unknown";
/// An in-memory `loadBalancerClass` that makes ferrolb skip a Service which it has not yet taken over from another controller. The value is
/// invalid in Kubernetes, so no real Service has it.
pub const FOREIGN_CLASS: &str = "(another controller)";
/// The field manager of ferrolb's controller.
pub const OWN_MANAGER: &str = "ferrolb-controller";

/// An entry of `metadata.managedFields`, without the large part about `spec`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ManagedFields {
    manager: String,
    fields_v1: OwnedFields,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OwnedFields {
    #[serde(rename = "f:metadata")]
    metadata: Value,
    #[serde(rename = "f:status")]
    status: Value,
}

/// If another load balancer wrote the Service's status, stores that field manager's name in the in-memory label [`STATUS_MANAGER`].
pub fn set_status_manager(service: &mut Service, managed_fields: &[ManagedFields]) {
    if service.is_load_balancer()
        && let Some(manager) = other_manager(service, managed_fields)
    {
        let labels = service.labels.iter().chain([(STATUS_MANAGER, manager)]);
        service.labels = labels.map(|(k, v)| (k.into(), v.into())).collect();
    }
}

fn other_manager<'a>(service: &Service, managed_fields: &'a [ManagedFields]) -> Option<&'a str> {
    let owners = |owns: &dyn Fn(&OwnedFields) -> bool| {
        let owning = managed_fields.iter().filter(|entry| owns(&entry.fields_v1));
        Vec::from_iter(owning.map(|entry| entry.manager.as_str()))
    };
    let of_status = owners(&|fields| fields.status["f:loadBalancer"]["f:ingress"].is_object());
    let keys = PREFIXES.map(|prefix| format!("f:{prefix}{ALLOCATED_FROM}"));
    let of_pool = keys.map(|key| owners(&|f| f.metadata["f:annotations"][&key].is_object()));
    let names_pool = |manager: &str| of_pool.iter().any(|all| all.contains(&manager));
    // A field manager that wrote both the status IPs and `ip-allocated-from-pool` is MetalLB under another name, or a backup restore. The
    // annotation's presence alone proves nothing, because it may be stale.
    let is_known = |m: &&str| *m == OWN_MANAGER || m.contains("metallb") || names_pool(m);
    if of_status.iter().any(is_known) {
        None
    } else if service.ingress.is_empty() && !service.ingress_is_mixed {
        // The status has no IPs. If ferrolb's pool annotation remains, another controller cleared the IPs: ferrolb would have removed both.
        (names_pool(OWN_MANAGER) && !is_marked_for_node_ips(service)).then_some(UNKNOWN_MANAGER)
    } else {
        let unrecorded = service.allocated_from.is_none().then_some(UNKNOWN_MANAGER);
        of_status.first().copied().or(unrecorded)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_status_that_neither_ferrolb_nor_metallb_wrote_has_another_manager() {
        let status = json!({"f:status": {"f:loadBalancer": {"f:ingress": {}}}});
        let pool =
            json!({"f:metadata": {"f:annotations": {"f:metallb.io/ip-allocated-from-pool": {}}}});
        for (has_status, of_status, of_pool, expected) in [
            (true, vec!["k3s"], None, Some("k3s")),
            (true, vec!["k3s"], Some(OWN_MANAGER), Some("k3s")),
            (true, vec!["k3s"], Some("controller"), Some("k3s")),
            (true, vec!["k3s", OWN_MANAGER], None, None),
            (true, vec!["controller"], Some("controller"), None),
            (true, vec!["velero-server"], Some("velero-server"), None),
            (true, vec![], None, Some(UNKNOWN_MANAGER)),
            (true, vec![], Some("kubectl-create"), None),
            (false, vec![], Some(OWN_MANAGER), Some(UNKNOWN_MANAGER)),
            (false, vec![], Some("kubectl-create"), None),
            (false, vec![OWN_MANAGER], Some(OWN_MANAGER), None),
            (false, vec!["k3s"], None, None),
        ] {
            let service = Service {
                ingress_is_mixed: has_status,
                allocated_from: of_pool.map(|_| "lan".into()),
                ..Service::default()
            };
            let owners = of_status.into_iter().map(|manager| (manager, &status));
            let owners = owners.chain(of_pool.map(|manager| (manager, &pool)));
            let fields =
                Value::from_iter(owners.map(|(m, f)| json!({"manager": m, "fieldsV1": f})));
            assert_eq!(
                other_manager(&service, &Vec::deserialize(&fields).unwrap()),
                expected,
                "{has_status} {fields}"
            );
        }
    }
}
