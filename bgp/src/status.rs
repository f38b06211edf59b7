//! What BGP reports to the rest of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::internal::DetailedReason;
use ferrolb_api::problem::Problem;
use ferrolb_api::reason::Reason;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

pub use crate::bfd::State as BfdState;

/// The states of RFC 4271, in the order in which a session passes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum SessionState {
    /// Waiting for the next attempt to connect.
    #[default]
    Idle,
    /// Waiting for the TCP connection.
    Connect,
    /// Waiting for the router's OPEN.
    OpenSent,
    /// Waiting for the router's first KEEPALIVE.
    OpenConfirm,
    /// Routes are sent.
    Established,
}

/// The hold time in seconds that is offered to each router which has refused the default.
pub type HoldTimes = BTreeMap<IpAddr, u16>;

/// A session at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SessionStatus {
    /// Its state.
    pub state: SessionState,
    /// The address from which this node has last connected.
    pub local_address: Option<IpAddr>,
    /// The router's AS number, while the session is established.
    #[serde(rename = "peerASN")]
    pub peer_asn: Option<u32>,
    /// Both sides have agreed on graceful restart.
    pub graceful_restart: bool,
    /// How many prefixes are announced to this peer.
    pub prefixes: usize,
    /// How many UPDATE messages have been sent to this peer since the agent started.
    pub updates: u64,
    /// Why the session cannot carry a configured family. The key is `IPv4` or `IPv6`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub withheld: BTreeMap<String, String>,
    /// Why the session last ended, or could not be opened.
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

/// The status of BGP on this node. Each address has a [`RouteStatus`] of its own.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The first full list of routes is known, so every address has its status.
    pub is_started: bool,
    /// The peers that select this node.
    pub peers: Vec<PeerStatus>,
    /// What is wrong on this node.
    pub problems: Vec<Problem>,
    /// The announced prefixes that cover more than one address.
    pub aggregates: BTreeSet<IpNet>,
}

/// What BGP does with an address that a BGPAdvertisement selects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteStatus {
    /// The peers that should get the route from this node, whether or not their sessions are up.
    pub peers: Arc<[SmolStr]>,
    /// The peers that get the route now.
    pub announced_to: Arc<[SmolStr]>,
    /// Why no peer gets the route from this node, in a word that every version can read. See [`RouteStatus::reason`].
    pub withheld: Option<Reason>,
    /// The exact reason, if `withheld` is only its fallback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "DetailedReason::deserialize_known")]
    pub detailed_reason: Option<DetailedReason>,
    /// This node withholds the route, but another member should announce it and has a session for that.
    pub elsewhere: bool,
    /// In the view of a cluster: the nodes that announce the address.
    #[serde(default, skip_serializing_if = "<[SmolStr]>::is_empty")]
    pub nodes: Arc<[SmolStr]>,
}

impl RouteStatus {
    /// Why no peer gets the route from this node. `None`: the node announces the route.
    pub fn reason(&self) -> Option<DetailedReason> {
        self.detailed_reason.or(self.withheld.map(Into::into))
    }

    /// Whether some node announces the address, as far as that is known.
    pub fn is_announced(&self) -> bool {
        self.withheld.is_none() || self.elsewhere
    }
}
