//! The class and the annotation values of Services whose load-balancer IPs are the nodes' own IPs.
//!
//! The controller records its decision in the annotation `ip-allocated-from-pool`, so agents and the CLI need no setting. Neither value is a
//! valid pool name.

use crate::status_manager::STATUS_MANAGER;
use crate::view::Service;

/// The `loadBalancerClass` with which a Service requests node IPs.
pub const NODE_IPS_CLASS: &str = "ferrolb.io/node-ips";
/// The pool annotation of a Service that owns its ports on the nodes, even while its status lists no node.
pub const NODE_IPS_POOL: &str = "<node-ips>";
/// The pool annotation of a Service that waits for a port that another Service owns on the nodes.
pub const NODE_IPS_CONFLICT: &str = "<node-ips-conflict>";

/// Whether ferrolb's controller has decided on node IPs for the Service, and no other controller has overwritten the status since.
pub fn is_marked_for_node_ips(service: &Service) -> bool {
    let pool = service.allocated_from.as_deref();
    matches!(pool, Some(NODE_IPS_POOL | NODE_IPS_CONFLICT))
        && service.labels.get(STATUS_MANAGER).is_none()
}
