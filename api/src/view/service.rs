//! The Service: ports, addresses, traffic policies, affinity, and the annotations that ferrolb uses.

use std::fmt;
use std::net::IpAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::annotations::{NOT_ANNOTATED, ServiceAnnotations};
use crate::family::Family;
use crate::{Labels, ObjectKey};

/// Transport protocol of a port (IANA protocol numbers 6, 17, 132).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP, the default of Kubernetes.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// The IANA protocol number.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
            Self::Sctp => "SCTP",
        })
    }
}

/// `spec.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ServiceType {
    /// A cluster-internal IP. The default type.
    #[default]
    ClusterIP,
    /// A port on every node.
    NodePort,
    /// A load-balancer IP in addition to the ClusterIP.
    LoadBalancer,
    /// A DNS alias: nothing to program.
    ExternalName,
}

/// `spec.externalTrafficPolicy` and `spec.internalTrafficPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum TrafficPolicy {
    /// All endpoints of the cluster.
    #[default]
    Cluster,
    /// Endpoints on the node that handles the packet.
    Local,
}

/// `spec.trafficDistribution`. The writer of the Service's EndpointSlices turns this into topology hints, which the nodes follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Distribution {
    /// Unset: any endpoint.
    #[default]
    Anywhere,
    /// `PreferSameZone`, or `PreferClose`, its older name.
    SameZone,
    /// `PreferSameNode`, which falls back to the same zone.
    SameNode,
}

/// `targetPort` of a port: a number, or the name of a container port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TargetPort {
    /// A port number, 1 to 65535.
    Number(u16),
    /// The name of a container port, resolved in each pod.
    Name(String),
}

/// One port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePort {
    /// The port's name, which EndpointSlice ports refer to. May be empty only if the Service has a single port.
    pub name: SmolStr,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Port on the Service's IPs, 1 to 65535.
    pub port: u16,
    /// Port on the pods.
    pub target_port: TargetPort,
    /// Port on the nodes; `None` if not allocated.
    pub node_port: Option<u16>,
}

/// One address of `status.loadBalancer.ingress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IngressAddress {
    /// The load-balancer IP.
    pub ip: IpAddr,
    /// `ipMode` is VIP or unset; `Proxy` addresses are never programmed.
    pub vip: bool,
}

/// A port in the status of a Service. The status has ports only while one of them has an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IngressPort {
    /// Port of the Service.
    pub port: u16,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Whether another Service uses the same port on the shared IP.
    pub clashes: bool,
}

impl IngressPort {
    /// The `error` in a Service's port status if another Service uses the same port on the shared IP.
    pub const CLASH: &str = "ferrolb.io/PortClash";
}

/// A Service's definition and its assigned IPs. The definition's fields are accessible through `Deref` and `DerefMut`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Service {
    /// The Service's metadata and spec, shared between copies that differ only in their IPs.
    pub definition: Arc<ServiceDefinition>,
    /// `spec.clusterIPs` (or `clusterIP`); empty if none is assigned yet.
    pub cluster_ips: Vec<IpAddr>,
    /// `status.loadBalancer.ingress[].ip`.
    pub ingress: Vec<IngressAddress>,
    /// Whether `status.loadBalancer.ingress` has content that ferrolb's controller never writes, such as hostnames.
    pub ingress_is_mixed: bool,
    /// `status.loadBalancer.ingress[].ports`, which are the same for all addresses.
    pub ingress_ports: Box<[IngressPort]>,
    /// The pool that the load-balancer IPs came from. In a cluster, this is the annotation `ip-allocated-from-pool`.
    pub allocated_from: Option<SmolStr>,
    /// A sequence number, agreed among the nodes, that records which Service requested external IPs or NodePorts first. Replaces
    /// `creationTimestamp`, which manifest files do not have.
    pub arrival: Option<NonZeroU32>,
    /// The Service's `metadata.resourceVersion`. Set only in the controller: in an agent, it would make every irrelevant update of the
    /// Service look like a change.
    pub version: Option<NonZeroU64>,
}

impl Deref for Service {
    type Target = ServiceDefinition;

    fn deref(&self) -> &ServiceDefinition {
        &self.definition
    }
}

