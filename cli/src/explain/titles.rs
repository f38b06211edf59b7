//! The step titles by which a cluster-wide `ferrolb explain` parses a node's answer. The node may run another version, so
//! these strings must not change.

/// The title of the `explain` step about lost connections.
pub(super) const SUCCEED: &str = "its new connections succeed";
/// The title of the `explain` step about interfaces on which IPv4 forwarding is off.
pub(super) const FORWARDS: &str = "the node forwards packets";
/// The title of the `explain` step that shows whether the Service is programmed on a node.
pub(super) const IN_KERNEL: &str = "it is in the kernel of this node";
/// The title of the `explain` step about the election of a VIP's owner.
pub(super) const ELECTION: &str = "the election";
/// The prefix of a node's message about its role in the VIP owner election.
pub(super) const THIS_NODE: &str = "this node ";
/// The title of the `explain` step about the BGP routes that a node advertises.
pub(super) const BGP: &str = "BGP";
/// The title of the `explain` step about a VIP announced on layer 2 outside the node's subnets, or only by BGP inside one.
pub(super) const SUBNET: &str = "clients find the address";
/// The title of the `explain` step about `rp_filter`.
pub(super) const REVERSE_PATH: &str = "the announcing node takes the client's packets";
/// The title of the `explain` step about which node answers ARP or NDP for externalIPs.
pub(super) const EXTERNAL_IPS: &str = "a node answers for its externalIPs";
/// The title of the `explain` step about the targets of direct forwarding.
pub(super) const DIRECT: &str = "direct forwarding";
/// The title of the `explain` step about endpoints on nodes that cannot be reached.
pub(super) const LEFT_OUT: &str = "the nodes of its endpoints answer";
/// The title of the `explain` step about the timeout of idle connections.
pub(super) const IDLE: &str = "idle TCP connections";

/// The titles of the steps that only a node can check, and that a cluster-wide `ferrolb explain` copies from the nodes.
pub(super) const QUOTED: [&str; 10] = [
    FORWARDS,
    SUBNET,
    BGP,
    SUCCEED,
    LEFT_OUT,
    EXTERNAL_IPS,
    DIRECT,
    IDLE,
    REVERSE_PATH,
    crate::reply_path::TITLE,
];
