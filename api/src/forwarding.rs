//! Types for direct forwarding (DSR; docs/direct-forwarding.md): the forwarding mode, the LAN topology that the speaker sends to the proxy,
//! and the proxy's status.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::quote::quoted;

/// How the node that announces a VIP forwards client packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Forwarding {
    /// The announcing node chooses the endpoint, and applies NAT in both directions.
    #[default]
    Nat,
    /// The announcing node forwards packets without NAT to an endpoint's node, which replies directly to the client (DSR).
    Direct,
}

impl FromStr for Forwarding {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "nat" => Ok(Self::Nat),
            "direct" => Ok(Self::Direct),
            _ => Err(format!(
                "{} is not a forwarding method: write direct or nat",
                quoted(text)
            )),
        }
    }
}

/// Why a node with endpoints is excluded from direct forwarding (DSR).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    /// The node has not been discovered on the VIP's LAN.
    OtherLan,
    /// The node's ferrolb version, proxy or kernel does not support direct forwarding.
    Unsupported,
    /// The node is down, or its agent is unavailable and may not have programmed the current endpoints.
    Silent,
    /// The node does not return the probes sent over the direct forwarding path.
    Unanswered,
    /// The endpoint's node cannot reply to a client that this node reaches over the LAN.
    NoRouteToClients,
    /// No ferrolb agent is known on the node.
    NoMember,
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherLan => "is not on the LAN of the VIP",
            Self::Unsupported => {
                "runs an older version, another proxy, or a kernel without nft_fwd_netdev"
            }
            Self::Silent => "is down or starting",
            Self::Unanswered => {
                "does not return probes, as when a switch filters source IPs, a hypervisor drops invalid packets, or its MTU is smaller"
            }
            Self::NoRouteToClients => {
                "cannot answer some clients, because its route to them leads elsewhere (its log names one)"
            }
            Self::NoMember => "is not a member",
        })
    }
}

/// An interface of this node, and the member nodes on its LAN.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lan {
    /// The index of the interface.
    pub index: u32,
    /// The interface name.
    pub name: String,
    /// The interface's MAC address.
    pub mac: [u8; 6],
    /// For a bridge: the indexes and names of its ports.
    pub ports: Vec<(u32, String)>,
    /// Whether the interface has the node IP that this agent uses to talk to other agents.
    pub is_primary: bool,
    /// The subnets that this node and other member nodes have on this LAN.
    pub subnets: Vec<IpNet>,
    /// The MAC addresses of the other member nodes on this LAN, by node name.
    pub members: BTreeMap<SmolStr, Vec<[u8; 6]>>,
}

impl Lan {
    /// The index and name of each device where direct forwarding intercepts this LAN's packets. Includes bridge ports, because
    /// `br_netfilter` may apply NAT before a packet reaches the bridge itself.
    pub fn devices(&self) -> impl Iterator<Item = (u32, &str)> {
        let ports = self.ports.iter().map(|(index, name)| (*index, &**name));
        ports.chain([(self.index, &*self.name)])
    }
}

/// A 1,024-bit set of hash buckets. A node sends one to summarize the DSR flows, or the moved VIPs, whose connections it still serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Buckets(pub [u64; 16]);

impl Buckets {
    /// The set of all 1,024 buckets.
    pub const ALL: Self = Self([u64::MAX; 16]);

    /// Whether the bucket is in the set.
    pub fn contains(&self, bucket: usize) -> bool {
        self.0
            .get(bucket / 64)
            .is_some_and(|word| word >> (bucket % 64) & 1 == 1)
    }

    /// Adds a bucket. A number out of range is ignored.
    pub fn insert(&mut self, bucket: usize) {
        if let Some(word) = self.0.get_mut(bucket / 64) {
            *word |= 1 << (bucket % 64);
        }
    }
}

impl std::ops::BitOr for Buckets {
    type Output = Self;

    fn bitor(mut self, other: Self) -> Self {
        for (word, more) in self.0.iter_mut().zip(other.0) {
            *word |= more;
        }
        self
    }
}

