//! What BGP reports to the rest of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::problem::Problem;
use ferrolb_api::reason::Reason;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub use crate::bfd::State as BfdState;

/// The states of RFC 4271, in the order in which a session passes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum SessionState {
    /// It waits for the next attempt.
    #[default]
    Idle,
    /// It waits for TCP.
    Connect,
    /// It waits for the router's OPEN.
    OpenSent,
    /// It waits for the router's first KEEPALIVE.
    OpenConfirm,
    /// Routes are sent.
    Established,
}

/// A session at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SessionStatus {
    /// Its state.
    pub state: SessionState,
    /// The address from which this node has last connected.
    pub local_address: Option<IpAddr>,
    /// The router's AS number, while it is established.
    #[serde(rename = "peerASN")]
    pub peer_asn: Option<u32>,
    /// Both sides have agreed on graceful restart.
    pub graceful_restart: bool,
    /// How many prefixes it announces.
    pub prefixes: usize,
    /// How many UPDATE messages have been sent to this peer since the agent started.
    pub updates: u64,
    /// Why it cannot carry a family that it should. The key is `IPv4` or `IPv6`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub withheld: BTreeMap<String, String>,
    /// Why it has last ended, or could not be opened.
    pub last_error: Option<String>,
}

/// A peer of this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerStatus {
    /// The name of its BGPPeer.
    pub name: SmolStr,
    /// Its address and port.
    pub address: SocketAddr,
    /// Its session.
    #[serde(flatten)]
    pub session: SessionStatus,
    /// The state of BFD, if it has a profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bfd: Option<BfdState>,
}

/// Everything but the addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The first routes are known, so that the addresses are complete.
    pub is_started: bool,
    /// The peers that select this node.
    pub peers: Vec<PeerStatus>,
    /// What is wrong on this node.
    pub problems: Vec<Problem>,
    /// The prefixes of more than one address that it announces.
    pub aggregates: BTreeSet<IpNet>,
}

/// What BGP does with an address that a BGPAdvertisement selects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteStatus {
    /// The peers for which this node has a route to it, whether or not their sessions are up.
    pub peers: Arc<[SmolStr]>,
    /// Those among them that get it now.
    pub announced_to: Arc<[SmolStr]>,
    /// Why none does.
    pub withheld: Option<Reason>,
    /// None does, but another member has a session over which it should announce it.
    pub elsewhere: bool,
    /// In the view of a cluster: the nodes that announce it.
    #[serde(default, skip_serializing_if = "<[SmolStr]>::is_empty")]
    pub nodes: Arc<[SmolStr]>,
}

impl RouteStatus {
    /// Whether some node announces the address, as far as that is known.
    pub fn is_announced(&self) -> bool {
        self.withheld.is_none() || self.elsewhere
    }
}
