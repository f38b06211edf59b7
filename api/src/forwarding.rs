//! Direct forwarding (docs/direct-forwarding.md): the setting, what the speaker tells the proxy about the LANs, and what the proxy
//! reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::quote::quoted;

/// How the announcing node passes on the packets of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Forwarding {
    /// It chooses the endpoint, and translates the packets in both directions.
    #[default]
    Nat,
    /// It steers them to a node with an endpoint, which answers the client itself.
    Direct,
}

impl FromStr for Forwarding {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "nat" => Ok(Self::Nat),
            "direct" => Ok(Self::Direct),
            _ => Err(format!(
                "{} is no forwarding method: write direct or nat",
                quoted(text)
            )),
        }
    }
}

/// Why a node with endpoints is no target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    /// It has not been heard on the LAN of the address.
    OtherLan,
    /// It does not take steered packets.
    Unsupported,
    /// It is down, or its agent is away while its kernel may lack the present endpoints.
    Silent,
    /// The packets that are steered to it do not come back.
    Unanswered,
    /// It cannot answer a client that this node reaches over the LAN.
    NoRouteToClients,
    /// No agent is known there.
    NoMember,
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherLan => "is not on the LAN of the address",
            Self::Unsupported => {
                "runs an older version, another proxy, or a kernel without nft_fwd_netdev"
            }
            Self::Silent => "is down or starting",
            Self::Unanswered => {
                "does not return probes, as when a switch filters source addresses, a hypervisor drops invalid packets, or its MTU is smaller"
            }
            Self::NoRouteToClients => {
                "cannot answer some clients, because its route to them leads elsewhere (its log names one)"
            }
            Self::NoMember => "is no member",
        })
    }
}

/// An interface of this node, and the members that it reaches.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lan {
    /// The index of the interface.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// For a bridge: the indexes and names of its ports.
    pub ports: Vec<(u32, String)>,
    /// It has this node's address among the members.
    pub is_primary: bool,
    /// The subnets of this node and of members there.
    pub subnets: Vec<IpNet>,
    /// The MAC addresses of the other members there.
    pub members: BTreeMap<SmolStr, Vec<[u8; 6]>>,
}

impl Lan {
    /// The devices at which its packets are steered. A bridge itself is too late if `br_netfilter` has translated them.
    pub fn devices(&self) -> impl Iterator<Item = (u32, &str)> {
        let ports = self.ports.iter().map(|(index, name)| (*index, &**name));
        ports.chain([(self.index, &*self.name)])
    }
}

/// A set of the 1,024 buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Buckets(pub [u64; 16]);

impl Buckets {
    /// Every bucket.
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

/// A summary of the flows that a node keeps in other nodes' buckets. Its size is fixed, at the price of false positives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeptFlows {
    /// A bit for the hash of each virtual server with such flows.
    pub servers: u64,
    /// Their buckets.
    pub buckets: Buckets,
    /// A client whose connections it loses, because its route there does not lead over the LAN.
    pub unanswerable: Option<IpAddr>,
}

impl KeptFlows {
    /// The report of a node that does not know its flows: any bucket may have some.
    pub const ALL: Self = Self {
        servers: u64::MAX,
        buckets: Buckets::ALL,
        unanswerable: None,
    };
}

/// What a node knows about the ways to other members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lans {
    /// Its interfaces.
    pub interfaces: Vec<Lan>,
    /// The subnets of all members.
    pub subnets: BTreeSet<IpNet>,
    /// The other members, each with what keeps it from being a target on any LAN.
    pub members: BTreeMap<SmolStr, Option<Exclusion>>,
    /// The members whose agents run and have programmed their kernels.
    pub current: BTreeSet<SmolStr>,
    /// The kept flows that each member with version 2 of steering has last reported.
    pub kept: BTreeMap<SmolStr, KeptFlows>,
    /// The routers with which each has a BGP session, as in [`crate::bgp::OtherNode`].
    pub routers: BTreeMap<String, u64>,
    /// One of them has `--forwarding direct`. That holds for all: a node that did not steer would keep the packets that visit it.
    pub is_direct_by_default: bool,
}

impl Lans {
    /// The interfaces on which the clients of an address arrive. If no member has its subnet, that may be any LAN of members.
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

/// Where a node steers the packets to one address and port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectStatus {
    /// The address and port.
    pub server: SocketAddr,
    /// `TCP` or `UDP`.
    pub protocol: String,
    /// The interface on which the packets arrive and leave.
    pub interface: String,
    /// The nodes that get new connections, with their weights.
    pub targets: BTreeMap<SmolStr, u32>,
    /// The nodes that get none although they have usable endpoints. The name is empty for endpoints without a node.
    pub excluded: BTreeMap<SmolStr, Exclusion>,
    /// The client's address alone chooses the target.
    pub by_address: bool,
}

/// How many excluded nodes a sentence names.
const MAX_NAMED_NODES: usize = 3;

impl DirectStatus {
    /// Why nodes are excluded, as a part of a sentence.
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
        let more = (more > 0).then(|| format!("{more} more are left out"));
        Vec::from_iter(named.chain(more)).join("; ")
    }
}
