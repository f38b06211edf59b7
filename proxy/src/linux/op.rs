//! The changes that the link, IPVS and nftables clients apply. Each client skips the operations of the others.

use std::net::{IpAddr, SocketAddr};

use super::ipvs::{RealServer, VirtualServer, VirtualServerId};
use super::nft::rule::Element;

/// One change to the kernel. The operations of a batch are applied in order; those on nftables form one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Add a Service IP to `kube-ipvs0`, with its local route and the node IP as the route's source.
    AddAddress(IpAddr),
    /// Remove a Service IP and its local route.
    DelAddress(IpAddr),
    /// Create a virtual server, or change its scheduler, flags or persistence in place.
    SetVirtualServer(VirtualServer),
    /// Delete a virtual server and its real servers.
    DelVirtualServer(VirtualServerId),
    /// Create a real server, or change its weight or forwarding in place.
    SetRealServer(VirtualServerId, RealServer),
    /// Delete a real server.
    DelRealServer(VirtualServerId, SocketAddr),
    /// Add an element to a set or map of the nftables table.
    AddElement(&'static str, Element),
    /// Delete a set or map element by its key.
    DelElement(&'static str, Element),
}