/// A node's summary of the established DSR flows that it still serves although they now hash to other nodes. The summary has a fixed size,
/// so it has false positives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeptFlows {
    /// A 64-bit filter with one hashed bit per VIP and port. A set bit means that the node may still serve established DSR flows to that
    /// VIP and port, although the flows now hash to other nodes.
    pub servers: u64,
    /// The DSR flow-hash buckets that are assigned to other nodes, but in which this node still has established flows.
    pub buckets: Buckets,
    /// A client IP to which the node cannot send DSR replies, because its route to the client does not use the LAN.
    pub unanswerable: Option<IpAddr>,
}

impl KeptFlows {
    /// The worst-case summary for a node whose DSR flows are unknown: it may have flows for every VIP, port and flow-hash bucket.
    pub const ALL: Self = Self {
        servers: u64::MAX,
        buckets: Buckets::ALL,
        unanswerable: None,
    };
}

/// This node's view of the LANs that connect it to other member nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lans {
    /// This node's LAN interfaces.
    pub interfaces: Vec<Lan>,
    /// The subnets of all nodes that run a ferrolb agent.
    pub subnets: BTreeSet<IpNet>,
    /// The other member nodes, each with the reason, if any, that excludes it from direct forwarding on every LAN.
    pub members: BTreeMap<SmolStr, Option<Exclusion>>,
    /// The nodes whose ferrolb agent is running and has programmed its datapath.
    pub current: BTreeSet<SmolStr>,
    /// By node name: the established DSR flows that the node still serves although they now hash to other nodes. Only nodes with version 2
    /// of direct forwarding report these flows.
    pub kept: BTreeMap<SmolStr, KeptFlows>,
    /// The bitmask of routers with which each member node has a BGP session, as in [`crate::bgp::OtherNode`].
    pub routers: BTreeMap<String, u64>,
    /// Whether any member node has `--forwarding direct`. The flag then applies to all nodes, because a node without direct forwarding
    /// would consume packets that it should pass on.
    pub is_direct_by_default: bool,
}

impl Lans {
    /// The interfaces on which client traffic for the VIP `address` arrives. If no member node has the VIP's subnet, these are the primary
    /// interface and all interfaces that reach another member.
    pub fn of(&self, address: IpAddr) -> impl Iterator<Item = &Lan> {
        let has_it = move |net: &IpNet| net.contains(&address);
        let is_known = self.subnets.iter().any(has_it);
        self.interfaces.iter().filter(move |lan| {
            if is_known {
                lan.subnets.iter().any(has_it)
            } else {
                lan.is_primary || !lan.members.is_empty()
            }
        })
    }
}

/// The direct forwarding (DSR) status of one VIP and port on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectStatus {
    /// The VIP and Service port that clients connect to.
    pub server: SocketAddr,
    /// `TCP` or `UDP`.
    pub protocol: String,
    /// The interface on which directly forwarded packets arrive and leave.
    pub interface: String,
    /// The nodes that get new connections, with their weights.
    pub targets: BTreeMap<SmolStr, u32>,
    /// The nodes that get no new connections despite usable endpoints, and why. The name is empty for endpoints without a node.
    pub excluded: BTreeMap<SmolStr, Exclusion>,
    /// Whether the client source IP alone selects the target node.
    pub by_address: bool,
}

/// The maximum number of excluded nodes named in one message.
const MAX_NAMED_NODES: usize = 3;

impl DirectStatus {
    /// Why nodes are excluded from direct forwarding, as a clause for a status message.
    pub fn exclusions(&self) -> String {
        let named = self.excluded.iter().take(MAX_NAMED_NODES);
        let named = named.map(|(node, why)| {
            if node.is_empty() {
                "some endpoints have no nodeName".to_owned()
            } else {
                format!("node {} {why}", quoted(node))
            }
        });
        let more = self.excluded.len().saturating_sub(MAX_NAMED_NODES);
        let more = (more > 0).then(|| format!("{more} more nodes are excluded"));
        Vec::from_iter(named.chain(more)).join("; ")
    }
}
