//! A node's view of the announcements, as `status` prints it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use serde::{Deserialize, Serialize};

use crate::problem::Problem;

/// The speaker's status at one moment, excluding the VIPs, which are reported individually when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// This node's name.
    pub node: String,
    /// Whether this node has learnt which node owns each VIP.
    pub settled: bool,
    /// Whether this node sees more than half of the known nodes as alive.
    pub majority: bool,
    /// The name of the leader, which chooses each VIP's owner.
    pub placer: Option<String>,
    /// All known nodes, sorted by name.
    pub members: Vec<Member>,
    /// Problems with this node's announcements.
    pub problems: Vec<Problem>,
    /// Degradations that do not stop any VIP from being served.
    #[serde(default)]
    pub notes: Vec<Note>,
    /// How many VIPs this node announces.
    #[serde(default)]
    pub announced: usize,
    /// Counters since the speaker started.
    pub counters: Counters,
    /// The IPs reserved by this node's interfaces and routes. Used by allocators, not shown in the status.
    #[serde(skip)]
    pub reserved: Arc<Reserved>,
    /// The layer-2 paths to the other members, for the proxy. `None`: not known yet.
    #[serde(skip)]
    pub lans: Option<Arc<Lans>>,
}

/// Why ARP is used instead of hello (LAN discovery) frames for some members. Not a problem, because their VIPs are still served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// These members run a version that has no hello (LAN discovery) frames.
    OlderMembers(Vec<String>),
    /// These members are on the LAN of an interface, and their hello (LAN discovery) frames do not arrive.
    NoHellos {
        /// The local interface on which the hello (LAN discovery) frames are missing.
        interface: String,
        /// The members whose hello (LAN discovery) frames are missing.
        members: Vec<String>,
    },
}

/// Addresses of the LAN that no Service may have: a node's own, gateways, and each subnet's network and broadcast addresses.
pub type Reserved = BTreeMap<IpAddr, Owner>;

/// A known node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's node name.
    pub name: String,
    /// The IP on which the member listens. `None`: not known.
    pub address: Option<IpAddr>,
    /// The member's status in this node's view.
    pub status: Status,
    /// Whether the member has learnt which node owns each VIP.
    pub settled: bool,
    /// How many times longer than usual the member may be silent before it is declared dead: 1 unless it is often late.
    pub multiplier: u8,
    /// The member is draining: others take over its VIPs if they can.
    #[serde(default)]
    pub draining: bool,
    /// The node's incarnation number (as in SWIM), which starts at its Unix time in milliseconds and rises when it rejoins the cluster.
    pub incarnation: u64,
    /// How many VIPs the member may announce.
    pub eligible: usize,
}

/// The status of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// The member has never been seen.
    Unknown,
    /// The member's agent is running.
    Alive,
    /// The member's agent is briefly away, and the member keeps its VIPs.
    Held,
    /// The failure detector has declared the node dead.
    Dead,
}

/// The announcement status of one VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The load-balancer IP or externalIP.
    pub address: IpAddr,
    /// The node that announces the VIP.
    pub owner: Option<Arc<str>>,
    /// The interfaces on which this node announces the VIP, if it does.
    pub interfaces: Arc<[String]>,
    /// `Announced` if any node announces the VIP; otherwise why this node does not.
    pub reason: Reason,
    /// Why this node may not announce the VIP. `None` if the node is eligible.
    pub barred: Option<Reason>,
    /// Rarely set status details, such as an IP conflict.
    pub unusual: Option<Box<Unusual>>,
}

/// The rarely set details of a VIP's status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unusual {
    /// Who else uses the IP, if that is why this node does not announce it.
    pub owned: Option<Owner>,
    /// The advertisements that cover the VIP, if none of them matches this node.
    pub advertised: Advertised,
    /// Services list the IP only in `spec.externalIPs`.
    pub is_external_ip: bool,
    /// Another host that claims the VIP by ARP or NDP, if any.
    pub conflict: Option<Conflict>,
}

impl Address {
    /// Who else uses the IP, if that is why this node does not announce it.
    pub fn owned(&self) -> Option<&Owner> {
        self.unusual.as_ref()?.owned.as_ref()
    }

    /// Another host that claims the VIP by ARP or NDP, if any.
    pub fn conflict(&self) -> Option<&Conflict> {
        self.unusual.as_ref()?.conflict.as_ref()
    }

