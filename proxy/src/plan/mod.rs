//! Decides in one place how this node proxies each Service: the frontends (IP, port and protocol), the endpoints with their
//! weights and forwarding methods, whose connections are masqueraded, which clients may connect, and why a frontend is refused.
//!
//! A plan is a value that is independent of the kernel. A [`crate::datapath::Datapath`] programs it, and the status of the proxy
//! is derived from the plan too.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use ferrolb_api::Family;
use ferrolb_api::reason::Reason;
use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::traffic::choices::Numbers;
use ferrolb_api::view::{Protocol, Service, TrafficPolicy};
use ipnet::IpNet;
use smol_str::SmolStr;

mod admission;
mod backends;
pub(crate) mod bridges;
mod claims;
pub mod detection;
pub mod direct;
mod fronts;
mod index;
pub mod ranges;
pub mod refusal;
mod service;
#[cfg(test)]
mod tests;

pub use index::{Planned, Plans, Update};
pub use refusal::Cause;

/// A frontend: the IP, port and protocol that clients connect to.
pub type FrontKey = (IpAddr, u16, Protocol);

/// The port and protocol of DNS. DNS flows carry no session, so they are moved off an endpoint that is terminating, or whose node is
/// suspected to have failed.
pub(crate) const DNS: (u16, Protocol) = (53, Protocol::Udp);

/// The address type of a frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// A ClusterIP, for clients inside the cluster.
    ClusterIp,
    /// A load-balancer IP. `loadBalancerSourceRanges` applies only to this type.
    LoadBalancer,
    /// A NodePort on one of the node's own IPs.
    NodePort,
    /// An IP from `spec.externalIPs`, which the user routes to the nodes.
    External,
}

impl Reach {
    /// Ranks the Services that claim the same frontend; the lowest rank wins. A load-balancer IP meets a NodePort only on a node IP,
    /// where any Service may request either, so the two rank equally and the older Service keeps its traffic.
    fn rank(self) -> u8 {
        match self {
            Self::ClusterIp => 0,
            Self::LoadBalancer | Self::NodePort => 1,
            Self::External => 2,
        }
    }

    /// The Service's internal traffic policy for a ClusterIP, and its external traffic policy otherwise.
    pub fn policy(self, service: &Service) -> TrafficPolicy {
        match self {
            Self::ClusterIp => service.internal_policy,
            _ => service.external_policy,
        }
    }

    /// Whether this node and its pods reach all endpoints through this address type, while external clients reach only local endpoints.
    fn bypasses_local_policy(self, service: &Service) -> bool {
        self != Self::ClusterIp && service.external_policy == TrafficPolicy::Local
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClusterIp => "ClusterIP",
            Self::LoadBalancer => "load-balancer IP",
            Self::NodePort => "node port",
            Self::External => "external IP",
        })
    }
}

/// The frontends and endpoints that this node programs for one Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServicePlan {
    /// The Service's ports that have at least one frontend, in spec order.
    pub ports: Vec<PortPlan>,
    /// The Service's endpoint sets. Ports with the same endpoints share a set.
    pub backends: Vec<Vec<Backend>>,
    /// How many seconds after its last connection a client stays with the same endpoint.
    pub affinity: Option<u32>,
    /// The Service's load-balancing algorithm. `None` selects the configured default.
    pub scheduler: Option<Scheduler>,
    /// The number of endpoints used per Service port and IP family, if the Service has more endpoints than this node can program.
    pub limited_to: Option<usize>,
    /// The served frontends that use direct forwarding (DSR).
    pub direct: Vec<(FrontKey, Arc<direct::Direct>)>,
}

