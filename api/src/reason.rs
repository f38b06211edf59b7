//! The shared vocabulary of reasons: why an address was not allocated, a node not elected, a VIP not announced, an endpoint not
//! used.
//!
//! Logs, status, events, metrics and tests use it. A reason is a stable CamelCase word; the accompanying sentence names the
//! objects. Older versions cannot parse any other word, so add new reasons to `DetailedReason`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a Service, VIP, node or endpoint is in its current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reason {
    /// The object is invalid and cannot be used.
    Unreadable,
    // Allocation
    /// The Service's IPs are allocated.
    Allocated,
    /// The Service is not of type LoadBalancer, so it gets no load-balancer IP.
    NotLoadBalancer,
    /// The Service is headless, of type ExternalName, or labelled for another proxy, so it is not programmed.
    NotProxied,
    /// The Service's `loadBalancerClass` belongs to another load balancer.
    OtherClass,
    /// No address pool is configured.
    NoPool,
    /// No pool has a free or shareable IP for the Service.
    PoolExhausted,
    /// The Service's namespace has reached its IP quota in the pool.
    QuotaReached,
    /// The requested pool does not exist.
    UnknownPool,
    /// The requested address is in no pool (that the Service may use).
    OutsidePools,
    /// The requested IP is in use by another Service, and the two Services may not share it.
    AddressInUse,
    /// Another Service uses the same port and protocol on the shared IP.
    PortClash,
    /// The Service's IP belongs to something else: a node, a pod, another Service, a host.
    AddressOwned,
    /// The Service uses a node IP, and the host itself listens on the Service port or connects from that port.
    HostListens,
    /// The Service's IP has not yet been checked for conflicts.
    AddressUnchecked,
    /// Support for `spec.externalIPs` is disabled.
    ExternalIpsOff,
    /// The Service has more addresses, ports or endpoints than one node will serve.
    OverLimit,
    /// The Service requests a scheduler that is unknown or missing from the kernel, so the default scheduler is used.
    NoScheduler,
    /// A Service in another namespace has the IP, and the pool forbids IP sharing across namespaces.
    NamespaceFenced,
    /// The requested addresses do not match the Service's families.
    FamilyMismatch,
    /// The Service requests IPs in two places, or more than one IP per family.
    InvalidRequest,
    /// At least half of the member nodes are unreachable, so no new IPs are allocated.
    NoMajority,
    /// The Service CIDR is unset or exhausted.
    NoClusterIp,
    // Election and announcement
    /// The VIP is announced.
    Announced,
    /// No node has been chosen to announce the VIP yet.
    NoOwner,
    /// No advertisement covers the pool.
    NoAdvertisement,
    /// No node matches the advertisement's selectors, or is eligible for node IPs.
    NodeNotSelected,
    /// The node has the label `node.kubernetes.io/exclude-from-external-load-balancers`.
    NodeExcluded,
    /// The node's network is unavailable.
    NetworkUnavailable,
    /// The node is being deleted, or is declared out of service.
    NodeLeaving,
    /// externalTrafficPolicy Local and no serving endpoint on the node.
    NoLocalEndpoint,
    /// The Service has no serving endpoint at all (its address is still announced: clients are refused, not left waiting).
    NoEndpoints,
    /// The proxy has not programmed the address yet, or the node cannot serve IPv6.
    NotProgrammed,
    /// The Service's IPs are programmed in the kernel.
    Programmed,
    /// The node has no usable interface on which to announce the VIP.
    NoInterface,
    /// Another node announces the VIP, and this node receives no messages from that node.
    MemberUnheard,
    /// This agent has not yet learnt which node announces each VIP.
    NotSettled,
    // Endpoints
    /// The endpoint receives new connections.
    EndpointUsed,
    /// The endpoint is not ready.
    EndpointNotReady,
    /// The endpoint is terminating, and gets no new connections.
    EndpointTerminating,
    /// The traffic policy is Local, and the endpoint runs on another node.
    EndpointNotLocal,
    /// The endpoint's topology hints assign it to another node or zone.
    EndpointElsewhere,
    /// The EndpointSlice has no port with the Service port's name.
    PortNotFound,
    // BGP
    /// The node has none of the BGP peers that the advertisements name.
    NoPeer,
    /// None of the node's BGP peers receives routes of the VIP's IP family.
    NoPeerOfFamily,
    /// None of the node's BGP sessions carries the VIP's route.
    PeerDown,
    /// The node is being drained, and other nodes announce the VIP.
    NodeDraining,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
