//! What this node does for each Service, decided in one place: the addresses on which it is served, the endpoints with their
//! weights and forwarding methods, whose connections are masqueraded, which clients may connect, and why something is refused.
//!
//! A plan is a value that is independent of the kernel. A [`crate::datapath::Datapath`] programs it, and the status of the proxy
//! is made from it too.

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

/// Address, port and protocol that clients connect to.
pub type FrontKey = (IpAddr, u16, Protocol);

/// UDP flows to this port carry no session, so they leave a Suspect endpoint at once.
pub(crate) const DNS: (u16, Protocol) = (53, Protocol::Udp);

/// The kind of address. If several Services want the same key, the kind listed first here wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Within the cluster.
    ClusterIp,
    /// An address of a load balancer. Source ranges apply only to this kind.
    LoadBalancer,
    /// A port of a node's own address.
    NodePort,
    /// An external address that the user routes to the nodes.
    External,
}

impl Reach {
    /// The policy that applies to it.
    pub fn policy(self, service: &Service) -> TrafficPolicy {
        match self {
            Self::ClusterIp => service.internal_policy,
            _ => service.external_policy,
        }
    }

    /// Whether this node and its pods reach all endpoints there, while clients from outside reach only those on this node.
    fn short_cuts(self, service: &Service) -> bool {
        self != Self::ClusterIp && service.external_policy == TrafficPolicy::Local
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClusterIp => "ClusterIP",
            Self::LoadBalancer => "load-balancer address",
            Self::NodePort => "node port",
            Self::External => "external address",
        })
    }
}

/// The plan for one Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServicePlan {
    /// Its ports that are wanted on some address, in order.
    pub ports: Vec<PortPlan>,
    /// Its endpoints. Ports with the same endpoints share a set.
    pub backends: Vec<Vec<Backend>>,
    /// How many seconds after its last connection a client stays with the same endpoint.
    pub affinity: Option<u32>,
    /// How its new connections are distributed. `None`: as the configuration says.
    pub scheduler: Option<Scheduler>,
    /// Set if the Service has more endpoints than this node can program: how many of each set are used.
    pub limited_to: Option<usize>,
    /// Its served fronts with direct forwarding.
    pub direct: Vec<(FrontKey, Arc<direct::Direct>)>,
}

impl ServicePlan {
    /// Whether clients from inside, and those from outside, are kept from its endpoints because all are on other nodes.
    pub fn lacks_local(&self) -> [bool; 2] {
        let fronts = self.ports.iter().flat_map(|p| &p.fronts);
        let dropped = fronts.filter(|f| f.served().is_some_and(|s| s.clients == Clients::Dropped));
        dropped.fold([false; 2], |[inside, outside], front| {
            let from_inside = front.reach == Reach::ClusterIp;
            [inside || from_inside, outside || !from_inside]
        })
    }

    /// Whether connections from outside are translated to an endpoint on another node.
    pub(crate) fn sends_clients_on(&self) -> bool {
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
    /// Name; empty if it has none.
    pub name: SmolStr,
    /// Port of the Service.
    pub port: u16,
    /// Protocol.
    pub protocol: Protocol,
    /// The addresses on which it is wanted, served or not.
    pub fronts: Vec<Front>,
    /// Its endpoints in the families in which it is served.
    pub targets: Vec<Targets>,
}

impl PortPlan {
    /// The fronts that this node serves.
    pub fn served(&self) -> impl Iterator<Item = (&Front, &Served)> {
        self.fronts.iter().filter_map(|f| Some((f, f.served()?)))
    }
}

/// The endpoints of a port in one family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Targets {
    /// Family.
    pub family: Family,
    /// The index in [`ServicePlan::backends`].
    pub set: usize,
    /// The numbers of their ports.
    pub numbers: Numbers,
}