impl ServicePlan {
    /// Whether `[internal, external]` traffic is dropped because the policy is `Local` and all endpoints are on other nodes.
    pub fn lacks_local(&self) -> [bool; 2] {
        let fronts = self.ports.iter().flat_map(|p| &p.fronts);
        let dropped = fronts.filter(|f| f.served().is_some_and(|s| s.clients == Clients::Dropped));
        dropped.fold([false; 2], |[inside, outside], front| {
            let from_inside = front.reach == Reach::ClusterIp;
            [inside || from_inside, outside || !from_inside]
        })
    }

    /// Whether connections from outside the cluster are DNATed to an endpoint on another node.
    pub(crate) fn forwards_to_other_nodes(&self) -> bool {
        let mut fronts = self.ports.iter().flat_map(PortPlan::served);
        let mut backends = self.backends.iter().flatten();
        fronts
            .any(|(f, how)| f.reach != Reach::ClusterIp && how.masquerade == Masquerade::Everybody)
            && backends.any(|backend| backend.place == Place::Elsewhere)
    }
}

/// The plan for one port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortPlan {
    /// The port's name; empty for an unnamed port.
    pub name: SmolStr,
    /// Port of the Service.
    pub port: u16,
    /// The Service port's protocol: TCP, UDP or SCTP.
    pub protocol: Protocol,
    /// The port's frontends, both served and refused.
    pub fronts: Vec<Front>,
    /// The port's endpoints, for each IP family in which the port is served.
    pub targets: Vec<Targets>,
}

impl PortPlan {
    /// The port's frontends that this node serves.
    pub fn served(&self) -> impl Iterator<Item = (&Front, &Served)> {
        self.fronts.iter().filter_map(|f| Some((f, f.served()?)))
    }
}

/// The endpoints of a Service port in one IP family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Targets {
    /// The endpoints' IP family.
    pub family: Family,
    /// The index of the port's endpoint set in [`ServicePlan::backends`].
    pub set: usize,
    /// The endpoints' target port numbers.
    pub numbers: Numbers,
}

/// A Service endpoint, shared by all Service ports that it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// The endpoint's address. [`Numbers::resolve`] supplies the target port.
    pub addr: SocketAddr,
    /// The name of the endpoint's node.
    pub node: Option<SmolStr>,
    /// The endpoint's location relative to this node.
    pub place: Place,
    /// How packets are forwarded to the endpoint.
    pub way: Way,
    /// Whether the endpoint counts as ready.
    pub ready: bool,
    /// Whether the endpoint's pod is being deleted.
    pub terminating: bool,
    /// Whether the endpoint is presumed dead: not ready on a failed node, or terminating on a NotReady Node. Its connections end as if it
    /// had left the Service.
    pub lost: bool,
    /// The endpoint's node is Suspect or Down, so other endpoints take its share of the traffic.
    pub left_out: bool,
    /// The endpoint is still serving, so its existing UDP and SCTP flows survive, whether or not it gets new flows.
    pub keeps_flows: bool,
    /// The pod's termination grace period in seconds, if known and not the default.
    pub grace: Option<NonZeroU16>,
    /// The endpoint's weight with the `Cluster` traffic policy, and the reason for that weight.
    pub cluster: Role,
    /// The endpoint's weight with the `Local` traffic policy, and the reason for that weight.
    pub local: Role,
}

impl Backend {
    /// The endpoint's weight with the given traffic policy, and the reason for that weight.
    pub fn role(&self, policy: TrafficPolicy) -> Role {
        match policy {
            TrafficPolicy::Cluster => self.cluster,
            TrafficPolicy::Local => self.local,
        }
    }

    /// Whether the endpoint keeps its UDP or SCTP flows to a Service port.
    pub(crate) fn keeps_flows_of(&self, port: &PortPlan) -> bool {
        self.keeps_flows && !(self.is_avoided() && (port.port, port.protocol) == DNS)
    }

    /// Whether the endpoint gets no new connections at all, because its node is Suspect or Down.
    fn is_avoided(&self) -> bool {
        self.left_out && !self.cluster.is_affinity_only()
    }