impl DerefMut for Service {
    /// Copies the definition on write, so that other clones are unaffected.
    fn deref_mut(&mut self) -> &mut ServiceDefinition {
        Arc::make_mut(&mut self.definition)
    }
}

impl From<ServiceDefinition> for Service {
    /// Creates a Service with no assigned IPs.
    fn from(definition: ServiceDefinition) -> Self {
        Self {
            definition: Arc::new(definition),
            ..Self::default()
        }
    }
}

/// The maximum number of announced externalIPs per Service. Any tenant can list external IPs, and every node must track
/// each IP's announcer.
pub const MAX_ANNOUNCED_EXTERNAL_IPS: usize = 256;

/// A Service's metadata and spec, without its assigned IPs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceDefinition {
    /// Namespace and name.
    pub key: ObjectKey,
    /// `metadata.uid`: distinguishes a Service from an earlier one of the same name. Empty if no API server assigned one.
    pub uid: String,
    /// `metadata.creationTimestamp` in seconds since 1970 UTC. `None` if no API server set it.
    pub created: Option<i64>,
    /// `spec.type`.
    pub service_type: ServiceType,
    /// `spec.clusterIP: None`: DNS only, nothing to program.
    pub headless: bool,
    /// `spec.externalIPs`.
    pub external_ips: Vec<IpAddr>,
    /// `spec.loadBalancerIP`: the requested address (a deprecated field that is still in use).
    pub load_balancer_ip: Option<IpAddr>,
    /// `spec.loadBalancerClass`.
    pub load_balancer_class: Option<String>,
    /// `spec.loadBalancerSourceRanges`.
    pub source_ranges: Vec<IpNet>,
    /// `spec.ports`, in order.
    pub ports: Vec<ServicePort>,
    /// `spec.selector`; an empty one selects nothing.
    pub selector: Labels,
    /// `spec.externalTrafficPolicy`.
    pub external_policy: TrafficPolicy,
    /// `spec.internalTrafficPolicy`.
    pub internal_policy: TrafficPolicy,
    /// `spec.trafficDistribution`.
    pub distribution: Distribution,
    /// `sessionAffinity: ClientIP`: its timeout in seconds (default 10800).
    pub affinity_seconds: Option<u32>,
    /// `spec.ipFamilyPolicy`.
    pub dual_stack: DualStack,
    /// The first of `spec.ipFamilies`; `None`: the first family of the cluster.
    pub primary_family: Option<Family>,
    /// `spec.healthCheckNodePort`.
    pub health_check_node_port: Option<u16>,
    /// `spec.publishNotReadyAddresses`.
    pub publish_not_ready: bool,
    /// Label `service.kubernetes.io/service-proxy-name` or `.../headless`: the Service belongs to another proxy.
    pub foreign_proxy: bool,
    /// `metadata.labels`.
    pub labels: Labels,
    /// The `metadata.annotations` that ferrolb uses, if there are any; see [`ServiceDefinition::annotations`].
    pub annotated: Option<Box<ServiceAnnotations>>,
}

/// `spec.ipFamilyPolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum DualStack {
    /// One IP family.
    #[default]
    #[serde(rename = "SingleStack")]
    Single,
    /// Both IP families where possible.
    #[serde(rename = "PreferDualStack")]
    Prefer,
    /// Both IP families are required.
    #[serde(rename = "RequireDualStack")]
    Require,
}

/// Which load balancer assigns and announces the Service's load-balancer addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Balancer {
    /// The Service requests no load-balancer IP.
    None,
    /// This load balancer: the Service's `loadBalancerClass` matches.
    Ours,
    /// A load balancer with a different class.
    Other,
}

impl ServiceDefinition {
    /// The annotations that ferrolb uses.
    pub fn annotations(&self) -> &ServiceAnnotations {
        self.annotated.as_deref().unwrap_or(&NOT_ANNOTATED)
    }

    /// Mutable access to the annotations. Allocates them if the Service has none.
    pub fn annotations_mut(&mut self) -> &mut ServiceAnnotations {
        self.annotated.get_or_insert_default()
    }
}

impl Service {
    /// Whether the proxy programs the Service. False for headless and ExternalName Services, and for those labelled for another proxy.
    pub fn is_proxied(&self) -> bool {
        !self.headless && self.service_type != ServiceType::ExternalName && !self.foreign_proxy
    }

