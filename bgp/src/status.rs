//! The session and route status that the BGP speaker reports to the agent.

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

/// The BGP session states (RFC 4271), in the order in which a session passes through them.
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
    /// The session is up, and routes are announced.
    Established,
}

/// The hold time in seconds that is offered to each router which has refused the default.
pub type HoldTimes = BTreeMap<IpAddr, u16>;

/// A snapshot of one BGP session.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SessionStatus {
    /// The state of the BGP state machine.
    pub state: SessionState,
    /// The source IP of this node's latest connection to the router.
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
    /// Why the BGP session cannot carry a configured IP family. The key is `IPv4` or `IPv6`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub withheld: BTreeMap<String, String>,
    /// Why the session last ended, or could not be opened.
    pub last_error: Option<String>,
}

/// The status of one of this node's BGP peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PeerStatus {
    /// The name of the BGPPeer.
    pub name: SmolStr,
    /// The router's IP and port.
    pub address: SocketAddr,
    /// The status of the BGP session.
    #[serde(flatten)]
    pub session: SessionStatus,
    /// The BFD session state, if the peer has a BFD profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bfd: Option<BfdState>,
}

/// The status of BGP on this node. Each VIP has a [`RouteStatus`] of its own.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// Whether the initial set of BGP routes is complete, so that every VIP has a route status.
    pub is_started: bool,
    /// The status of each BGPPeer whose node selectors match this node.
    pub peers: Vec<PeerStatus>,
    /// The BGP and BFD problems on this node.
    pub problems: Vec<Problem>,
    /// The announced prefixes that cover more than one address.
    pub aggregates: BTreeSet<IpNet>,
}

/// The announcement status of a VIP that a BGPAdvertisement selects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteStatus {
    /// The BGP peers that should get the VIP's route from this node, whether or not their sessions are up.
    pub peers: Arc<[SmolStr]>,
    /// The BGP peers to which the VIP's route is currently announced.
    pub announced_to: Arc<[SmolStr]>,
    /// Why this node announces the VIP to no BGP peer. A reason that older ferrolb versions cannot parse is replaced with one that they
    /// can; [`RouteStatus::reason`] returns the exact reason.
    pub withheld: Option<Reason>,
    /// The exact reason for withholding the route, if `withheld` holds only a substitute for older ferrolb versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "DetailedReason::deserialize_known")]
    pub detailed_reason: Option<DetailedReason>,
    /// True if this node does not announce the VIP, and some other node is eligible to announce it and has the BGP session to do so.
    pub elsewhere: bool,
    /// The nodes that announce the VIP. Set only in the cluster-wide status.
    #[serde(default, skip_serializing_if = "<[SmolStr]>::is_empty")]
    pub nodes: Arc<[SmolStr]>,
}

impl RouteStatus {
    /// Why no peer gets the route from this node. `None`: the node announces the route.
    pub fn reason(&self) -> Option<DetailedReason> {
        self.detailed_reason.or(self.withheld.map(Into::into))
    }

    /// Whether any node is known to announce the VIP.
    pub fn is_announced(&self) -> bool {
        self.withheld.is_none() || self.elsewhere
    }
}
