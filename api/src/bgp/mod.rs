//! The input to BGP: its configuration objects, and the VIPs that a node may announce.

mod objects;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use smol_str::SmolStr;

pub use objects::{BgpObjects, PeerReferences};

use crate::Labels;
use crate::crd::IpAddressPool;
use crate::reason::Reason;
use crate::view::Service;

/// The key of an update to the BGP task: a VIP, or `None` for node-wide state. One channel carries both, so they change atomically.
pub type InputKey = Option<IpAddr>;

/// An update that the speaker (the component that announces VIPs) sends to the BGP task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// The BGP configuration and node states on which all routes depend.
    Node(Box<NodeContext>),
    /// The pool, Services and eligible nodes of one VIP that BGP may announce.
    Address(Candidate),
}

/// The inputs common to all BGP routes: the BGP configuration, and the state of this node and of the other ferrolb nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeContext {
    /// The BGP configuration objects.
    pub objects: Arc<BgpObjects>,
    /// This node's labels.
    pub labels: Labels,
    /// Whether this node is being drained, so that other nodes should take its traffic.
    pub is_draining: bool,
    /// Whether this node's host is shutting down.
    pub is_leaving: bool,
    /// The other member nodes that may announce BGP routes.
    pub others: Vec<OtherNode>,
}

/// Another member node that may announce routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OtherNode {
    /// The node's name.
    pub name: SmolStr,
    /// The node's labels.
    pub labels: Labels,
    /// Whether the other node can take over BGP traffic. False if it is not alive, or if both it and the local node are being drained.
    pub is_active: bool,
    /// A bitmask of the routers with which the other node has a BGP session; see [`router_bit`].
    pub routers: u64,
}

/// The bit that represents `router` in the BGP session bitmask that older ferrolb versions exchange.
pub fn router_bit(router: IpAddr) -> u64 {
    1 << (crate::hash::fnv1a(router.to_string().bytes()) % 64)
}

/// A VIP that BGPAdvertisements may select.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The pool that contains the VIP.
    pub pool: Arc<IpAddressPool>,
    /// Whether the pool comes from the legacy ConfigMap, which has its own advertisements.
    pub is_legacy: bool,
    /// The Services that use the VIP.
    pub services: Vec<Arc<Service>>,
    /// This node's BGP traffic weight for the VIP (its endpoint count with `externalTrafficPolicy: Local`, otherwise 1), or why the node
    /// cannot serve the VIP. Weight 0 marks a backup, which announces the VIP only if no preferred node does.
    pub share: Result<u32, Reason>,
    /// The nodes that the traffic policy lets announce the VIP; `None` means all. If the local node is only a backup (`share` is 0), lists
    /// only the nodes that are preferred over it.
    pub nodes: Option<BTreeSet<SmolStr>>,
}
