//! Checks the CIDRs in the KubeProxyConfiguration against the actual pod IPs and this node's IPs.

use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::proxy_config::{DetectLocal, NodePortAddresses};
use ipnet::IpNet;

use super::ranges::merged;
use crate::state::State;

/// The warning text for the consequences when local traffic detection misses a pod.
const CONSEQUENCES: &str = "connections from such pods to ClusterIPs are masqueraded, and a Service with externalTrafficPolicy Local serves them only from local \
 endpoints";

#[doc(hidden)]
pub use crate::compat::aliases::doubts;

/// Caches the IP families in which a pod has been found inside the configured pod CIDRs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Seen {
    /// The pod CIDRs that were checked.
    ranges: Vec<IpNet>,
    /// The IP families with at least one pod inside `ranges`.
    families: Vec<Family>,
}

/// Warns if an IP family has pods but none inside the pod CIDRs, or if `NodeCIDR` mode finds no `podCIDRs` on the Node. Scans all endpoints
/// on each call until a matching pod is found, and none afterwards.
pub fn warnings(state: &State, seen: &mut Seen) -> Vec<Problem> {
    let config = state.proxy();
    let own = || state.own_node().map(|n| n.pod_cidrs.clone());
    let (field, ranges, only) = match config.detect_local {
        DetectLocal::ClusterCidr => ("clusterCIDR", config.cluster_cidrs.clone(), None),
        DetectLocal::NodeCidr => {
            let name = state.own_name();
            let ranges = own().unwrap_or_default();
            if ranges.is_empty() {
                let text = format!(
                    "NodeCIDR needs spec.podCIDRs, but Node {name} has none, so pods are recognised by clusterCIDR: let the \
                     controller manager allocate node CIDRs, or set another mode"
                );
                return vec![warning("detectLocalMode", text)];
            }
            ("detectLocalMode", ranges, Some(name))
        }
        DetectLocal::BridgeInterface(_) | DetectLocal::InterfaceNamePrefix(_) => return Vec::new(),
    };
    if seen.ranges != ranges {
        *seen = Seen {
            ranges: ranges.clone(),
            families: Vec::new(),
        };
    }
    let mut said = Vec::new();
    for family in Family::ALL {
        let ranges = merged(ranges.iter().copied(), family);
        if ranges.is_empty() || seen.families.contains(&family) {
            continue;
        }
        match first(state, family, only, &ranges) {
            Some((true, _)) => seen.families.push(family),
            Some((false, example)) => {
                let texts: Vec<String> = ranges.iter().map(ToString::to_string).collect();
                let text = format!(
                    "{} contains none of the pods seen so far, such as {example}, so {CONSEQUENCES}: set clusterCIDR to the pod CIDRs, or \
                     choose another detectLocalMode",
                    texts.join(",")
                );
                said.push(warning(field, text));
            }
            None => {}
        }
    }
    said
}

/// Warns if NodePorts exist but `nodePortAddresses` matches none of this node's IPs.
pub fn no_node_ports(state: &State) -> Option<Problem> {
    let NodePortAddresses::Ranges(ranges) = &state.proxy().node_port_addresses else {
        return None;
    };
    // A /0 CIDR stands for an IP family that the configuration does not restrict. Loopback CIDRs need no node IP.
    let limits = || {
        ranges
            .iter()
            .filter(|range| range.prefix_len() > 0 && !range.addr().is_loopback())
    };
    let mut served = state.node_port_addresses();
    let is_unused = (ranges.is_empty() || limits().next().is_some())
        && !served
            .any(|address| limits().any(|range| Family::of(range.addr()) == Family::of(address)));
    (state.serves_node_ports() && is_unused).then(|| {
        let ranges: Vec<String> = limits().map(ToString::to_string).collect();
        let text = format!(
            "{} contains no address of this node, so the node serves no node ports in that family: add the node's subnet",
            ranges.join(",")
        );
        warning("nodePortAddresses", text)
    })
}

fn warning(field: &str, text: String) -> Problem {
    let kind = Kind::ProxyConfig;
    Problem::new(Subject::Kind { kind }, Cause::Invalid { text }).field(field)
}

