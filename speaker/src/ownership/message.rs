//! The messages between nodes, as plain values without their encoding.
//!
//! These are the messages of the ownership protocol (heartbeats, suspicion, and `State`, which carries members, claims and
//! eligibility) and one opaque payload of the node itself. This module knows nothing of bytes, sockets or keys: `wire` encodes
//! and seals. It does know how large a `State` may grow, because the code that fills one must split it into parts that each fit
//! one unfragmented datagram. [`State::size`] is the contract between the two: an encoding may be smaller, never larger.
//!
//! Everything here comes from the network, so every list has a bound ([`MAX_WATCHERS`], [`MAX_OPAQUE`], [`STATE_BUDGET`]).

use std::borrow::Borrow;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The longest node name in bytes: a DNS subdomain, as Kubernetes requires for Node names.
pub const MAX_NAME: usize = 253;

/// The maximum number of members to which a node sends heartbeats.
pub const MAX_WATCHERS: usize = 3;

/// The largest factor by which a slow node's liveness timeouts are extended, as in Lifeguard (an extension of SWIM).
pub const MAX_MULTIPLIER: u8 = 8;

/// The largest [`Message::Opaque`] payload in bytes.
pub const MAX_OPAQUE: usize = 1100;

/// The largest encoded `State` in bytes, as [`State::size`] counts.
pub const STATE_BUDGET: usize = 1180;

/// How many VIPs fit in one part of a node's list of announceable VIPs. Fixed, so that parts from different senders fit together.
pub const ELIGIBLE_PART: usize = 40;

/// The maximum number of nodes that share one list of announceable VIPs in an [`Eligible`] entry.
pub const ELIGIBLE_NODES: usize = 16;

/// The name of a node, from its Node object or the static list. Cheap to clone, ordered by bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeName(Arc<str>);

impl NodeName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name as a shared string.
    pub fn shared(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }
}

impl From<&str> for NodeName {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl From<String> for NodeName {
    fn from(name: String) -> Self {
        Self(name.into())
    }
}

impl Borrow<str> for NodeName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The status of a member in some node's view. The variants are in order of precedence: within one incarnation a later variant overrides an
/// earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// The member is listed, but has never responded.
    Unknown,
    /// The member's agent is running.
    Alive,
    /// The member's agent is briefly away but its kernel answers, so it keeps its VIPs.
    Held,
    /// The failure detector has declared the node dead.
    Dead,
}

/// A message that fits one datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Sent every heartbeat interval to the nodes that the sender chose to monitor it.
    Heartbeat(Heartbeat),
    /// "Are you there?" Anyone answers with `Pong`.
    Ping,
    /// The answer to `Ping`.
    Pong,
    /// "I send you no heartbeats, so stop monitoring me."
    Unwatch,
    /// "I have not heard `member`. Please ping it and report to me."
    Suspect {
        /// The silent member.
        member: NodeName,
    },
    /// The result of pinging a silent node on the receiver's behalf, in reply to `Suspect`.
    Answer {
        /// The suspected member that the sender was asked to ping.
        member: NodeName,
        /// Whether the sender received a message from `member` after the `Suspect` request.
        heard: bool,
    },
    /// "I have merged your `State` with this `seq`, which asked for an acknowledgement."
    Ack {
        /// The `seq` of the acknowledged `State`.
        seq: u64,
    },
    /// All or part of the sender's view of member statuses, VIP ownership claims and eligibility.
    State(State),
    /// "My agent is about to stop. Hold my VIPs while my node answers." Sent twice.
    Goodbye {
        /// The sender's incarnation number (as in SWIM), which rises when it restarts or refutes being declared dead.
        incarnation: u64,
        /// How long the sender keeps its VIPs, in milliseconds; the receiver's own configuration caps it.
        hold_ms: u32,
    },
    /// A payload with which nodes agree on IP allocation, at most [`MAX_OPAQUE`] bytes. The state machine ignores it.
    Opaque(Vec<u8>),
    /// Layer 2's report on the sender's interfaces, at most `MAX_OPAQUE` bytes. The state machine ignores it.
    LinkStates(Vec<u8>),
}