    /// Whether Services list the IP only in `spec.externalIPs`.
    pub fn is_external_ip(&self) -> bool {
        self.unusual.as_ref().is_some_and(|u| u.is_external_ip)
    }

    /// The advertisements that cover the VIP, if none of them matches this node.
    pub fn advertised(&self) -> Option<&Advertised> {
        Some(&self.unusual.as_ref()?.advertised)
    }
}

/// The advertisements that decide whether a VIP is announced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    /// The advertisements' names, as `namespace/name`.
    pub by: Vec<String>,
    /// The union of the advertisements' `spec.interfaces`.
    pub on: Vec<String>,
}

/// A host that claims one of our VIPs by ARP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    /// The conflicting host's MAC address.
    pub mac: String,
    /// The known member that has `mac`, if any.
    pub member: Option<String>,
    /// Whether the conflicting host is a cluster node whose messages reach this node.
    pub heard: bool,
    /// The UDP port for member traffic.
    pub port: u16,
}

/// The speaker's frame, datagram and failover counters since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// ARP requests and neighbour solicitations answered.
    pub answered: u64,
    /// ARP requests for our VIPs that were not answered because the loop had been paused.
    pub withheld: u64,
    /// Gratuitous ARP frames and unsolicited neighbour advertisements sent.
    pub gratuitous: u64,
    /// Datagrams accepted from members.
    pub received: u64,
    /// Datagrams dropped: not authentic, replayed, or from strangers.
    pub dropped: u64,
    /// ARP, NDP and hello (LAN discovery) frames that could not be sent.
    pub failed: u64,
    /// VIPs that this node took over because their announcer was gone or could no longer serve.
    #[serde(default)]
    pub failovers: u64,
    /// VIPs that this node took over from an announcer that could still serve.
    #[serde(default)]
    pub moves: u64,
    /// How often others took this node for dead although it was running.
    #[serde(default)]
    pub false_deaths: u64,
    /// How often this node announced a VIP again because another host sent ARP or NDP for the same IP.
    #[serde(default)]
    pub conflicts: u64,
    /// The greatest lateness of the loop so far, in microseconds after the time at which it was due to wake.
    #[serde(default)]
    pub latest: u64,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = "so a switch that answers ARP from its cache can delay their failover";
        match self {
            Self::OlderMembers(members) => write!(
                f,
                "members running an older version ({}) send no hello frames, {effect}, and their LANs are unknown: upgrade them",
                members.join(", ")
            ),
            Self::NoHellos { interface, members } => write!(
                f,
                "the hello frames of some members ({}) do not arrive on {interface}, {effect}: let EtherType 0x88b5 pass between the nodes",
                members.join(", ")
            ),
        }
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some(member) if self.heard => write!(
                f,
                "member {member} ({}) answers for this VIP too, although this node announces it: if another proxy serves Services there in \
                 IPVS mode, set strictARP to true in its configuration",
                self.mac
            ),
            Some(member) => write!(
                f,
                "member {member} ({}) announces this VIP too, because it and this node cannot reach each other: open UDP port {} between the \
                 two, and give both the same key",
                self.mac, self.port
            ),
            None => write!(
                f,
                "a host with MAC address {}, which belongs to no known member, claims this VIP too: remove the IP from that host or from the \
                 pool. If the host is a node, open UDP port {} between it and this node, and give both the same key",
                self.mac, self.port
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn a_conflict_calls_a_member_by_its_name_and_asks_nobody_to_renumber_a_node() {
        let conflict = |member: Option<&str>, heard| Conflict {
            mac: "02:00:00:00:00:09".to_owned(),
            member: member.map(str::to_owned),
            heard,
            port: 7947,
        };
        for (conflict, says) in [
            (
                conflict(Some("node-2"), true),
                "member node-2 (02:00:00:00:00:09) answers",
            ),
            (
                conflict(Some("node-2"), false),
                "member node-2 (02:00:00:00:00:09) announces",
            ),
        ] {
            let said = conflict.to_string();
            assert!(said.starts_with(says), "{said}");
            assert!(!said.contains("remove the IP"), "{said}");
        }
        let said = conflict(None, false).to_string();
        assert!(said.contains("belongs to no known member"), "{said}");
    }
}
