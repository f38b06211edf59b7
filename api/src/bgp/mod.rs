//! The input of BGP: the objects that configure it, and the addresses that a node may announce.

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

/// The key of an [`Input`]: an address, or `None` for the node. They share a channel, so that they change in one step.
pub type InputKey = Option<IpAddr>;

/// What the speaker tells BGP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// About this node.
    Node(Box<NodeContext>),
    /// About a load-balancer address.
    Address(Candidate),
}

/// The state of this node and the other members, on which all routes depend.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeContext {
    /// The configuration.
    pub objects: Arc<BgpObjects>,
    /// This node's labels.
    pub labels: Labels,
    /// Other nodes are to take its traffic.
    pub is_draining: bool,
    /// Its machine is shutting down.
    pub is_leaving: bool,
    /// The other members that may announce.
    pub others: Vec<OtherNode>,
}

/// Another member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OtherNode {
    /// Its name.
    pub name: SmolStr,
    /// Its labels.
    pub labels: Labels,
    /// It is alive, and not being drained along with this node.
    pub is_active: bool,
    /// The [`router_bit`] of each router with which it has a session.
    pub routers: u64,
}

/// The bit that stands for a router when members of older versions tell each other about their sessions.
pub fn router_bit(router: IpAddr) -> u64 {
    1 << (crate::hash::fnv1a(router.to_string().bytes()) % 64)
}

/// An address that advertisements may select.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its pool.
    pub pool: Arc<IpAddressPool>,
    /// The pool is one of the old ConfigMap, which has its own advertisements.
    pub is_legacy: bool,
    /// The Services that have it.
    pub services: Vec<Arc<Service>>,
    /// This node's share of the traffic (its number of endpoints under the policy Local, or else 1), or why it cannot serve.
    /// With the share 0, this node announces the address only while none of `nodes` does.
    pub share: Result<u32, Reason>,
    /// The nodes that the traffic policy allows; with the share 0, only those that rank above this node. `None`: all nodes.
    pub nodes: Option<BTreeSet<SmolStr>>,
}
