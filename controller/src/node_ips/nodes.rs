//! Selects the nodes that serve a Service on their own IPs, and the IPs to list in its status. Pure. Follows k3s ServiceLB
//! (`pkg/cloudprovider/servicelb.go`), so that a takeover keeps the IPs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::problem::shown;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Node, Service, TrafficPolicy};

use crate::outcome::Outcome;
use crate::state::State;

/// k3s ServiceLB's opt-in label. Once any Node has it, only Nodes with the value `true` serve Services on their own IPs.
pub(super) const ENABLE_LABEL: &str = "svccontroller.k3s.cattle.io/enablelb";
/// k3s ServiceLB's node pool label. A Service with this label uses only the Nodes on which it has the same value. Ignored unless some Node
/// has the `enablelb` label.
pub(super) const POOL_LABEL: &str = "svccontroller.k3s.cattle.io/lbpool";

/// Whether `node`'s OS and k3s ServiceLB labels let it serve `service` on its own IPs. `is_opt_in`: some Node has the `enablelb` label.
pub(super) fn is_selected(node: &Node, service: &Service, is_opt_in: bool) -> bool {
    let label = |name| node.labels.get(name);
    let is_enabled = label(ENABLE_LABEL) == Some("true")
        && node_pool(service).is_none_or(|pool| label(POOL_LABEL) == Some(pool));
    label("kubernetes.io/os").is_none_or(|os| os == "linux") && (is_enabled || !is_opt_in)
}

/// The group of nodes that the Service selects with k3s's `lbpool` label, if any.
pub(super) fn node_pool(service: &Service) -> Option<&str> {
    service.labels.get(POOL_LABEL).filter(|v| !v.is_empty())
}

/// The node IPs for the Service's status, or why there are none.
pub(super) fn addresses(
    state: &State,
    service: &Service,
    is_opt_in: bool,
) -> Result<Vec<IpAddr>, Outcome> {
    let is_up = |node: &&Node| !(node.unready || node.leaving || node.network_unavailable);
    let selected = |node: &&Node| is_selected(node, service, is_opt_in);
    let mut nodes = Vec::from_iter(state.nodes().filter(selected).filter(is_up));
    if nodes.is_empty() {
        let text = match node_pool(service) {
            _ if !is_opt_in || state.nodes().any(|node| selected(&node)) => {
                "no ready node can serve the Service on its own IPs: check `kubectl get nodes`"
                    .to_owned()
            }
            Some(pool) => format!(
                "no Node has both {ENABLE_LABEL}=true and {POOL_LABEL}={}: label a Node, or correct the Service's label",
                shown(pool)
            ),
            None => format!(
                "a Node has the label {ENABLE_LABEL}, but none has the value `true`: set that value, or remove the label from all Nodes"
            ),
        };
        return Err(Outcome::new(Reason::NodeNotSelected, "", text));
    }
    if service.external_policy == TrafficPolicy::Local {
        let endpoints = state.slices().of(&service.key).flat_map(|s| &s.endpoints);
        let ready = endpoints.filter(|endpoint| endpoint.ready);
        let hosts = BTreeSet::from_iter(ready.filter_map(|endpoint| endpoint.node.as_deref()));
        nodes.retain(|node| hosts.contains(node.name.as_str()));
        if nodes.is_empty() {
            let text = "spec.externalTrafficPolicy is Local, and no node that is selected for node IPs has a ready endpoint: check the pods";
            return Err(Outcome::new(Reason::NoLocalEndpoint, "", text));
        }
    }
    let usable = |of: fn(&Node) -> &[IpAddr]| {
        let all = nodes.iter().flat_map(|node| of(node)).copied();
        Vec::from_iter(all.filter(|ip| service.has_family(Family::of(*ip))))
    };
    let mut ips = usable(|node| &node.external_ips);
    if ips.is_empty() {
        ips = usable(|node| &node.internal_ips);
    }
    if ips.is_empty() {
        let text = "no selected node has an IP of the Service's family: change the family, or the kubelets' --node-ip";
        return Err(Outcome::new(
            Reason::FamilyMismatch,
            "spec.ipFamilies",
            text,
        ));
    }
    // Order the status IPs as k3s ServiceLB does (as text), so that a migration keeps the first IP, which is all that many clients use.
    let primary = service.primary_family.unwrap_or(Family::V4);
    ips.sort_by_cached_key(|ip| (Family::of(*ip) != primary, ip.to_string()));
    ips.dedup();
    Ok(ips)
}