/// Returns `(true, ip)` for a pod IP inside `ranges`, or else `(false, ip)` for any pod IP. Skips host-network pods.
/// `only` limits the search to one node.
fn first(
    state: &State,
    family: Family,
    only: Option<&str>,
    ranges: &[IpNet],
) -> Option<(bool, IpAddr)> {
    let slices = state.endpoints().all();
    let endpoints = slices.flat_map(|slice| &slice.endpoints);
    let on = |node: &str| only.is_none_or(|only| only == node);
    let pods = endpoints.filter(|e| e.node.as_deref().is_some_and(on));
    let pods = pods.map(|e| e.address);
    let host = |a: IpAddr| state.is_own_address(a) || state.ownership().is_of_a_node(a);
    let mut pods = pods.filter(|a| Family::of(*a) == family && !host(*a));
    let mut other = None;
    let inside = pods.find(|a| {
        other.get_or_insert(*a);
        ranges.iter().any(|range| range.contains(a))
    });
    let inside = inside.map(|a| (true, a));
    inside.or(other.map(|a| (false, a)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use ferrolb_api::change::Change;
    use ferrolb_api::object::Object;
    use ferrolb_api::proxy_config::ProxyConfig;
    use ferrolb_api::view::ServiceType;

    use super::*;
    use crate::testing::{config, endpoint, node, service, slice, upsert_slice};

    fn state(proxy: ProxyConfig, pods: &[&str], pod_cidrs: &[&str]) -> State {
        let mut state = State::new(&config("A"));
        state.apply(Change::Upsert(Object::ProxyConfig(Box::new(proxy))));
        let mut own = node("A", 0);
        own.pod_cidrs = pod_cidrs.iter().map(|c| c.parse().unwrap()).collect();
        state.apply(Change::Upsert(Object::Node(own.into())));
        let pods = pods.iter().map(|pod| endpoint(pod)).collect();
        state.apply(upsert_slice(slice(&service("web"), pods)));
        state
    }

    fn by(cluster: &[&str], detect_local: DetectLocal) -> ProxyConfig {
        ProxyConfig {
            cluster_cidrs: cluster.iter().map(|c| c.parse().unwrap()).collect(),
            detect_local,
            ..ProxyConfig::default()
        }
    }

    #[test]
    fn ranges_without_any_pod_are_warned_of_until_one_is_seen() {
        let mut seen = Seen::default();
        let far = by(&["10.99.0.0/16"], DetectLocal::ClusterCidr);
        let said = warnings(&state(far.clone(), &["a1"], &[]), &mut seen);
        assert_eq!(said.len(), 1);
        assert!(
            said[0].to_string().starts_with(
                "KubeProxyConfiguration: clusterCIDR: 10.99.0.0/16 contains none of the pods seen so far, such as "
            ),
            "{said:?}"
        );
        // A host-network endpoint does not count as a pod, and without pods there is no warning.
        assert!(warnings(&state(far.clone(), &["A"], &[]), &mut seen).is_empty());
        let near = by(&["10.244.0.0/16"], DetectLocal::ClusterCidr);
        assert!(warnings(&state(near.clone(), &["b1", "a1"], &[]), &mut seen).is_empty());
        assert_eq!(seen.families, [Family::V4]);
        // Changing the CIDRs repeats the check.
        assert_eq!(warnings(&state(far, &["a1"], &[]), &mut seen).len(), 1);
    }

    #[test]
    fn ranges_for_node_ports_without_an_address_of_the_node_are_named_once_there_is_such_a_port() {
        for (range, node_port, is_named) in [
            ("203.0.113.0/24", Some(30080), true),
            ("203.0.113.0/24", None, false),
            ("0.0.0.0/0", Some(30080), false),
        ] {
            let config = ProxyConfig {
                node_port_addresses: NodePortAddresses::Ranges(vec![range.parse().unwrap()]),
                ..ProxyConfig::default()
            };
            let (mut state, mut web) = (state(config, &[], &[]), service("web"));
            (web.service_type, web.ports[0].node_port) = (ServiceType::NodePort, node_port);
            state.apply(Change::Upsert(Object::Service(web.into())));
            assert_eq!(
                no_node_ports(&state).is_some(),
                is_named,
                "{range} {node_port:?}"
            );
        }
    }

    #[test]
    fn a_node_without_pod_ranges_cannot_recognise_pods_by_them() {
        let mut seen = Seen::default();
        let config = by(&[], DetectLocal::NodeCidr);
        let said = warnings(&state(config.clone(), &[], &[]), &mut seen);
        assert!(
            said[0]
                .to_string()
                .contains("NodeCIDR needs spec.podCIDRs, but Node A has none"),
            "{said:?}"
        );
        assert!(warnings(&state(config, &[], &["10.244.1.0/24"]), &mut seen).is_empty());
    }
}
