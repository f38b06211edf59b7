//! What a node reports about itself, and what a cluster's API shows: the types behind `ferrolb status -o json`.
//!
//! Agents and commands of different versions exchange this JSON, so a new field needs a serde default. Only [`PoolUsage`] is a released type.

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

/// Everything that `status` shows about a node.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The node's name.
    pub node: String,
    /// The version of ferrolb.
    pub version: String,
    /// `ipvs`, `nftables`, or `none` for a node that only announces.
    pub proxy: String,
    /// Why it is that one, unless it was asked for by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy_reason: Option<String>,
    /// The node's view of the others has settled.
    pub settled: bool,
    /// The known nodes.
    pub members: Vec<MemberStatus>,
    /// Only from `ferrolb control-plane`, which has no Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<ControlPlaneStatus>,
    /// Its BGP peers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<PeerStatus>,
    /// What the speaker has done since its start, and how late its loop has ever been.
    #[serde(default)]
    pub speaker: Counters,
    /// How many ARP requests and neighbour solicitations it has answered, for up to 1,000 of the addresses that it announces.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answered: BTreeMap<IpAddr, u64>,
    /// What a firewall may drop, although too few clients have tried to be sure. The key is `IPv4` or `IPv6`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub firewall: BTreeMap<String, String>,
    /// The Services that have lost new connections through this node lately. The key is `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<String, LossStatus>,
    /// Services, sorted by namespace and name.
    pub services: Vec<Arc<ServiceStatus>>,
    /// How full the pools are. An agent of version 0.1 does not say.
    #[serde(default)]
    pub pools: Vec<PoolUsage>,
    /// What is wrong with the input and with the kernel.
    pub problems: Vec<Problem>,
    /// What works less well than it could, although every address is served.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Other nodes can hand connections back to this one.
    #[serde(default)]
    pub hand_back: bool,
    /// How many connections of its former addresses still pass the node, once it announces none and has counted them.
    #[serde(default = "none_kept")]
    pub kept_connections: Option<usize>,
    /// Its proxy has not ended its first pass.
    #[serde(default)]
    pub is_proxy_starting: bool,
    /// The agent announces addresses itself, and does not leave that to MetalLB.
    #[serde(default)]
    pub announces: bool,
    /// The agent has the BGP sessions itself, and does not leave them to MetalLB.
    #[serde(default)]
    pub speaks_bgp: bool,
    /// With `--coexist`: it reaches the API server without a ClusterIP.
    #[serde(default)]
    pub knows_server: bool,
}

impl NodeStatus {
    /// The status of an agent that has only problems to report so far.
    pub(crate) fn new(node: &str, proxy: &str, problems: Vec<Problem>) -> Self {
        Self {
            node: node.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            proxy: proxy.to_owned(),
            problems,
            kept_connections: none_kept(),
            ..Self::default()
        }
    }
}

/// The default for an older agent: without hand-back, it keeps no connections.
fn none_kept() -> Option<usize> {
    Some(0)
}

/// The address of a control plane, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ControlPlaneStatus {
    /// The address.
    pub address: IpAddr,
    /// The member that has it.
    pub holder: Option<String>,
    /// How the API server of each member that is heard has last answered.
    pub api_servers: BTreeMap<String, ApiServerState>,
}

/// How an API server answers at `/readyz`. A greater value is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ApiServerState {
    /// It takes no connection.
    Down,
    /// It takes connections, and says that it is not ready or nothing at all.
    Unready,
    /// It answers, but tells only those with credentials whether it is ready.
    Listening,
    /// It is ready.
    Ready,
}

/// The new connections that a Service loses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossStatus {
    /// Whether the loss counts as a problem. If not, there were too few attempts, or it may be intended.
    pub problem: bool,
    /// How many are lost and where, and the likely causes.
    pub message: String,
}

/// What `status` shows about a cluster, according to its API.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The URL of the API server.
    pub server: String,
    /// The version of ferrolb.
    pub version: String,
    /// The controller that assigns the addresses. `None`: that is not known.
    pub controller: Option<Controller>,
    /// The nodes, sorted by name.
    pub nodes: Vec<ClusterNode>,
    /// Services, sorted by namespace and name.
    pub services: Vec<ServiceStatus>,
    /// How full the pools are.
    pub pools: Vec<PoolUsage>,
    /// The problems with the objects, and those that live agents and the live controller report.
    pub problems: Vec<Problem>,
    /// Details that are missing because of the user's RBAC permissions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The addresses of one family in a pool. Larger numbers than 64 bits hold are cut off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolUsage {
    /// The pool's name.
    pub name: String,
    /// `IPv4` or `IPv6`.
    pub family: String,
    /// Addresses that Services have, or are about to get.
    pub assigned: u64,
    /// Addresses that any other Service may get.
    pub available: u64,
}

/// The controller in charge of a cluster's addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Controller {
    /// Its name. `None`: the last one has shut down.
    pub name: Option<String>,
    /// Its version, if known.
    pub version: Option<String>,
    /// How many seconds ago it was last heard, if ever.
    pub heard_seconds_ago: Option<u64>,
}

/// A node of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNode {
    /// The node's name.
    pub name: String,
    /// How many addresses the node announces.
    pub addresses: usize,
    /// Whether an agent runs there.
    pub agent: Agent,
    /// The version of its agent, if known.
    pub version: Option<String>,
    /// `ipvs`, `nftables` or `none`, if its agent says so.
    pub proxy: Option<String>,
    /// Why it is that one, unless it was asked for by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_reason: Option<String>,
    /// How many seconds ago its agent was last heard, if ever.
    pub heard_seconds_ago: Option<u64>,
    /// The Node's unusual conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<NodeCondition>,
    /// Why an agent that should run on the node does not, if the API shows a cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// An unusual condition of a Node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum NodeCondition {
    /// The condition `Ready` is False or Unknown.
    NotReady,
    /// `spec.unschedulable` is true.
    Cordoned,
    /// Other nodes take over the VIPs, after `ferrolb drain` or a cordon.
    Draining,
}

