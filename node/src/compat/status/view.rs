//! The stable public types for reading `ferrolb status -o json`. They ignore fields that were added later.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::forwarding::DirectStatus;
use ferrolb_api::problem::Problem;
use ferrolb_api::reason::Reason;
use ferrolb_api::traffic::LeftOut;
use ferrolb_api::view::ServiceType;
use ferrolb_bgp::status::{PeerStatus, RouteStatus};
use ferrolb_speaker::snapshot::{Counters, Status};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub use crate::report::model::PoolUsage;

/// Everything that `status` shows about a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The node's name.
    pub node: String,
    /// The version of ferrolb.
    pub version: String,
    /// The proxy mode: `ipvs`, `nftables`, or `none` for a node that only announces.
    pub proxy: String,
    /// Why the proxy mode was chosen. `None` if it was set explicitly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_reason: Option<String>,
    /// Whether this agent has learnt each VIP's owner since it started.
    pub settled: bool,
    /// The nodes that run an agent, as this node sees them.
    pub members: Vec<MemberStatus>,
    /// The control-plane VIP's status. Set only by `ferrolb control-plane`, which has no Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<ControlPlaneStatus>,
    /// The node's BGP peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<PeerStatus>,
    /// The speaker's counters since startup, including its longest loop delay.
    #[serde(default)]
    pub speaker: Counters,
    /// The number of ARP requests and neighbour solicitations answered, for up to 1,000 of the VIPs that the node announces.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answered: BTreeMap<IpAddr, u64>,
    /// Messages about suspected firewall drops, where too few clients have tried to be sure. The key is `IPv4` or `IPv6`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub firewall: BTreeMap<String, String>,
    /// The Services that have lost new connections through this node lately. The key is `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<String, LossStatus>,
    /// Services, sorted by namespace and name.
    pub services: Vec<Arc<ServiceStatus>>,
    /// The usage of each pool. Agents of version 0.1 do not report it.
    #[serde(default)]
    pub pools: Vec<PoolUsage>,
    /// The node's current problems, such as invalid objects and kernel errors.
    pub problems: Vec<Problem>,
    /// Notes about suboptimal conditions that do not prevent any VIP from being served.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An agent's response on its status socket: the frozen [`NodeStatus`], plus the fields added since. Internal.
#[doc(hidden)]
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AgentStatus {
    /// The node status fields of the stable API. Skipped when deserialising: readers parse the response a second time as a [`NodeStatus`].
    #[serde(flatten, skip_deserializing)]
    pub(crate) node: NodeStatus,
    /// Whether a VIP's new owner can forward existing TCP connections back to this node.
    #[serde(default)]
    pub hand_back: bool,
    /// The number of connections to former VIPs that still pass through the node. Set once the node announces no VIP and has counted them.
    #[serde(default = "none_kept")]
    pub kept_connections: Option<usize>,
    /// Whether the node's proxy has yet to finish its first sync.
    #[serde(default)]
    pub is_proxy_starting: bool,
    /// Whether the agent announces VIPs itself, rather than leaving that to MetalLB.
    #[serde(default)]
    pub announces: bool,
    /// The agent has the BGP sessions itself, and does not leave them to MetalLB.
    #[serde(default)]
    pub speaks_bgp: bool,
    /// Whether the agent reaches the API server without a ClusterIP. Applies with `--coexist`.
    #[serde(default)]
    pub knows_server: bool,
}

/// The default `kept_connections` for an older agent that omits the field. Such an agent carries no connections to its former VIPs.
fn none_kept() -> Option<usize> {
    Some(0)
}

/// The status of the control-plane VIP, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ControlPlaneStatus {
    /// The control-plane VIP.
    pub address: IpAddr,
    /// The member that holds the VIP.
    pub holder: Option<String>,
    /// The latest API server state of each live member.
    pub api_servers: BTreeMap<String, ApiServerState>,
}

/// How an API server answers at `/readyz`. A greater value is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ApiServerState {
    /// The API server accepts no connections.
    Down,
    /// The API server accepts connections, but reports that it is not ready or does not respond.
    Unready,
    /// The API server responds with 401 or 403, so its readiness is unknown.
    Listening,
    /// The API server reports that it is ready.
    Ready,
}

