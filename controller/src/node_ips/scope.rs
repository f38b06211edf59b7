//! Decides which Services get node IPs instead of pool IPs. Pure.

use std::net::IpAddr;

use ferrolb_api::internal::{NODE_IPS_CLASS, STATUS_MANAGER, is_marked_for_node_ips};
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;

use crate::state::State;

/// The Services that get node IPs, in addition to Services of the class `ferrolb.io/node-ips`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NodeIpScope {
    /// Services use node IPs as load-balancer IPs if the controller has annotated them so. For agents and the CLI, which cannot see the
    /// controller's options.
    #[default]
    Marked,
    /// Only Services of the class `ferrolb.io/node-ips` get node IPs as their load-balancer IPs.
    ClassOnly,
    /// Every Service that neither has nor requests a pool IP gets node IPs as its load-balancer IPs (`--node-ips`).
    WithoutPool,
}

/// Whether this load balancer gives node IPs to the Service.
pub(crate) fn uses_node_ips(state: &State, service: &Service) -> bool {
    let class = state.settings().class.as_deref();
    let has_class = service.load_balancer_class.as_deref() == Some(NODE_IPS_CLASS);
    match (service.balancer(class), state.node_ip_scope()) {
        _ if state.is_standalone() => false,
        (Balancer::None, _) => false,
        (Balancer::Other, _) => has_class && class.is_none(),
        (Balancer::Ours, NodeIpScope::ClassOnly) => has_class,
        (Balancer::Ours, NodeIpScope::Marked) => has_class || is_marked_for_node_ips(service),
        (Balancer::Ours, NodeIpScope::WithoutPool) => {
            has_class || !(requests_pool_ip(state, service) || has_pool_ip(state, service))
        }
    }
}

/// Whether the Service's status lists only node IPs that come from no pool, as k3s ServiceLB writes them.
pub fn shows_node_ips(state: &State, service: &Service) -> bool {
    service.is_load_balancer()
        && has_only(service, |ip| state.ownership().is_of_a_node(ip))
        && !has_pool_ip(state, service)
}

fn requests_pool_ip(state: &State, service: &Service) -> bool {
    let annotations = service.annotations();
    // `spec.loadBalancerIP` counts as a request only if a pool contains the IP: k3s ServiceLB ignores the field, so it may be stale.
    let is_offered = |ip| state.offered(ip).is_some();
    annotations.pool.is_some()
        || annotations.invalid.is_some()
        || !annotations.requested.is_empty()
        || service.load_balancer_ip.is_some_and(is_offered)
        || state.pools().reservation(&service.key).is_some()
}

fn has_pool_ip(state: &State, service: &Service) -> bool {
    // Trust `ip-allocated-from-pool`, so that a VIP still counts as a pool IP after its pool is deleted or becomes unreadable.
    let names_pool =
        service.allocated_from.is_some() && service.labels.get(STATUS_MANAGER).is_none();
    !is_marked_for_node_ips(service)
        && has_only(service, |ip| names_pool || state.offered(ip).is_some())
}

fn has_only(service: &Service, is_wanted: impl Fn(IpAddr) -> bool) -> bool {
    service.vips().next().is_some() && service.vips().all(is_wanted)
}