    /// Whether the Service is of type NodePort or LoadBalancer and has at least one `nodePort`.
    pub fn has_node_ports(&self) -> bool {
        let typed = matches!(
            self.service_type,
            ServiceType::NodePort | ServiceType::LoadBalancer
        );
        typed && self.ports.iter().any(|p| p.node_port.is_some())
    }

    /// Whether the Service requests load-balancer IPs.
    pub fn is_load_balancer(&self) -> bool {
        self.service_type == ServiceType::LoadBalancer && !self.headless
    }

    /// Classifies the Service as served by this load balancer, by another one, or by none. `class` is this load balancer's
    /// `loadBalancerClass`; with `None`, it serves the Services without a class.
    pub fn balancer(&self, class: Option<&str>) -> Balancer {
        if !self.is_load_balancer() {
            Balancer::None
        } else if self.load_balancer_class.as_deref() == class {
            Balancer::Ours
        } else {
            Balancer::Other
        }
    }

    /// Whether the Service is reachable from outside the cluster, through NodePorts, external IPs or load-balancer IPs.
    pub fn is_externally_accessible(&self) -> bool {
        matches!(
            self.service_type,
            ServiceType::NodePort | ServiceType::LoadBalancer
        ) || !self.external_ips.is_empty()
            || !self.ingress.is_empty()
    }

    /// Whether any of the Service's traffic uses the Cluster policy. True for every externally accessible Service: even with
    /// `externalTrafficPolicy: Local`, traffic from pods or the node to an external IP is short-circuited to all endpoints.
    pub fn uses_cluster_endpoints(&self) -> bool {
        self.internal_policy == TrafficPolicy::Cluster || self.is_externally_accessible()
    }

    /// Whether any of the Service's internal or external traffic uses the Local policy.
    pub fn uses_local_endpoints(&self) -> bool {
        self.internal_policy == TrafficPolicy::Local
            || (self.external_policy == TrafficPolicy::Local && self.is_externally_accessible())
    }

    /// Whether the Service has a ClusterIP or VIP in `family`. True for both families while the Service has no IP at all.
    pub fn has_family(&self, family: Family) -> bool {
        let mut addresses = self
            .cluster_ips
            .iter()
            .copied()
            .chain(self.vips())
            .peekable();
        addresses.peek().is_none() || addresses.any(|a| Family::of(a) == family)
    }

    /// The load-balancer addresses that nodes announce and program.
    pub fn vips(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.ingress.iter().filter(|i| i.vip).map(|i| i.ip)
    }

    /// The externalIPs that nodes may announce. IPv4 only, because kube-proxy does not answer NDP either.
    pub fn announceable_external_ips(&self) -> impl Iterator<Item = IpAddr> + '_ {
        let all = self.external_ips.iter().copied();
        let all = all.filter(|ip| ip.is_ipv4() && self.is_proxied());
        all.take(MAX_ANNOUNCED_EXTERNAL_IPS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_served_by_the_load_balancer_of_its_class_and_by_no_other() {
        let service = |service_type, class: Option<&str>| {
            Service::from(ServiceDefinition {
                service_type,
                load_balancer_class: class.map(str::to_owned),
                ..ServiceDefinition::default()
            })
        };
        let (balanced, plain) = (ServiceType::LoadBalancer, ServiceType::NodePort);
        for (service_type, of, asks, expected) in [
            (balanced, None, None, Balancer::Ours),
            (balanced, Some("a/lan"), Some("a/lan"), Balancer::Ours),
            (balanced, Some("a/lan"), None, Balancer::Other),
            (balanced, Some("a/lan"), Some("a/wan"), Balancer::Other),
            (balanced, None, Some("a/lan"), Balancer::Other),
            (plain, None, None, Balancer::None),
            (plain, Some("a/lan"), Some("a/lan"), Balancer::None),
        ] {
            let found = service(service_type, of).balancer(asks);
            assert_eq!(
                found, expected,
                "{service_type:?} of {of:?}, asked by {asks:?}"
            );
        }
        let mut headless = service(balanced, None);
        headless.headless = true;
        assert_eq!(headless.balancer(None), Balancer::None);
    }
}
