//! Decides which external IPs a node may serve. Any tenant can write any IP into `spec.externalIPs`, so every other owner of
//! the address has precedence:
//!
//! - An address of another node is served there and not here.
//! - An address of this node stays where it is. A port of it is taken only if neither the host nor an API server listens there,
//!   and the host does not connect from it.
//! - These are never taken: an address of an API server or a pod, or one in a range of pods; a ClusterIP or an address in their
//!   range; a load-balancer address of another Service; a gateway; and a host that is seen on the network and is not a member.

use std::net::{IpAddr, SocketAddr};

use ferrolb_api::ObjectKey;
use ferrolb_api::ownership::Owner;
use ferrolb_api::view::Protocol;

use super::Cause;
use crate::config::{ExternalIps, NODE_PORTS};
use crate::state::State;

/// Whether and how this node serves an IP from `spec.externalIPs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Admission {
    /// This node serves the external IP and must make it a local address.
    Bind,
    /// The external IP is this node's own address. It stays on its interface and is served on free ports.
    Own,
    /// This node does not serve the external IP, because another node owns it, or a LAN host has begun to answer ARP or NDP for it.
    Elsewhere,
    /// No node serves the external IP.
    Refused(Cause),
}

/// Decides whether this node serves an IP from a Service's `spec.externalIPs`.
pub(super) fn admit(state: &State, service: &ObjectKey, addr: IpAddr) -> Admission {
    if state.external_ips() == ExternalIps::Off {
        return Admission::Refused(Cause::Off);
    }
    let own = state.is_own_address(addr);
    if !own && state.is_foreign_address(addr) {
        return Admission::Elsewhere;
    }
    if state.external_ips() == ExternalIps::Pools && !state.is_in_a_pool(addr) {
        return Admission::Refused(Cause::OutsidePools);
    }
    if own {
        return Admission::Own;
    }
    let concerns = |owner: &Owner| match owner {
        Owner::LoadBalancer(key) => key != service,
        // Several Services may share an external address, each with ports of its own.
        Owner::External(_) => false,
        _ => true,
    };
    match state.ownership().owners(addr).find(concerns) {
        Some(Owner::Interface) => Admission::Own,
        Some(owner) => Admission::Refused(Cause::Owned(owner)),
        None if state.is_seen_on_a_member(addr) => Admission::Elsewhere,
        None if state.is_yielded_to_a_host(addr) => Admission::Elsewhere,
        None if state.is_checked(addr) => Admission::Bind,
        None => Admission::Refused(Cause::Unchecked),
    }
}

/// The reason to refuse a NodePort, if any. A cluster with a widened NodePort range may allocate a port on which its nodes listen.
pub(super) fn node_port(
    state: &State,
    addr: IpAddr,
    port: u16,
    protocol: Protocol,
) -> Option<Cause> {
    let listeners = state.listeners().filter(|_| !NODE_PORTS.contains(&port))?;
    let taken = listeners.has(SocketAddr::new(addr, port), protocol);
    taken.then_some(Cause::Listener)
}

/// The reason to refuse a port on a load-balancer IP, if any. Ports can conflict only if the IP is also this host's own address.
pub(super) fn balanced_port(
    state: &State,
    addr: IpAddr,
    port: u16,
    protocol: Protocol,
) -> Option<Cause> {
    if !state.is_host_address(addr) {
        return None;
    }
    match own_port(state, addr, port, protocol)? {
        // Report a conflict with an API server as a busy port, because the API server reserves only its own port, not the whole IP.
        Cause::Owned(_) => Some(Cause::Listener),
        cause => Some(cause),
    }
}

/// The reason to refuse a Service port on one of this node's own IPs, if any.
pub(super) fn own_port(
    state: &State,
    addr: IpAddr,
    port: u16,
    protocol: Protocol,
) -> Option<Cause> {
    let mut api = state.ownership().api_ports(addr);
    if protocol == Protocol::Tcp && api.any(|p| p == port) {
        return Some(Cause::Owned(Owner::ApiServer));
    }
    match state.listeners() {
        None => Some(Cause::Unchecked),
        Some(listeners) if listeners.has(SocketAddr::new(addr, port), protocol) => {
            Some(Cause::Listener)
        }
        Some(listeners) => {
            let sources = listeners.connects_from(port).cloned();
            sources.map(Cause::Sources)
        }
    }
}
