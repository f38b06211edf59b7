//! Names of the DSR table's nftables sets, maps and chains.

use ferrolb_api::Family;

use crate::datapath::rules::names::names;

/// Maps each local interface to this node's MAC address on that LAN.
pub const OWN: &str = "own";
/// Maps an input interface to the output interface for steered packets: the same interface, or its bridge.
pub const OUTPUT: &str = "out_interface";
/// The ports of bridges, each with the MAC address of its bridge.
pub const BRIDGED: &str = "bridged";
/// The set of the other nodes' MAC addresses.
pub const MEMBERS: &str = "members";
/// Maps each ordinary TTL (one that is not a DSR signal between nodes) to a lower TTL, because nftables cannot subtract.
pub const LOWER_TTL: &str = "lower_ttl";
/// Maps a DSR node group and a client hash bucket to the target node's MAC address. This node's own buckets have no element.
pub const BUCKETS: &str = "buckets";
/// The nftables map that orders the nodes to try for a DSR packet of an unknown flow. Maps a node group ID, a client hash bucket and the
/// last node tried (at first, this node) to the next node.
pub(crate) const ASK: &str = "ask";
/// The nftables map of further nodes to try for a DSR packet of an unknown flow, unless the packet is a SYN. It lists the nodes that are
/// unreachable, or whose clients with session affinity must move elsewhere. Keyed like [`ASK`].
pub(crate) const ASK_FAILED: &str = "ask_failed";
/// Maps an interface and the hash of a peer's name to the peer's MAC address. No rule uses the map: the next agent reads it when it starts.
pub(crate) const PATHS: &str = "paths";
/// The set that counts returned path probes, by interface and sender MAC address.
pub(crate) const RETURNED: &str = "returned";
/// Maps a group of DSR target nodes to the first peer to search for a flow (steering protocol version 1).
pub const FIRST: &str = "first_node";
/// Maps a group of DSR target nodes to the peer to search for a flow after this node (steering protocol version 1).
pub const NEXT: &str = "next_node";
/// Maps a group of DSR target nodes to one of its failed nodes (steering protocol version 1).
pub const SILENT: &str = "silent_node";
/// The nftables set of DSR target node groups for which this node has endpoints that accept new flows.
pub const SERVING: &str = "serving";
/// The nftables set of DSR target node groups whose virtual servers have session affinity.
pub const STICKY: &str = "sticky";
/// The nftables set of DSR node groups without session affinity or flows on former targets. Packets go straight to the hashed target node.
pub(crate) const SETTLED: &str = "settled";
/// Maps a group of DSR target nodes to the chain that remembers a client for the session affinity timeout. Lists only the groups with
/// session affinity for which this node has endpoints.
pub const TIMEOUTS: &str = "timeouts";

/// The chain that counts the packets that DSR sends to another node.
pub const STEERED: &str = "steered";
/// The chain that counts the DSR packets of unknown flows that are offered to other nodes, in case one of those has the flow.
pub const SECOND_CHANCE: &str = "second_chance";

names! {
    /// The set of VIPs that use DSR.
    pub addresses = "addresses4", "addresses6";
    /// Maps a virtual server and an input interface to the ID of a group of DSR target nodes.
    pub servers = "servers4", "servers6";
    /// The set of virtual servers that have stopped using DSR, and whose open connections are still sent to their nodes while they drain.
    pub retired = "retired4", "retired6";
    /// The set of virtual servers whose DSR target nodes changed recently (DSR protocol version 1).
    pub changed = "changed4", "changed6";
    /// The TCP connections that this node serves: virtual server and client.
    pub tcp = "tcp4", "tcp6";
    /// The UDP flows that this node serves: virtual server and client.
    pub udp = "udp4", "udp6";
    /// The clients with affinity that this node serves: virtual server and client source IP.
    pub clients = "clients4", "clients6";
    pub(crate) closing = "closing4", "closing6";
    pub(super) fragments = "fragments4", "fragments6";
    pub(super) begun = "begun4", "begun6";
    pub(super) overtaken = "overtaken4", "overtaken6";

    pub(super) searched = "searched4", "searched6";
    pub(super) frame = "frame4", "frame6";
    pub(super) packet = "packet4", "packet6";
    pub(super) fragment = "fragment4", "fragment6";
    pub(super) server = "server4", "server6";
    pub(super) syn = "syn4", "syn6";
    pub(super) opened = "opened4", "opened6";
    pub(super) established = "established4", "established6";
    pub(super) closed = "closed4", "closed6";
    pub(super) datagram = "datagram4", "datagram6";
    pub(super) error = "error4", "error6";
    pub(super) new_flow = "new_flow4", "new_flow6";
    pub(super) unknown = "unknown4", "unknown6";
    pub(super) to_target = "to_target4", "to_target6";
    pub(super) affinity = "affinity4", "affinity6";
    pub(super) by_port = "by_port4", "by_port6";
    pub(super) by_address = "by_address4", "by_address6";
    pub(super) by_quote = "by_quote4", "by_quote6";
    pub(super) by_quoted_address = "by_quoted_address4", "by_quoted_address6";
    pub(super) unknown_quote = "unknown_quote4", "unknown_quote6";
    pub(super) back = "back4", "back6";
}
