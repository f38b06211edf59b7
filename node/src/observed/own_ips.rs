//! For a Service that uses node IPs as its load-balancer IPs, gives the proxy this node's IPs instead of those in the status. Pure.
//!
//! The proxy then never binds another node's IP, even if that Node is unknown or deleted. The proxy also serves the InternalIPs, where 1:1
//! NAT delivers the traffic of an ExternalIP. Connections survive when the node drops out of the status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::change::Change;
use ferrolb_api::object::Object;
use ferrolb_api::view::service::IngressAddress;
use ferrolb_api::view::{Node, Service};
use ferrolb_api::{Family, ObjectKey};
use ferrolb_controller::internal::{NodeIps, shows_node_ips};
use ferrolb_controller::state::State;

use super::stray::StrayAddresses;

/// Tracks the Services whose load-balancer IPs were replaced with this node's IPs before they were passed to the proxy.
#[derive(Debug, Default)]
pub(super) struct OwnIps {
    rewritten: BTreeSet<ObjectKey>,
    /// The Services whose use of node IPs as load-balancer IPs may have changed since they were last passed to the proxy.
    stale: BTreeSet<ObjectKey>,
}

impl OwnIps {
    pub(super) fn mark_stale(&mut self, services: BTreeSet<ObjectKey>) {
        self.stale.extend(services);
    }

    /// Updates the proxy's `changes`, so that each Service that uses node IPs as its load-balancer IPs lists only this node's IPs.
    pub(super) fn rewrite(
        &mut self,
        changes: &mut Vec<Change>,
        me: &str,
        state: &State,
        node_ips: &NodeIps,
        strays: &StrayAddresses,
    ) {
        let mut services = BTreeMap::new();
        for key in std::mem::take(&mut self.stale) {
            let was_rewritten = self.rewritten.remove(&key);
            let Some(service) = state.services().get(&key) else {
                continue;
            };
            // Distrust a Service status with an IP outside all pools, unless this node already serves the Service on node IPs. In a
            // migration, k3s ServiceLB's statuses have such IPs until ferrolb's controller adopts them.
            let is_trusted = was_rewritten || strays.withheld(service).is_none();
            if node_ips.get(&key).is_some() || is_trusted && shows_node_ips(state, service) {
                let own = state.node(me).map(|node| own_ips(node, service, node_ips));
                let mut service = Service::clone(service);
                service.ingress = own.unwrap_or_default();
                self.rewritten.insert(key.clone());
                services.insert(key, Arc::new(service));
            } else if was_rewritten {
                services.insert(key, Arc::clone(strays.delivered(service)));
            }
        }
        changes.retain(|change| match change {
            Change::Upsert(Object::Service(service)) => !services.contains_key(&service.key),
            _ => true,
        });
        changes.extend(
            services
                .into_values()
                .map(Object::Service)
                .map(Change::Upsert),
        );
    }
}

/// The IPs on which `node` serves the Service.
fn own_ips(node: &Node, service: &Service, node_ips: &NodeIps) -> Vec<IngressAddress> {
    let is_selected = node_ips.is_served_on(node, service);
    let is_offered = |ip: &&IpAddr| is_selected || service.vips().any(|vip| vip == **ip);
    // An ExternalIP may be public, so another controller's Service is exposed there only if its status says so.
    let mut own = BTreeSet::from_iter(node.external_ips.iter().filter(is_offered));
    if !own.is_empty() || node.internal_ips.iter().any(|ip| is_offered(&ip)) {
        own.extend(&node.internal_ips);
    }
    own.into_iter()
        .filter(|ip| service.has_family(Family::of(**ip)))
        .map(|&ip| IngressAddress { ip, vip: true })
        .collect()
}

#[cfg(test)]
mod tests {
    use ferrolb_api::view::service::ServiceDefinition;

    use super::*;

    #[test]
    fn a_foreign_status_opens_an_external_ip_only_if_it_lists_that_ip() {
        let [internal, external, other] = [1, 2, 3].map(|n| IpAddr::from([192, 0, 2, n]));
        let node = Node {
            internal_ips: vec![internal],
            external_ips: vec![external],
            ..Node::default()
        };
        let served = |ip| {
            let mut service = Service::from(ServiceDefinition::default());
            service.cluster_ips = [IpAddr::from([10, 96, 0, 1])].into_iter().collect();
            service.ingress = vec![IngressAddress { ip, vip: true }];
            let all = own_ips(&node, &service, &NodeIps::default());
            Vec::from_iter(all.iter().map(|address| address.ip))
        };
        assert_eq!(served(internal), [internal]);
        assert_eq!(served(external), [internal, external]);
        assert!(served(other).is_empty());
    }
}
