//! L2Advertisement v1beta1: which pools are announced, and from which nodes and interfaces.

use crate::ObjectKey;
use crate::crd::{IpAddressPool, LabelSelector};

/// An entry of `preferredNodeSelectors`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreferredNodes {
    /// How much these nodes are preferred, from 1 to 100. A node that matches several selectors has the sum.
    pub weight: u8,
    /// Selects the preferred nodes.
    pub preference: LabelSelector,
}

/// An L2Advertisement. Lists of selectors are ORed; an empty list restricts nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct L2Advertisement {
    /// Namespace and name.
    pub key: ObjectKey,
    /// The names of the advertised pools. If this and `pool_selectors` are both empty, all pools are advertised.
    pub pools: Vec<String>,
    /// Label selectors for the advertised pools.
    pub pool_selectors: Vec<LabelSelector>,
    /// Nodes that may announce; if empty, all nodes.
    pub node_selectors: Vec<LabelSelector>,
    /// The preferred announcers. Any other eligible node announces if no preferred node can.
    pub preferred_nodes: Vec<PreferredNodes>,
    /// Interfaces to announce on; if empty, ferrolb chooses them by the VIP's subnet.
    pub interfaces: Vec<String>,
    /// Label selectors for the advertised Services; if empty, all Services.
    pub service_selectors: Vec<LabelSelector>,
}

impl L2Advertisement {
    /// Whether the advertisement selects `pool`, by name or by label.
    pub fn selects(&self, pool: &IpAddressPool) -> bool {
        pool.is_selected_by(&self.pools, &self.pool_selectors)
    }
}
