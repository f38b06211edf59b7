//! The ConfigMap of MetalLB 0.9 (`config` key of `metallb-system/config`), as the equivalent pools, advertisements and peers.

use std::sync::Arc;

use crate::ObjectKey;
use crate::crd::bgp::{BgpAdvertisement, BgpObject};
use crate::crd::{IpAddressPool, L2Advertisement};

/// The legacy configuration: its pools, each announced from every node, on layer 2 or by BGP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LegacyConfig {
    /// Namespace and name of the ConfigMap.
    pub key: ObjectKey,
    /// The ConfigMap's pools, in order.
    pub pools: Vec<IpAddressPool>,
    /// The equivalent L2Advertisement: all layer 2 pools, from all nodes.
    pub advertisement: L2Advertisement,
    /// Names of pools that could not be read completely. Each keeps its previous definition until it can be read again.
    pub broken: Vec<String>,
    /// The advertisements of the BGP pools. Each names one pool.
    pub routes: Vec<Arc<BgpAdvertisement>>,
    /// The ConfigMap's BGP peers and BFD profiles.
    pub peering: Vec<BgpObject>,
    /// Whether a BGP peer or BFD profile in the legacy ConfigMap is invalid. Legacy peers have no names by which to find one peer's
    /// previous version, so all peers and profiles then keep their previous versions.
    pub is_peering_broken: bool,
}

impl LegacyConfig {
    /// Creates the legacy MetalLB configuration from its pools.
    pub fn new(key: ObjectKey, pools: Vec<IpAddressPool>, broken: Vec<String>) -> Self {
        let mut config = Self {
            advertisement: L2Advertisement {
                key: key.clone(),
                ..L2Advertisement::default()
            },
            key,
            pools,
            broken,
            ..Self::default()
        };
        config.advertise();
        config
    }

    /// Sets the BGP advertisements. Their pools are no longer announced on layer 2.
    #[must_use]
    pub fn with_routes(mut self, routes: Vec<Arc<BgpAdvertisement>>) -> Self {
        self.routes = routes;
        self.advertise();
        self
    }

    /// Copies the last good definitions of invalid pools and peers from `earlier`, so that a typo does not cost a Service its IP.
    pub fn inherit(&mut self, earlier: &Self) {
        let is_broken = |pool: &&IpAddressPool| self.broken.iter().any(|b| b == pool.key.name());
        let kept: Vec<IpAddressPool> = earlier.pools.iter().filter(is_broken).cloned().collect();
        let replaced = |pool: &IpAddressPool| kept.iter().any(|k| k.key.name() == pool.key.name());
        self.pools.retain(|pool| !replaced(pool));
        let is_kept = |route: &Arc<BgpAdvertisement>| kept.iter().any(|pool| route.selects(pool));
        self.routes.retain(|route| !is_kept(route));
        self.routes.extend(
            earlier
                .routes
                .iter()
                .filter(|route| is_kept(route))
                .cloned(),
        );
        self.pools.extend(kept);
        if self.is_peering_broken && !earlier.peering.is_empty() {
            self.peering.clone_from(&earlier.peering);
        }
        self.advertise();
    }

    /// Lists the legacy ConfigMap's layer 2 pools in its L2Advertisement. An empty list would select every pool, so if there are no layer 2
    /// pools, the list holds one empty name, which matches nothing.
    fn advertise(&mut self) {
        let routed = std::collections::BTreeSet::from_iter(
            self.routes
                .iter()
                .flat_map(|route| &route.pools)
                .map(String::as_str),
        );
        let others = self
            .pools
            .iter()
            .filter(|pool| !routed.contains(pool.key.name()));
        let names: Vec<String> = others.map(|p| p.key.name().to_owned()).collect();
        self.advertisement.pools = if names.is_empty() {
            vec![String::new()]
        } else {
            names
        };
    }
}
