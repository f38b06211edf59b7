//! Finds the nodes that are responsible for a Service's failed connections, for check 4. Pure.

use std::collections::BTreeSet;

use super::{HOLD_TIME, Oracle, RESTART_TIME, delays};
use crate::clock::Millis;
use crate::history::Service;
use crate::world::Phase;

/// The nodes whose faults lie on the path of the Service's traffic.
pub(super) fn responsible_nodes(oracle: &Oracle<'_>, service: Service, at: Millis) -> BTreeSet<u8> {
    let world = oracle.timeline.at(at);
    let hosts = BTreeSet::from_iter(world.pods_in(Phase::Ready).iter().map(|pod| pod.node));
    let mut nodes = BTreeSet::new();
    if world.able_nodes(service.is_local).is_empty() {
        nodes.extend(&hosts);
    }
    for ingress in world
        .nodes()
        .filter(|node| receives_traffic(oracle, *node, service, at))
    {
        if !world.can_announce(ingress) {
            nodes.insert(ingress);
        } else if oracle.setup.uses_remote_pods(service) {
            for &host in hosts.iter().filter(|host| **host != ingress) {
                nodes.extend(
                    world
                        .faults()
                        .iter()
                        .flat_map(|fault| fault.broken_ends(ingress, host)),
                );
            }
        }
    }
    nodes
}

/// Whether the router may send the Service's traffic to `node`.
fn receives_traffic(oracle: &Oracle<'_>, node: u8, service: Service, at: Millis) -> bool {
    if !oracle.setup.is_bgp {
        return oracle.seen.was_announcer(node, service, at)
            || delays::hung_owner_since(oracle, node, service, at).is_some();
    }
    let has_routes = oracle.timeline.at(at).can_announce(node)
        || oracle.began_within(HOLD_TIME, at, |w| !w.can_announce(node))
        || oracle.router_keeps_stale_routes(node, at);
    // An absent agent cannot withdraw the route when its last pod is removed.
    let had_pod = |at| {
        oracle
            .timeline
            .at(at)
            .pods()
            .keys()
            .any(|pod| pod.node == node)
    };
    has_routes && (!service.is_local || had_pod(at) || had_pod(at - RESTART_TIME))
}