/// A report of failed new connections to a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossStatus {
    /// Whether the failed connections count as a problem. If not, there were too few attempts, or the failures may be intended.
    pub problem: bool,
    /// A message with the number of failed connections, where they fail, and the likely causes.
    pub message: String,
}

/// The cluster-wide output of `status`, read from the API server.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The URL of the API server.
    pub server: String,
    /// The version of ferrolb.
    pub version: String,
    /// The leading controller, which assigns the VIPs. `None` if unknown.
    pub controller: Option<Controller>,
    /// The nodes, sorted by name.
    pub nodes: Vec<ClusterNode>,
    /// Services, sorted by namespace and name.
    pub services: Vec<ServiceStatus>,
    /// How full the pools are.
    pub pools: Vec<PoolUsage>,
    /// The problems with the objects, and those that live agents and the live controller report.
    pub problems: Vec<Problem>,
}

/// The cluster's leading controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Controller {
    /// The leading controller's name. `None` if the last leader has shut down.
    pub name: Option<String>,
    /// The leading controller's ferrolb version, if known.
    pub version: Option<String>,
    /// Seconds since the leader election Lease was last renewed, if ever.
    pub heard_seconds_ago: Option<u64>,
}

/// A node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNode {
    /// The node's name.
    pub name: String,
    /// How many VIPs the node announces.
    pub addresses: usize,
    /// Whether an agent runs on the node.
    pub agent: Agent,
    /// The version of the node's agent, if known.
    pub version: Option<String>,
    /// The proxy mode (`ipvs`, `nftables` or `none`), if the agent reports it.
    pub proxy: Option<String>,
    /// Why the proxy mode was chosen. `None` if it was set explicitly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_reason: Option<String>,
    /// Seconds since the node's agent last renewed its Lease, if ever.
    pub heard_seconds_ago: Option<u64>,
}

/// Whether an agent runs on a node, according to the Lease that it renews.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Agent {
    /// The agent is renewing its Lease.
    Alive,
    /// The agent has not renewed its Lease for too long.
    Gone,
    /// The node has no Lease: an agent never ran there.
    None,
    /// The Leases could not be read.
    Unknown,
}

/// A node that runs an agent, as seen by the reporting node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The node's name.
    pub name: String,
    /// The member's liveness, as seen by the reporting node.
    pub state: Status,
    /// Whether the member is draining, so that other nodes take over its VIPs.
    pub draining: bool,
    /// How many VIPs the node announces.
    pub addresses: usize,
    /// Whether this is the elected leader, which chooses owners for unowned VIPs and, in standalone mode, allocates IPs.
    pub elected: bool,
}

/// The state of a Service, in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceState {
    /// The Service has its addresses, and they are programmed and (if external) announced.
    Serving,
    /// The Service is not served yet. Its `reason` names the missing step.
    Pending,
    /// The Service's request cannot be met. Its previous IPs stay in service.
    Refused,
    /// There is nothing to do for the Service (it is headless, of type ExternalName, or handled by another proxy).
    Ignored,
}

/// The status of one Service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// The Service's namespace and name.
    #[serde(flatten)]
    pub key: ObjectKey,
    /// `ClusterIP`, `NodePort`, `LoadBalancer` or `ExternalName`. `None`: the Service could not be read.
    #[serde(rename = "type")]
    pub service_type: Option<ServiceType>,
    /// The Service's ClusterIPs.
    pub cluster_ips: Box<[IpAddr]>,
    /// The Service's VIPs, and the node that announces each.
    pub addresses: Box<[AddressStatus]>,
    /// The IPs in `spec.externalIPs` that are not also the Service's VIPs, and the node that answers for each.
    #[serde(default, skip_serializing_if = "<[ExternalIpStatus]>::is_empty")]
    pub external_ips: Box<[ExternalIpStatus]>,
    /// The Service's ports, as kubectl prints them: `80:30080/TCP`.
    pub ports: Box<[SmolStr]>,
    /// The client source ranges that may use the Service's VIPs. A family without a range is unrestricted.
    #[serde(default, skip_serializing_if = "<[IpNet]>::is_empty")]
    pub source_ranges: Box<[IpNet]>,
    /// Where this node steers the Service's packets with direct forwarding (DSR). Empty in the cluster-wide view.
    #[serde(default, skip_serializing_if = "<[DirectStatus]>::is_empty")]
    pub direct: Box<[DirectStatus]>,
    /// The endpoints that this node excludes because their nodes are unreachable, by node. Empty in the cluster-wide view.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_out: LeftOut,
    /// The pool that the Service's VIPs come from.
    pub pool: Option<SmolStr>,
    /// How many endpoints are used in total, and on this node.
    pub endpoints: EndpointCount,
    /// The Service's overall state.
    pub state: ServiceState,
    /// The reason for the Service's `state`.
    pub reason: Reason,
    /// A human-readable explanation of `reason`.
    pub message: String,
}

