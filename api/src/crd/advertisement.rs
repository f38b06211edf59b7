//! L2Advertisement v1beta1: which pools are announced, and from which nodes and interfaces.

use crate::ObjectKey;
use crate::crd::{IpAddressPool, LabelSelector};

/// One of `preferredNodeSelectors`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreferredNodes {
    /// How much these nodes are preferred, from 1 to 100. A node that matches several selectors has the sum.
    pub weight: u8,
    /// The nodes.
    pub preference: LabelSelector,
}

/// An L2Advertisement. Lists of selectors are ORed; an empty list restricts nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct L2Advertisement {
    /// Namespace and name.
    pub key: ObjectKey,
    /// Pools by name. If this and `pool_selectors` are both empty, all pools.
    pub pools: Vec<String>,
    /// Pools by label.
    pub pool_selectors: Vec<LabelSelector>,
    /// Nodes that may announce; if empty, all nodes.
    pub node_selectors: Vec<LabelSelector>,
    /// Nodes that are better than others. Any node that may announce does so if no better one can.
    pub preferred_nodes: Vec<PreferredNodes>,
    /// Interfaces to announce on; if empty, all interfaces.
    pub interfaces: Vec<String>,
    /// Services by label; if empty, all Services.
    pub service_selectors: Vec<LabelSelector>,
}

impl L2Advertisement {
    /// Whether it selects this pool, by name or by label.
    pub fn selects(&self, pool: &IpAddressPool) -> bool {
        pool.is_selected_by(&self.pools, &self.pool_selectors)
    }
}