/// Whether an agent runs on a node, according to the Lease that it renews.
#[derive(Default, Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Agent {
    /// It renews its Lease.
    Alive,
    /// It has not renewed its Lease for too long, or its pod is in CrashLoopBackOff.
    Gone,
    /// The node has no Lease: an agent never ran there.
    None,
    /// The Leases could not be read.
    #[default]
    Unknown,
}

/// A known node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The node's name.
    pub name: String,
    /// How this node sees it.
    pub state: Status,
    /// Other nodes take over its addresses.
    pub draining: bool,
    /// How many addresses the node announces.
    pub addresses: usize,
    /// This node allocates addresses and places orphans.
    pub elected: bool,
    /// Why the member is silent, if the API shows a cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// The state of a Service, in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceState {
    /// The Service has its addresses, and they are programmed and (if external) announced.
    Serving,
    /// Something is in progress or missing; the reason says what.
    Pending,
    /// The Service can't have what it asks for; what it had before stays in service.
    Refused,
    /// There is nothing to do for the Service (it is headless, an alias, or another proxy's).
    Ignored,
}

/// A Service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// The Service's namespace and name.
    #[serde(flatten)]
    pub key: ObjectKey,
    /// `ClusterIP`, `NodePort`, `LoadBalancer` or `ExternalName`. `None`: the Service could not be read.
    #[serde(rename = "type")]
    pub service_type: Option<ServiceType>,
    /// Its ClusterIPs.
    pub cluster_ips: Box<[IpAddr]>,
    /// Its external addresses, and which node announces each.
    pub addresses: Box<[AddressStatus]>,
    /// The addresses in its `spec.externalIPs` that are not among those, and who answers for each.
    #[serde(default, skip_serializing_if = "<[ExternalIpStatus]>::is_empty")]
    pub external_ips: Box<[ExternalIpStatus]>,
    /// Its ports, as kubectl prints them: `80:30080/TCP`.
    pub ports: Box<[SmolStr]>,
    /// The clients that may use its external addresses. A family without a range has no limit.
    #[serde(default, skip_serializing_if = "<[IpNet]>::is_empty")]
    pub source_ranges: Box<[IpNet]>,
    /// Where this node steers its packets, with direct forwarding. A cluster's view does not know that.
    #[serde(default, skip_serializing_if = "<[DirectStatus]>::is_empty")]
    pub direct: Box<[DirectStatus]>,
    /// The endpoints that this node leaves out, by their nodes, which it cannot reach. A cluster's view does not know that.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_out: LeftOut,
    /// The pool of its external addresses.
    pub pool: Option<SmolStr>,
    /// How many endpoints are used in total, and on this node.
    pub endpoints: EndpointCount,
    /// Its state.
    pub state: ServiceState,
    /// The reason for this state.
    pub reason: Reason,
    /// The reason as a sentence.
    pub message: String,
}

impl ServiceStatus {
    /// Whether the Service is not served, or not on all its ports.
    pub fn is_degraded(&self) -> bool {
        let partly = self.state == ServiceState::Serving && self.endpoints.missing_port.is_some();
        partly || matches!(self.state, ServiceState::Pending | ServiceState::Refused)
    }
}

/// An external address.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddressStatus {
    /// The address.
    pub ip: IpAddr,
    /// The node that announces it.
    pub node: Option<Arc<str>>,
    /// The interfaces on which it is announced, if known: a node knows only its own.
    #[serde(default)]
    pub interfaces: Arc<[String]>,
    /// `Announced`, `Programmed` if it needs no announcement, or why this node does not announce it if none does.
    pub reason: Reason,
    /// Why this node may not announce it. `None`: it may, or this is the view of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub barred: Option<Reason>,
    /// What BGP does with it, if a BGPAdvertisement selects it. The other fields are about layer 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bgp: Option<Arc<RouteStatus>>,
}

impl AddressStatus {
    /// Whether a node or an API server has it, and a pool lends it to Services. It needs no announcement.
    pub fn is_lent(&self) -> bool {
        self.reason == Reason::Programmed
    }

    /// Whether a node announces it, on layer 2 or by BGP.
    pub fn is_announced(&self) -> bool {
        self.node.is_some() || self.bgp.as_ref().is_some_and(|route| route.is_announced())
    }

    /// Who announces it, as a part of a sentence: "by a", or "by BGP to router".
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

/// An address in `spec.externalIPs`. It has no part in the state of its Service, because a router may send it to the nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExternalIpStatus {
    /// The address.
    pub ip: IpAddr,
    /// The node that announces it.
    pub node: Option<Arc<str>>,
    /// The interfaces on which it is announced, if known: a node knows only its own.
    #[serde(default)]
    pub interfaces: Arc<[String]>,
    /// Whether a node announces it or has it on an interface. `None`: this is the view of a cluster.
    pub answered: Option<bool>,
    /// Who answers for it, or why no node does and what to do.
    pub message: String,
}

/// Counts of distinct endpoint addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointCount {
    /// Endpoints that take new connections.
    pub used: u32,
    /// How many of those are on this node. A cluster's view has no such number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<u32>,
    /// All endpoints.
    pub total: u32,
    /// Endpoints that are ready, whether or not they have a port for the Service.
    #[serde(default)]
    pub ready: u32,
    /// The first port of the Service, by its index, that none of the ready endpoints has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_port: Option<u16>,
}