/// The announcement status of one VIP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddressStatus {
    /// The VIP.
    pub ip: IpAddr,
    /// The node that announces the VIP on layer 2.
    pub node: Option<Arc<str>>,
    /// The interfaces on which the VIP is announced, if known: a node knows only its own.
    #[serde(default)]
    pub interfaces: Arc<[String]>,
    /// The VIP's layer 2 state: `Announced`, `Programmed` if it needs no announcement, or else why this node does not announce it.
    pub reason: Reason,
    /// Why this node is ineligible to announce the VIP on layer 2. `None` if the node is eligible, and in the cluster-wide view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub barred: Option<Reason>,
    /// The VIP's BGP route status, if a BGPAdvertisement selects the VIP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bgp: Option<Arc<RouteStatus>>,
}

impl AddressStatus {
    /// Whether the VIP is an existing node or API server IP that a pool offers to Services, and so needs no announcement.
    #[doc(hidden)]
    pub fn is_lent(&self) -> bool {
        self.reason == Reason::Programmed
    }

    /// Whether a node announces the VIP, on layer 2 or by BGP.
    pub fn is_announced(&self) -> bool {
        self.node.is_some() || self.bgp.as_ref().is_some_and(|route| route.is_announced())
    }

    /// The VIP's announcers, as a message fragment: "by NODE", or "by BGP to PEER".
    pub fn announcers(&self) -> Option<String> {
        if self.is_lent() {
            return Some("by the machine that has it".to_owned());
        }
        let bgp = self
            .bgp
            .as_ref()
            .filter(|route| route.is_announced())
            .map(|route| match (&*route.nodes, &*route.announced_to) {
                ([], []) => "by BGP from other nodes".to_owned(),
                ([], peers) => format!("by BGP to {}", peers.join(", ")),
                ([one], _) => format!("by BGP from {one}"),
                (nodes, _) => format!("by BGP from {} nodes", nodes.len()),
            });
        let all = Vec::from_iter(self.node.iter().map(|node| format!("by {node}")).chain(bgp));
        (!all.is_empty()).then(|| all.join(" and "))
    }
}

/// The status of an IP in `spec.externalIPs`. It does not affect the Service's state, because a router may route the IP to the nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExternalIpStatus {
    /// The external IP.
    pub ip: IpAddr,
    /// The node that announces the external IP.
    pub node: Option<Arc<str>>,
    /// The interfaces on which the IP is announced, if known: a node knows only its own.
    #[serde(default)]
    pub interfaces: Arc<[String]>,
    /// Whether a node announces the IP or has it on an interface. `None` in the cluster-wide view.
    pub answered: Option<bool>,
    /// A message that names the node that answers for the IP, or gives the cause and the fix if none does.
    pub message: String,
}

/// Counts of distinct endpoint addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointCount {
    /// Endpoints that take new connections.
    pub used: u32,
    /// The number of `used` endpoints on this node. `None` in the cluster-wide view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<u32>,
    /// The number of the Service's endpoints, ready or not.
    pub total: u32,
    /// Endpoints that are ready, whether or not they have a port for the Service.
    #[serde(default)]
    pub ready: u32,
    /// The index of the first Service port that no ready endpoint provides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_port: Option<u16>,
}
