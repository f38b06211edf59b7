//! The class and the annotation values of Services whose load-balancer IPs are the nodes' own IPs.
//!
//! The controller records its decision in the annotation `ip-allocated-from-pool`, so agents and the CLI need no setting. Neither value is a
//! valid pool name.

use crate::status_manager::STATUS_MANAGER;
use crate::view::Service;

/// The `loadBalancerClass` with which a Service requests node IPs.
pub const NODE_IPS_CLASS: &str = "ferrolb.io/node-ips";
/// The `ip-allocated-from-pool` value of a Service that was granted its ports on the nodes' own IPs, even if its status lists no IP.
pub const NODE_IPS_POOL: &str = "<node-ips>";
/// The `ip-allocated-from-pool` value of a Service that cannot use the nodes' own IPs, because another Service has one of its ports there.
pub const NODE_IPS_CONFLICT: &str = "<node-ips-conflict>";

/// Whether ferrolb's controller has annotated the Service to use node IPs as its load-balancer IPs. False if another controller has since
/// overwritten the Service's status.
pub fn is_marked_for_node_ips(service: &Service) -> bool {
    let pool = service.allocated_from.as_deref();
    matches!(pool, Some(NODE_IPS_POOL | NODE_IPS_CONFLICT))
        && service.labels.get(STATUS_MANAGER).is_none()
}
