//! Types for the owner of an IP, and for the IPs that an ownership change affects.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::neighbour::LinkAddress;
use crate::ObjectKey;

/// Something that uses or reserves an IP, such as a node, Service, pod or LAN host. Variants are in order of precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The IP is an InternalIP or ExternalIP of the named Node.
    Node(String),
    /// An API server listens on the IP.
    ApiServer,
    /// The IP is a ClusterIP of this Service.
    ClusterIp(ObjectKey),
    /// The IP is in this Service CIDR.
    ServiceRange(IpNet),
    /// The IP is a load-balancer IP of this Service.
    LoadBalancer(ObjectKey),
    /// The IP belongs to this Pod.
    Pod(ObjectKey),
    /// The IP belongs to a pod in this EndpointSlice.
    Endpoint(ObjectKey),
    /// The IP is in this pod CIDR.
    PodRange(IpNet),
    /// The IP is a next hop in one of this host's routes.
    Gateway,
    /// The IP is the remote end of one of this host's point-to-point links.
    Peer,
    /// The IP is configured on a local interface.
    Interface,
    /// The IP is the network address of this local subnet (RFC 1122 section 3.2.1.3, RFC 4291 section 2.6.1).
    Network(IpNet),
    /// The IP is the broadcast address of this local subnet (RFC 919 section 7).
    Broadcast(IpNet),
    /// The LAN host with this MAC address uses the IP.
    Host(LinkAddress),
    /// A pool reserves the IP for this Service.
    Reserved(ObjectKey),
    /// Another Service released the IP, and the pool's reuse delay has not expired.
    Previous,
    /// This Service lists the IP in `spec.externalIPs`. Several Services may share an external IP.
    External(ObjectKey),
}

impl Owner {
    /// Whether this user of an IP, such as a node or gateway, needs the IP to itself, and so conflicts with a VIP already assigned there.
    pub(super) fn is_exclusive(&self) -> bool {
        match self {
            Self::Node(_)
            | Self::ApiServer
            | Self::ClusterIp(_)
            | Self::Gateway
            | Self::Peer
            | Self::Interface
            | Self::Network(_)
            | Self::Broadcast(_)
            | Self::Host(_) => true,
            Self::ServiceRange(_)
            | Self::LoadBalancer(_)
            | Self::Pod(_)
            | Self::Endpoint(_)
            | Self::PodRange(_)
            | Self::Reserved(_)
            | Self::Previous
            | Self::External(_) => false,
        }
    }
}

impl fmt::Display for Owner {
    /// Completes the sentence "the address belongs to ...".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "Node {name}"),
            Self::ApiServer => f.write_str("the API server"),
            Self::ClusterIp(key) => write!(f, "Service {key} as its ClusterIP"),
            Self::ServiceRange(net) => write!(f, "the Service CIDR {net}"),
            Self::LoadBalancer(key) => write!(f, "Service {key} as its load-balancer IP"),
            Self::Pod(key) => write!(f, "Pod {key}"),
            Self::Endpoint(slice) => write!(f, "a pod in EndpointSlice {slice}"),
            Self::PodRange(net) => write!(f, "the pod CIDR {net}"),
            Self::Gateway => f.write_str("a gateway in the nodes' routes"),
            Self::Peer => f.write_str("the peer on a node's point-to-point link"),
            Self::Interface => f.write_str("an interface of this node"),
            Self::Network(net) => write!(f, "subnet {net} as its network address"),
            Self::Broadcast(net) => write!(f, "subnet {net} as its broadcast address"),
            Self::Host(link) => write!(f, "the host {link} on the network"),
            Self::Reserved(key) => write!(f, "Service {key}, for which its pool reserves it"),
            Self::Previous => {
                f.write_str("its previous Service until the pool's ferrolb.io/reuse-delay ends")
            }
            Self::External(key) => write!(f, "Service {key} as its external IP"),
        }
    }
}

/// A single IP or a CIDR. Identifies the IPs that a change of a Node, Service, pod or host network affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// One address.
    Address(IpAddr),
    /// All addresses of a range.
    Range(IpNet),
}
