//! The Node: its IPs, pod CIDRs and labels, and the conditions that exclude it from load balancing.

use std::net::IpAddr;

use crate::Labels;
use ipnet::IpNet;

/// A Node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Node {
    /// `metadata.name`.
    pub name: String,
    /// `metadata.uid`; empty if it has none.
    pub uid: String,
    /// `metadata.labels`.
    pub labels: Labels,
    /// `status.addresses` of type InternalIP, in order.
    pub internal_ips: Vec<IpAddr>,
    /// `status.addresses` of type ExternalIP, in order.
    pub external_ips: Vec<IpAddr>,
    /// `spec.podCIDRs`.
    pub pod_cidrs: Vec<IpNet>,
    /// Condition `NetworkUnavailable` is True.
    pub network_unavailable: bool,
    /// Condition `Ready` is False or Unknown.
    pub unready: bool,
    /// Label `node.kubernetes.io/exclude-from-external-load-balancers` is set (any value).
    pub excluded: bool,
    /// `metadata.deletionTimestamp` is set, or the node carries the taint `ToBeDeletedByClusterAutoscaler` or
    /// `node.kubernetes.io/out-of-service`.
    pub leaving: bool,
    /// True if the node is either drained (`ferrolb.io/drain: "true"`) or cordoned (`spec.unschedulable`). A drain moves all VIPs that
    /// other nodes can take; a cordon moves only the layer 2 VIPs whose connections survive a move.
    pub draining: bool,
    /// The annotation `ferrolb.io/rebalance`: VIPs are rebalanced across all nodes until this Unix time in seconds.
    pub rebalance_until: Option<i64>,
    /// Label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
}

/// An in-memory key in [`Node::labels`] that records the `ferrolb.io/drain` annotation, because a new `Node` field would break the public
/// API. The key is invalid in Kubernetes, so no real label has it.
const DRAINED: &str = "annotation:ferrolb.io/drain";

impl Node {
    /// Records the annotation `ferrolb.io/drain`. Internal.
    #[doc(hidden)]
    pub fn set_drained(&mut self) {
        self.draining = true;
        let labels = self.labels.iter().chain([(DRAINED, "true")]);
        self.labels = labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
    }

    /// Whether the node has the annotation `ferrolb.io/drain: "true"`. False for a node that is only cordoned. Internal.
    #[doc(hidden)]
    pub fn is_drained(&self) -> bool {
        self.labels.get(DRAINED).is_some()
    }
}