/// A node's requests for longer liveness timeouts, a drain or a rebalance. Cancelling one needs a new incarnation number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asks {
    /// How many times longer than usual the member may be silent, at most [`MAX_MULTIPLIER`].
    pub multiplier: u8,
    /// The member is draining: others take over its VIPs if they can.
    pub relief: bool,
    /// VIPs are to be spread evenly over the members.
    pub balance: bool,
}

impl Default for Asks {
    fn default() -> Self {
        Self {
            multiplier: 1,
            relief: false,
            balance: false,
        }
    }
}

impl Asks {
    /// Merges two sets of a node's requests (longer liveness timeouts, drain, rebalance), clamped to the protocol's limits.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            multiplier: self
                .multiplier
                .max(other.multiplier)
                .clamp(1, MAX_MULTIPLIER),
            relief: self.relief || other.relief,
            balance: self.balance || other.balance,
        }
    }
}

/// A periodic liveness message, with state digests that reveal lost updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The sender's incarnation number (as in SWIM), which rises when it restarts or refutes being declared dead.
    pub incarnation: u64,
    /// Whether the sender has learnt the VIP owners. Only then do its digests describe the current state.
    pub settled: bool,
    /// The sender's requests for longer liveness timeouts, a drain or a rebalance.
    pub asks: Asks,
    /// The nodes that the sender heartbeats, at most [`MAX_WATCHERS`].
    pub watchers: Vec<NodeName>,
    /// A hash of the sender's view of each node's status and announceable VIPs.
    pub members: u64,
    /// Digest of the sender's table of VIP ownership claims.
    pub claims: u64,
}

/// A piece of the sender's view of members and VIP ownership claims, or the whole view in `parts` parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The sender's incarnation number (as in SWIM), which rises when it restarts or refutes being declared dead.
    pub incarnation: u64,
    /// Whether the sender has learnt the VIP owners. Until then, it sends no claims.
    pub settled: bool,
    /// The sender's requests for longer liveness timeouts, a drain or a rebalance.
    pub asks: Asks,
    /// The receiver's liveness status and incarnation number as the sender sees them, so that the receiver can refute a wrong status.
    pub you: Option<(Status, u64)>,
    /// Whether this is a part of the sender's whole table of members and VIP ownership claims.
    pub full: bool,
    /// Whether the sender asks for the receiver's whole table of members and VIP ownership claims.
    pub want: bool,
    /// Whether the sender asks for an `Ack`.
    pub ack: bool,
    /// Whether the message is a vote request: the receiver sends an `Ack` only if it agrees with the message's VIP ownership claims.
    pub vote: bool,
    /// The number of this message. All parts of a transfer share one. Unique per sender and incarnation.
    pub seq: u64,
    /// The index of this datagram within a split message, from 0.
    pub part: u16,
    /// The number of datagrams that the message was split into, at least 1.
    pub parts: u16,
    /// Members as the sender sees them.
    pub members: Vec<MemberEntry>,
    /// VIP ownership claims as the sender sees them.
    pub claims: Vec<ClaimEntry>,
    /// Parts of the lists of VIPs that each node may announce.
    pub eligible: Vec<Eligible>,
    /// Incremental changes to the lists of VIPs that each node may announce.
    pub changes: Vec<EligibleChange>,
}

/// A member in a [`State`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberEntry {
    /// The member's node name.
    pub node: NodeName,
    /// The member's incarnation number, which rises when it restarts or refutes a status.
    pub incarnation: u64,
    /// The member's status in the sender's view.
    pub status: Status,
    /// Whether the member has learnt the VIP owners in this incarnation.
    pub settled: bool,
    /// The member's requests for longer liveness timeouts, a drain or a rebalance.
    pub asks: Asks,
    /// If the node's agent is away (`Held`): for how many more milliseconds the node keeps its VIPs. The receiver caps the value.
    pub hold_ms: u32,
}

