//! Problems with a node's announcements, as values. They become sentences only where a person reads them.
//!
//! Each message names the object, the fault, its effect and the fix.

use std::fmt;
use std::io;
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::problem::kinds;
use serde::{Deserialize, Serialize};

/// Why a datagram was dropped.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
pub enum Rejected {
    /// The datagram is not in this protocol version's format.
    #[error("the packets are not from this version of ferrolb")]
    Malformed,
    /// The sender is not a known member.
    #[error("the sender is not a known member")]
    Stranger,
    /// The datagram names this node as its sender.
    #[error("the packets are this node's own, or another node has the same name")]
    Own,
    /// The datagram was encrypted with another key, or was modified.
    #[error("the packets were encrypted with another key. Give all nodes the same key file")]
    Forged,
    /// The datagram was received before.
    #[error("the packets are replays")]
    Replayed,
    /// The sender has not answered this node's anti-replay challenge yet.
    #[error("the sender has not answered the anti-replay challenge yet")]
    Unproven,
}

/// Why the kernel refused a socket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The process lacks `CAP_NET_RAW`.
    NoRight,
    /// The kernel's error.
    Kernel(String),
}

/// Why this node cannot listen for members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindFailure {
    /// No local interface has the IP on which this node must listen for other nodes.
    NoAddress,
    /// Another process has bound the UDP port for member traffic.
    Taken,
    /// The kernel's error.
    Kernel(String),
}

pub use crate::compat::Unheard;

impl From<&io::Error> for BindFailure {
    fn from(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrNotAvailable => Self::NoAddress,
            io::ErrorKind::AddrInUse => Self::Taken,
            _ => Self::Kernel(error.to_string()),
        }
    }
}

/// A speaker problem. The names of the variants are part of the JSON status and of metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The node cannot answer ARP and NDP on an interface.
    NoArp {
        /// The interface on which ARP and NDP cannot be answered.
        interface: String,
        /// Why the packet socket could not be opened.
        cause: Cause,
    },
    /// Nodes whose agent is away cannot be pinged.
    NoPing(Cause),
    /// This node's IP is unknown.
    NoMemberAddress {
        /// This node's name.
        node: String,
    },
    /// The UDP port for node-to-node messages cannot be bound.
    NoMemberPort {
        /// The address to listen on.
        address: IpAddr,
        /// The UDP port.
        port: u16,
        /// Why the port could not be bound.
        cause: BindFailure,
    },
    /// Two or more members are listed with the same IP.
    OneAddress {
        /// The shared IP.
        address: IpAddr,
        /// The members that share the IP.
        members: Vec<String>,
    },
    /// Some nodes listen on IPv6 and this node on IPv4, or the reverse, so they cannot exchange messages.
    OtherFamily {
        /// This node's name.
        node: String,
        /// The members in the other IP family.
        members: Vec<String>,
    },
    /// No messages arrive from any other member.
    Alone {
        /// This node's name.
        node: String,
        /// The other members.
        members: Vec<String>,
        /// The UDP port for member traffic.
        port: u16,
    },
    /// A partial partition: some members are alive, but their messages do not reach this node.
    Apart {
        /// This node's name.
        node: String,
        /// The members whose messages are lost.
        members: Vec<String>,
        /// The UDP port for member traffic.
        port: u16,
    },
    /// Some members are alive, but do not receive this node's messages.
    Missed {
        /// This node's name.
        node: String,
        /// The members that miss this node's messages.
        members: Vec<String>,
        /// The UDP port for member traffic.
        port: u16,
    },
    /// The key was rotated, and some members still use the previous one.
    OldKey {
        /// This node's name.
        node: String,
        /// The members that use the previous key.
        members: Vec<String>,
    },
    /// A send failure: this node's messages reach no other member.
    Mute {
        /// This node's name.
        node: String,
        /// The UDP port for member traffic.
        port: u16,
    },
    /// A receive failure: nothing arrives at this node from the network.
    Deaf {
        /// This node's name.
        node: String,
    },
    /// The interface for member traffic is down.
    NoCarrier {
        /// The name of the interface that is down.
        interface: String,
    },
    /// An interface has a carrier, but worse reachability on its LAN than other members have.
    CutOff {
        /// The interface that is cut off from its LAN.
        interface: String,
        /// The members with better reachability.
        members: Vec<String>,
    },
    /// Members that were on the LAN of an interface no longer answer there, and nothing shows which side is cut off.
    SplitLan {
        /// The local interface on the split LAN.
        interface: String,
        /// The members that no longer answer.
        members: Vec<String>,
    },
    /// Datagrams from an address are dropped.
    Dropped {
        /// The datagrams' source IP.
        from: IpAddr,
        /// The member with the source IP, if any.
        member: Option<String>,
        /// Why the datagrams are dropped.
        why: Rejected,
    },
    /// This node stalls so often that other members have extended their liveness timeouts for it.
    Slow {
        /// This node's name.
        node: String,
        /// How many times longer than usual this node may be silent.
        multiplier: u8,
        /// How long this node's VIPs may go unanswered if it fails, in milliseconds.
        failover_ms: u64,
    },
    /// The external service proxy on this node, such as kube-proxy, is not serving traffic.
    Unserved {
        /// This node's name.
        node: String,
    },
    /// A VIP is assigned to one of this node's interfaces, so the kernel answers for it.
    Carried {
        /// The VIP that is assigned to a local interface.
        address: IpAddr,
        /// The VIP's prefix length on the interface.
        prefix: u8,
        /// The local interface that has the VIP.
        interface: String,
        /// The other node that announces the VIP, if any does.
        announcer: Option<String>,
    },
    /// The kernel answers ARP for Service IPs that another proxy has put on an interface.
    KernelAnswers {
        /// One of the affected Service IPs.
        address: IpAddr,
        /// The interface on which the external service proxy has put the Service IPs.
        interface: String,
    },
    /// A member sent an out-of-range incarnation, epoch or version.
    Leap {
        /// The member that sent the out-of-range counter.
        member: String,
        /// The name of the rejected counter, as a noun phrase.
        field: String,
        /// The out-of-range counter value that the member sent.
        said: u64,
        /// The largest value of the protocol counter that would have been accepted.
        bound: u64,
    },
}

