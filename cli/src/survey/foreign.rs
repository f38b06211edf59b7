//! Finds the load-balancer statuses that other controllers wrote, and asks the allocator whether a takeover keeps their IPs. Pure.

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::internal::set_status_manager;
use ferrolb_api::object::Object;
use ferrolb_controller::internal::{ForeignStatuses, NodeIpScope, NodeIps};
use ferrolb_controller::state::Dirty;
use ferrolb_controller::{State, cluster, desired};
use ferrolb_source::decode::{self, Decoded};
use kube::ResourceExt;
use kube::core::DynamicObject;
use serde_json::{Value, json};

/// The finalizer that a cloud provider, such as k3s ServiceLB, adds to its Services.
pub(crate) const CLOUD_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

/// A load-balancer status that a controller other than ferrolb or MetalLB wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForeignStatus {
    pub(crate) service: ObjectKey,
    /// `spec.loadBalancerClass`.
    pub(crate) class: Option<String>,
    /// The field manager that wrote the Service's `status.loadBalancer`.
    pub(crate) manager: String,
    /// The IPs and hostnames in the Service's `status.loadBalancer.ingress`.
    pub(crate) ingress: Vec<String>,
    /// Whether the Service keeps all its load-balancer IPs and hostnames if ferrolb takes over its `loadBalancerClass`.
    pub(crate) is_kept: bool,
    /// Whether the Service gets node IPs instead of a pool IP.
    pub(crate) gets_node_ips: bool,
}

/// The Services without a `loadBalancerClass` that have k3s ServiceLB's finalizer. Empty unless the cloud provider is k3s or RKE2, because
/// other providers use the same finalizer to delete their load balancers.
pub(super) fn finalized(services: &[DynamicObject], nodes: &[DynamicObject]) -> Vec<ObjectKey> {
    let mut providers = nodes
        .iter()
        .filter_map(|node| node.data["spec"]["providerID"].as_str());
    let is_built_in = providers.any(|id| id.starts_with("k3s://") || id.starts_with("rke2://"));
    services
        .iter()
        .filter(|s| is_built_in && s.data["spec"]["loadBalancerClass"].is_null())
        .filter(|s| s.finalizers().iter().any(|name| name == CLOUD_FINALIZER))
        .filter_map(|s| Some(ObjectKey::new(s.namespace()?, s.name_any())))
        .collect()
}

/// Decodes the Nodes and EndpointSlices, which determine the node IPs of each Service.
pub(super) fn topology(nodes: &[DynamicObject], slices: &[DynamicObject]) -> Vec<Change> {
    let node = |node| upsert("v1", "Node", json!(node));
    let slice = |slice| upsert("discovery.k8s.io/v1", "EndpointSlice", json!(slice));
    let nodes = nodes.iter().filter_map(node);
    nodes.chain(slices.iter().filter_map(slice)).collect()
}

/// The load-balancer statuses that third-party controllers wrote to `services`. `pools` are the IPAddressPools, and `legacy_config` is the
/// text of MetalLB's old ConfigMap. `topology` is set if the controller runs with `--node-ips`.
pub(super) fn statuses(
    services: &[DynamicObject],
    pools: &[DynamicObject],
    legacy_config: Option<&str>,
    topology: Option<Vec<Change>>,
) -> Vec<ForeignStatus> {
    let legacy =
        legacy_config.map(|text| json!({"metadata": {"name": "config"}, "data": {"config": text}}));
    let mut changes = Vec::from_iter(legacy.and_then(|map| upsert("v1", "ConfigMap", map)));
    let pool = |pool| upsert("metallb.io/v1beta1", "IPAddressPool", json!(pool));
    changes.extend(pools.iter().filter_map(pool));
    let service = |service| upsert("v1", "Service", json!(service));
    changes.extend(services.iter().filter_map(service));

    let (mut state, adopted) = (State::default(), cluster::assignments(&changes, None));
    if let Some(topology) = topology {
        state = state.with_node_ips(NodeIpScope::WithoutPool);
        state.apply_all(&topology);
    }
    state.used(&adopted);
    state.apply_all(&changes);
    let assignments = desired(&state, &adopted).assignments;
    let mut node_ips = NodeIps::default();
    node_ips.decide(&state, &Dirty::everything());
    let mut foreign = ForeignStatuses::default();
    foreign.are_kept = true;
    foreign.hide(&mut changes, None, false);

    let text = |value: &Value| value.as_str().map(str::to_owned);
    let status = |object: &DynamicObject| {
        let service = ObjectKey::new(object.namespace()?, object.name_any());
        let entries = object.data["status"]["loadBalancer"]["ingress"].as_array()?;
        let names = entries.iter().flat_map(|e| [&e["ip"], &e["hostname"]]);
        let ingress = Vec::from_iter(names.filter_map(text));
        let given = assignments.get(&service).map_or(&[][..], |a| &a.addresses);
        // A VIP outside all pools does not count as preserved, because the allocator replaces it as soon as a pool has a free IP.
        let kept = given.iter().filter(|ip| state.offered(**ip).is_some());
        let listing = node_ips.get(&service);
        let kept = kept.chain(listing.iter().flat_map(|one| &one.assignment.addresses));
        let kept = kept.filter(|ip| ingress.contains(&ip.to_string()));
        Some(ForeignStatus {
            class: text(&object.data["spec"]["loadBalancerClass"]),
            manager: foreign.manager(&service)?.to_owned(),
            is_kept: kept.count() == ingress.len(),
            gets_node_ips: listing.is_some(),
            ingress,
            service,
        })
    };
    services.iter().filter_map(status).collect()
}