/// An endpoint, for all ports that it serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// Its address. [`Numbers::resolve`] gives the port that belongs to it.
    pub addr: SocketAddr,
    /// Name of its node.
    pub node: Option<SmolStr>,
    /// Its location relative to this node.
    pub place: Place,
    /// How packets reach it.
    pub way: Way,
    /// It counts as ready.
    pub ready: bool,
    /// Its Pod is being deleted.
    pub terminating: bool,
    /// The endpoint is not ready on a Down node, or terminates on a NotReady Node. Its connections end as if it had left the Service.
    pub lost: bool,
    /// Its node is Suspect or Down, and other endpoints take its share.
    pub left_out: bool,
    /// It still serves, so its flows of UDP and SCTP go on, whether or not it gets new ones.
    pub keeps_flows: bool,
    /// How many seconds its Pod has to terminate, if that is known and not the default.
    pub grace: Option<NonZeroU16>,
    /// Its role under traffic policy Cluster.
    pub cluster: Role,
    /// Its role under traffic policy Local.
    pub local: Role,
}

impl Backend {
    /// Its role under a policy.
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

    /// Whether the failure of its node keeps all new connections away from the endpoint.
    pub(crate) fn is_avoided(&self) -> bool {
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
    /// On another node, or unknown.
    Elsewhere,
    /// A pod of this node with its own address, so it may be its own client.
    Here,
    /// It uses the address of this node.
    Host,
}

/// How packets reach an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// This node translates destination and port, and the replies return through it.
    Translate,
}

/// The role of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    /// Its share of the new connections. 0: no new ones, but existing ones continue. `None`: it is not used.
    pub weight: Option<u32>,
    /// The reason.
    pub reason: Reason,
}

impl Role {
    /// Whether the endpoint is Suspect, and gets new connections only from clients that have an affinity to it.
    pub(crate) fn is_affinity_only(self) -> bool {
        self.weight == Some(0) && self.reason == Reason::EndpointUsed
    }
}

/// An address and port on which a Service port is wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Front {
    /// Address.
    pub addr: IpAddr,
    /// Port that clients connect to.
    pub port: u16,
    /// Kind of address.
    pub reach: Reach,
    /// The traffic policy that applies there.
    pub policy: TrafficPolicy,
    /// Whether and how it is served.
    pub standing: Standing,
}

/// Whether and how a front is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// This node serves it.
    Served(Served),
    /// This node does not serve it.
    Refused(Cause),
}

impl Front {
    /// How it is served; `None` if it is refused.
    pub fn served(&self) -> Option<&Served> {
        match &self.standing {
            Standing::Served(served) => Some(served),
            Standing::Refused(_) => None,
        }
    }
}

/// How a front is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// Whether the address must be made local on this node. If not, it is the node's own and stays where it is.
    pub bind: bool,
    /// What happens to new connections from outside the node.
    pub clients: Clients,
    /// Whether connections from this node and its pods reach all endpoints, no matter what happens to those from outside.
    pub inside_reaches_all: bool,
    /// Whose connections get an address of this node as their source.
    pub masquerade: Masquerade,
    /// The only sources that may connect, without overlaps. `None`: all.
    pub sources: Option<Arc<[IpNet]>>,
}

/// What happens to new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// They reach the endpoints that the front's policy allows.
    Served,
    /// Only other nodes have endpoints, so they are dropped.
    Dropped,
    /// No node has an endpoint, so they are refused.
    Rejected,
}

impl Clients {
    /// Why they are not served.
    pub fn reason(self) -> Option<Reason> {
        match self {
            Self::Served => None,
            Self::Dropped => Some(Reason::NoLocalEndpoint),
            Self::Rejected => Some(Reason::NoEndpoints),
        }
    }
}

/// Whose connections are masqueraded. A pod that reaches itself through a Service always is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Masquerade {
    /// Everybody's.
    Everybody,
    /// Those of sources outside of the pods' ranges.
    Outsiders,
    /// Those of this node itself: clients keep their address.
    Node,
    /// Those of this node itself, and those of pods of other nodes to endpoints of other nodes. Such an endpoint would answer the
    /// pod directly, past this node, and a pod may be its own endpoint.
    NodeAndFar,
}