    /// Whether the endpoint needs a hairpin rule: it may connect to its Service through this node, and be chosen itself. An endpoint that
    /// names no node may be on this one.
    pub(crate) fn may_be_own_client(&self) -> bool {
        let may_be_here = match self.place {
            Place::Here => true,
            Place::Elsewhere => self.node.is_none(),
            Place::Host => false,
        };
        may_be_here && self.cluster.weight.max(self.local.weight) > Some(0)
    }
}

/// The location of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The endpoint is on another node, or its node is unknown.
    Elsewhere,
    /// A local pod with its own IP, which may connect to itself through the Service (hairpin).
    Here,
    /// The endpoint uses this node's IP, as a host-network pod does.
    Host,
}

/// How packets reach an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// This node DNATs the destination IP and port, and replies return through this node.
    Translate,
}

/// An endpoint's weight for one traffic policy, and the reason for that weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    /// The endpoint's share of new connections. With 0, only existing connections continue. `None` if the endpoint is not used.
    pub weight: Option<u32>,
    /// Why the endpoint is used, drained or excluded.
    pub reason: Reason,
}

impl Role {
    /// Whether the endpoint gets new connections only from clients with a session affinity to it, because its node may have failed.
    pub(crate) fn is_affinity_only(self) -> bool {
        self.weight == Some(0) && self.reason == Reason::EndpointUsed
    }
}

/// A frontend: an IP and port on which a Service port is exposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Front {
    /// The IP that clients connect to.
    pub addr: IpAddr,
    /// Port that clients connect to.
    pub port: u16,
    /// The address type: ClusterIP, load-balancer IP, NodePort or external IP.
    pub reach: Reach,
    /// The traffic policy that applies to this frontend.
    pub policy: TrafficPolicy,
    /// Whether and how this node serves the frontend.
    pub standing: Standing,
}

/// Whether and how this node serves a frontend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// This node serves the frontend.
    Served(Served),
    /// This node refuses to serve the frontend.
    Refused(Cause),
}

impl Front {
    /// The frontend's forwarding settings; `None` if the frontend is refused.
    pub fn served(&self) -> Option<&Served> {
        match &self.standing {
            Standing::Served(served) => Some(served),
            Standing::Refused(_) => None,
        }
    }
}

/// The forwarding settings of a frontend that this node serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// Whether the frontend's IP must be made local on this node. False for the node's own IPs, which stay on their interfaces.
    pub bind: bool,
    /// Whether new connections from outside the node are forwarded, dropped or rejected.
    pub clients: Clients,
    /// Whether connections from this node and its pods reach all endpoints, regardless of how external connections are handled.
    pub inside_reaches_all: bool,
    /// Selects the connections that are SNATed to this node's IP.
    pub masquerade: Masquerade,
    /// The source CIDRs that may connect, without overlaps. `None` allows all sources.
    pub sources: Option<Arc<[IpNet]>>,
}

/// How a frontend handles new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Connections reach the endpoints that the frontend's traffic policy allows.
    Served,
    /// Connections are dropped, because only other nodes have endpoints.
    Dropped,
    /// Connections are rejected, because no node has an endpoint.
    Rejected,
}

impl Clients {
    /// Why connections are dropped or rejected. `None` if they are served.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Served => None,
            Self::Dropped => Some(Reason::NoLocalEndpoint),
            Self::Rejected => Some(Reason::NoEndpoints),
        }
    }
}

/// Selects the connections to masquerade (SNAT). Hairpin connections, from a pod to itself through a Service, are always masqueraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Masquerade {
    /// Masquerade all connections.
    Everybody,
    /// Masquerade connections from outside the pod CIDRs.
    Outsiders,
    /// Masquerade only this node's own connections, which preserves the client source IP.
    Node,
    /// Masquerade this node's own connections, and connections from remote pods to remote endpoints. A remote endpoint would otherwise
    /// reply directly to the pod, bypassing this node, and a pod may be its own endpoint.
    NodeAndFar,
}
