//! The proxy's view of the address pools.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::change::Change;
use ferrolb_api::crd::pool::{AddressRange, IpAddressPool};
use ferrolb_api::forwarding::Forwarding;
use ferrolb_api::ownership::Place;
use ipnet::IpNet;

/// The ranges of all pools.
#[derive(Debug, Clone, Default)]
pub(super) struct Pools(ferrolb_api::pools::Pools);

impl Pools {
    /// Applies a pool change. Returns the ranges that were added or removed, or whose forwarding method changed.
    pub(super) fn apply(&mut self, change: &Change) -> Vec<Place> {
        let used = |all: Vec<Arc<IpAddressPool>>| {
            Vec::from_iter(
                all.iter()
                    .map(|pool| (pool.ranges.clone(), pool.forwarding)),
            )
        };
        let [old, new] = self.0.apply(change).unwrap_or_default().map(used);
        if old == new {
            return Vec::new();
        }
        old.iter()
            .chain(&new)
            .flat_map(|(ranges, _)| ranges)
            .flat_map(AddressRange::nets)
            .map(Place::Range)
            .collect()
    }

    /// Whether a pool contains an address.
    pub(super) fn contains(&self, addr: IpAddr) -> bool {
        self.0.of(addr).is_some()
    }

    /// The forwarding method configured on the pool that contains `addr`.
    pub(super) fn forwarding(&self, addr: IpAddr) -> Option<Forwarding> {
        self.0
            .iter()
            .find_map(|(pool, _)| pool.forwarding.filter(|_| pool.contains(addr)))
    }

    /// The CIDRs of all pools.
    pub(super) fn nets(&self) -> impl Iterator<Item = IpNet> {
        self.0
            .iter()
            .flat_map(|(pool, _)| &pool.ranges)
            .flat_map(AddressRange::nets)
    }
}
