//! The step titles by which a cluster-wide `ferrolb explain` parses a node's answer. The node may run another version, so
//! these strings must not change.

/// The step about lost connections.
pub(super) const SUCCEED: &str = "its new connections succeed";
/// The step about interfaces on which forwarding is off.
pub(super) const FORWARDS: &str = "the node forwards packets";
/// The step that shows whether the Service is programmed on a node.
pub(super) const IN_KERNEL: &str = "it is in the kernel of this node";
/// The step about the election of a VIP's owner.
pub(super) const ELECTION: &str = "the election";
/// How a node's sentence about the election begins.
pub(super) const THIS_NODE: &str = "this node ";
/// The step about the BGP routes that a node advertises.
pub(super) const BGP: &str = "BGP";
/// The step about an announcement that does not fit the subnet of its address.
pub(super) const SUBNET: &str = "clients find the address";
/// The step about `rp_filter`.
pub(super) const REVERSE_PATH: &str = "the announcing node takes the client's packets";
/// The step about who answers for externalIPs.
pub(super) const EXTERNAL_IPS: &str = "a node answers for its externalIPs";
/// The step about the targets of direct forwarding.
pub(super) const DIRECT: &str = "direct forwarding";
/// The step about endpoints on nodes that cannot be reached.
pub(super) const LEFT_OUT: &str = "the nodes of its endpoints answer";
/// The step about the timeout of idle connections.
pub(super) const IDLE: &str = "idle TCP connections";

/// The steps that only a node can check, and that a cluster's explanation quotes.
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