/// Decodes a listed API object. A Service loses its `loadBalancerClass`, so that one allocation pass covers all classes.
fn upsert(version: &str, kind: &str, mut tree: Value) -> Option<Change> {
    (tree["apiVersion"], tree["kind"]) = (version.into(), kind.into());
    let decoded = decode::object(&tree, decode::METALLB_NAMESPACE);
    let (Decoded::Good(mut object, _) | Decoded::Part(mut object, ..)) = decoded else {
        return None;
    };
    if let Object::Service(service) = &mut *object {
        Arc::make_mut(service).load_balancer_class = None;
        let managers = serde_json::from_value::<Vec<_>>(tree["metadata"]["managedFields"].take());
        set_status_manager(Arc::make_mut(service), &managers.unwrap_or_default());
    }
    Some(Change::Upsert(*object))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn service(name: &str, manager: &str, ingress: Value) -> DynamicObject {
        let fields = json!({"f:status": {"f:loadBalancer": {"f:ingress": {}}}});
        let service = json!({
            "metadata": {"name": name, "namespace": "shop", "managedFields": [{"manager": manager, "fieldsV1": fields}]},
            "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]},
            "status": {"loadBalancer": {"ingress": ingress}},
        });
        serde_json::from_value(service).unwrap()
    }

    #[test]
    fn a_takeover_keeps_node_ips_only_with_the_option() {
        let services = [service("traefik", "k3s", json!([{"ip": "192.0.2.1"}]))];
        let is_kept = |node_ip: Option<&str>| {
            let node = json!({"metadata": {"name": "a"}, "status": {"addresses": [{"type": "InternalIP", "address": node_ip}]}});
            let nodes = node_ip.map(|_| topology(&[serde_json::from_value(node).unwrap()], &[]));
            statuses(&services, &[], None, nodes)[0].is_kept
        };
        assert_eq!(
            [Some("192.0.2.1"), Some("192.0.2.2"), None].map(is_kept),
            [true, false, false]
        );
    }

    #[test]
    fn a_takeover_keeps_one_pool_ip_per_service_and_nothing_else() {
        let services = [
            service("inside", "kube-vip", json!([{"ip": "192.0.2.10"}])),
            service("metallb", "controller", json!([{"ip": "192.0.2.11"}])),
            service("outside", "controller", json!([{"ip": "192.0.2.70"}])),
            service(
                "several",
                "k3s",
                json!([{"ip": "192.0.2.12"}, {"ip": "192.0.2.13"}]),
            ),
            service("named", "cloud", json!([{"hostname": "lb.example.com"}])),
        ];
        let pool = json!({"metadata": {"name": "lan"}, "spec": {"addresses": ["192.0.2.8/29"]}});
        let legacy = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.8/29]}]";
        for found in [
            statuses(
                &services,
                &[serde_json::from_value(pool).unwrap()],
                None,
                None,
            ),
            statuses(&services, &[], Some(legacy), None),
        ] {
            assert_eq!(
                Vec::from_iter(found.iter().map(|f| (f.service.name(), f.is_kept))),
                [
                    ("inside", true),
                    ("outside", false),
                    ("several", false),
                    ("named", false)
                ]
            );
        }
    }
}