/// A VIP ownership claim in a [`State`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimEntry {
    /// The claimed VIP.
    pub addr: IpAddr,
    /// The node that claims the VIP.
    pub node: NodeName,
    /// The generation number of the VIP ownership claim. Later claims have higher epochs.
    pub epoch: u64,
    /// Whether the VIP ownership claim still awaits confirmation by a majority.
    pub provisional: bool,
}

/// One part of a list of VIPs that some nodes may announce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eligible {
    /// The nodes that share this list of eligible VIPs, each with its own version of it; at most [`ELIGIBLE_NODES`].
    pub nodes: Vec<(NodeName, u64)>,
    /// Which part of the sorted VIP list, from 0.
    pub part: u16,
    /// The number of parts in the list of announceable VIPs, at least 1. All parts but the last hold [`ELIGIBLE_PART`] VIPs.
    pub parts: u16,
    /// The VIPs in this part of a node's list of announceable VIPs.
    pub addresses: Vec<IpAddr>,
}

/// An incremental change to one node's list of announceable VIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EligibleChange {
    /// The node whose list of announceable VIPs changed.
    pub node: NodeName,
    /// The list version that the change applies to. A receiver with another version ignores the change and waits for the whole list.
    pub from: u64,
    /// The eligibility list's version after the change.
    pub to: u64,
    /// VIPs that the node may now announce. `added` and `removed` together hold at most [`ELIGIBLE_PART`].
    pub added: Vec<IpAddr>,
    /// VIPs that the node may no longer announce.
    pub removed: Vec<IpAddr>,
}

/// Bytes of an address: a tag and 4 or 16 octets.
fn address_size(addr: &IpAddr) -> usize {
    match addr {
        IpAddr::V4(_) => 5,
        IpAddr::V6(_) => 17,
    }
}

fn addresses_size(addresses: &[IpAddr]) -> usize {
    2 + addresses.iter().map(address_size).sum::<usize>()
}

impl MemberEntry {
    /// Bytes on the wire without the node name, which appears once in the message's table of names.
    pub fn size(&self) -> usize {
        1 + 8 + 1 + 1 + 1 + 4
    }
}

impl ClaimEntry {
    /// Bytes on the wire without the node name.
    pub fn size(&self) -> usize {
        address_size(&self.addr) + 1 + 8 + 1
    }
}

impl Eligible {
    /// Bytes on the wire without the node names.
    pub fn size(&self) -> usize {
        1 + self.nodes.len() * 9 + 4 + addresses_size(&self.addresses)
    }
}

impl EligibleChange {
    /// Bytes on the wire without the node name.
    pub fn size(&self) -> usize {
        1 + 16 + addresses_size(&self.added) + addresses_size(&self.removed)
    }
}

impl State {
    /// Bytes of an empty `State`: incarnation, flags, `asks`, `you`, seq, part, parts, and the five list lengths.
    pub const EMPTY: usize = 8 + 1 + 1 + 14 + 8 + 4 + 10;

    /// Upper bound of the encoded size in bytes. Entries refer to names by one octet, and each name appears once in a table (one
    /// octet of length, then the name). Hence at most 255 distinct names per part.
    pub fn size(&self) -> usize {
        let mut names: Vec<&NodeName> = Vec::new();
        names.extend(self.members.iter().map(|m| &m.node));
        names.extend(self.claims.iter().map(|c| &c.node));
        names.extend(
            self.eligible
                .iter()
                .flat_map(|e| e.nodes.iter().map(|n| &n.0)),
        );
        names.extend(self.changes.iter().map(|c| &c.node));
        names.sort_unstable();
        names.dedup();
        Self::EMPTY
            + names.iter().map(|n| name_size(n)).sum::<usize>()
            + self.members.iter().map(MemberEntry::size).sum::<usize>()
            + self.claims.iter().map(ClaimEntry::size).sum::<usize>()
            + self.eligible.iter().map(Eligible::size).sum::<usize>()
            + self.changes.iter().map(EligibleChange::size).sum::<usize>()
    }
}

/// The encoded size of a node name in a `State` message's name table.
pub fn name_size(name: &NodeName) -> usize {
    1 + name.as_str().len()
}