impl Problem {
    /// The problem's kind, in one word.
    pub fn name(&self) -> &'static str {
        match self {
            Self::NoArp { .. } => kinds::NO_ARP,
            Self::NoPing(_) => kinds::NO_PING,
            Self::NoMemberAddress { .. } => kinds::NO_MEMBER_ADDRESS,
            Self::NoMemberPort { .. } => kinds::NO_MEMBER_PORT,
            Self::OneAddress { .. } => kinds::ONE_ADDRESS,
            Self::OtherFamily { .. } => kinds::OTHER_FAMILY,
            Self::Alone { .. } => kinds::ALONE,
            Self::Apart { .. } => kinds::APART,
            Self::Missed { .. } => kinds::MISSED,
            Self::OldKey { .. } => kinds::OLD_KEY,
            Self::Mute { .. } => kinds::MUTE,
            Self::Deaf { .. } => kinds::DEAF,
            Self::NoCarrier { .. } => kinds::NO_CARRIER,
            Self::CutOff { .. } => kinds::CUT_OFF,
            Self::SplitLan { .. } => kinds::SPLIT_LAN,
            Self::Dropped { .. } => kinds::DROPPED,
            Self::Slow { .. } => kinds::SLOW,
            Self::Unserved { .. } => kinds::UNSERVED,
            Self::Carried { .. } => kinds::CARRIED,
            Self::KernelAnswers { .. } => kinds::KERNEL_ANSWERS,
            Self::Leap { .. } => kinds::LEAP,
        }
    }

    /// The affected object: an interface, a node or an IP.
    pub fn object(&self) -> String {
        match self {
            Self::NoArp { interface, .. }
            | Self::NoCarrier { interface }
            | Self::CutOff { interface, .. }
            | Self::SplitLan { interface, .. } => format!("interface {interface}"),
            Self::NoPing(_) => String::new(),
            Self::NoMemberAddress { node }
            | Self::Slow { node, .. }
            | Self::Unserved { node }
            | Self::Alone { node, .. }
            | Self::Apart { node, .. }
            | Self::Missed { node, .. }
            | Self::OldKey { node, .. }
            | Self::Mute { node, .. }
            | Self::OtherFamily { node, .. }
            | Self::Deaf { node } => format!("node {node}"),
            Self::NoMemberPort { address, port, .. } => format!("UDP {address} port {port}"),
            Self::OneAddress { address, .. } => address.to_string(),
            Self::Dropped { from, member, .. } => match member {
                Some(member) => format!("member {member} at {from}"),
                None => from.to_string(),
            },
            Self::Leap { member, .. } => format!("member {member}"),
            Self::Carried { address, .. } => address.to_string(),
            Self::KernelAnswers { interface, .. } => format!("interface {interface}"),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoArp { cause: Cause::NoRight, .. } => f.write_str(
                "this node has no permission to answer ARP and neighbour discovery on this interface, so it announces nothing there: run as root or give the process the capability CAP_NET_RAW",
            ),
            Self::NoArp { cause: Cause::Kernel(error), .. } => {
                write!(f, "this node cannot answer ARP and neighbour discovery on this interface, so it announces nothing there: {error}")
            }
            Self::NoPing(Cause::NoRight) => f.write_str(
                "this node has no permission to ping other nodes, so their VIPs move while their agents restart: run as root or give the \
                 process the capability CAP_NET_RAW",
            ),
            Self::NoPing(Cause::Kernel(error)) => write!(
                f,
                "this node cannot ping other nodes, so their VIPs move while their agents restart: {error}"
            ),
            Self::NoMemberAddress { .. } => f.write_str(
                "this node's IP is unknown, so it cannot communicate with the other members: give its Node an InternalIP",
            ),
            Self::NoMemberPort { cause, .. } => {
                f.write_str("this node cannot listen for members on this port, so it cannot agree with them on VIP ownership: ")?;
                match cause {
                    BindFailure::NoAddress => f.write_str("no local interface has this IP: set a local IP in the Node object or in --member"),
                    BindFailure::Taken => f.write_str("another process is using the port: stop that process, or give all nodes another --port"),
                    BindFailure::Kernel(error) => f.write_str(error),
                }
            }
            Self::OneAddress { members, .. } => write!(
                f,
                "members {} have the same IP, so only one of them is reachable: give each a unique IP",
                members.join(" and ")
            ),
            Self::OtherFamily { members, .. } => write!(
                f,
                "this node cannot reach {}, because one side uses IPv4 and the other IPv6: give all members IPs of the same family",
                members.join(", ")
            ),
            Self::Alone { members, port, .. } => write!(
                f,
                "this node receives nothing from any other member ({}), so several nodes may announce the same VIPs: if their agents are \
                 running, open UDP port {port} between the nodes, and give all of them the same key",
                members.join(", ")
            ),
            Self::Apart { members, port, .. } => write!(
                f,
                "this node receives nothing from live members ({}), so it may detect a failure late: open UDP port {port} from them to this \
                 node",
                members.join(", ")
            ),
            Self::Missed { members, port, .. } => write!(
                f,
                "live members ({}) receive nothing from this node, so they may detect a failure late: open UDP port {port} from this node to \
                 them",
                members.join(", ")
            ),
            Self::OldKey { members, .. } => write!(
                f,
                "this node has a new key, and {} still use the previous one: copy the new key file to those nodes. Until then both keys are \
                 accepted, and a node that restarts may lose contact with the others",
                members.join(", ")
            ),
            Self::Mute { port, .. } => write!(
                f,
                "the other members do not receive this node's messages and have taken over its VIPs, so it announces nothing: open UDP port \
                 {port} from this node to the others"
            ),
            Self::Deaf { .. } => f.write_str(
                "this node receives no traffic from other members or any other host, so it announces nothing: check its cable, switch port and packet filters",
            ),
            Self::NoCarrier { .. } => f.write_str(
                "the interface for member traffic has no carrier, so this node announces only on its other LANs, and only VIPs that no member \
                 with a carrier takes over: check the link state, the cable and the switch",
            ),
            Self::CutOff { members, .. } => write!(
                f,
                "the interface has a carrier, but members that reach its LAN ({}) do not answer there, so this node announces nothing on it: \
                 check the VLANs of its switch port",
                members.join(", ")
            ),
            Self::SplitLan { members, .. } => write!(
                f,
                "live members ({}) no longer answer on this interface's LAN, so clients may not reach one side's VIPs: check the VLANs of both \
                 sides' switch ports",
                members.join(", ")
            ),
            Self::Dropped { member: Some(_), why, .. } => write!(f, "this node drops the member's packets, so both may announce the same VIPs: {why}"),
            Self::Dropped { member: None, why, .. } => write!(
                f,
                "no member has this IP, so this node drops its packets: {why}. If the sender is a node, add it to --member, or give its Node \
                 this InternalIP. Otherwise identify the sender"
            ),
            Self::Slow { multiplier, failover_ms, .. } => write!(
                f,
                "this node stalls so often that other members wait {multiplier} times longer, up to {failover_ms} ms, before taking over its \
                 VIPs: give the agent more CPU time"
            ),
            Self::KernelAnswers { address, .. } => write!(
                f,
                "the interface has the Service IP {address}, and the kernel answers ARP for all IPs on this interface, on every node. Set \
                 strictARP: true in kube-proxy's configuration, or run `sysctl net.ipv4.conf.all.arp_ignore=1` on every node"
            ),
            Self::Unserved { .. } => f.write_str(
                "the other service proxy on this node is unhealthy or no longer answers its health check, so other nodes take over this node's \
                 VIPs: see that proxy's log",
            ),
            Self::Carried { address, prefix, interface, announcer } => {
                write!(f, "this VIP is assigned to local interface {interface}, so the kernel answers for it")?;
                if let Some(node) = announcer {
                    write!(f, " as well as node {node}, which announces it")?;
                }
                let whole = Family::of(*address).bits();
                if *prefix < whole {
                    f.write_str(". If the IP belongs to the node, remove it from the pool")?;
                }
                write!(
                    f,
                    ". If another load balancer (kube-vip, keepalived) left it there, remove it with `ip address del {address}/{prefix} dev {interface}`"
                )
            }
            Self::Leap { field, said, bound, .. } => write!(
                f,
                "the member sent {said} as {field}, but no valid value can exceed {bound}, so the value was ignored: restart its agent, and \
                 find out what else has the shared key"
            ),
        }
    }
}
