//! The pools and their advertisements. Pure.
//!
//! A changed pool may leave out an address that a Service still has. The allocator gives that Service another address, which takes a
//! moment, or as long as the pools are full or the controller is away. Clients use the old address until then. So such an address
//! still belongs to the pool that the Service got it from, on every node, and can fail over. The Service
//! names that pool. If the pool is gone or nothing names it, the pools from before the change remain in force ([`PreviousPools`]); a node that
//! starts after the change does not know them. All else that decides on an announcement applies as usual.
//!
//! An address that somebody wrote into a status by hand has never been in a pool, so nothing remains in force for it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::crd::{IpAddressPool, L2Advertisement};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::small_set::SmallSet;

/// All pools and advertisements.
#[derive(Clone, Debug, Default)]
pub(super) struct Pools {
    pools: ferrolb_api::pools::Pools,
    advertisements: BTreeMap<ObjectKey, Arc<L2Advertisement>>,
}

/// A pool, with the advertisements from the same source: CRDs or the legacy ConfigMap.
#[derive(Debug)]
pub(crate) struct PoolInForce<'a> {
    pub(crate) pool: &'a Arc<IpAddressPool>,
    pub(crate) is_legacy: bool,
    pub(crate) advertisements: Vec<&'a L2Advertisement>,
}

impl Pools {
    /// Applies a change to a pool, an advertisement or the legacy ConfigMap.
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Upsert(Object::L2Advertisement(new)) => {
                _ = self.advertisements.insert(new.key.clone(), new)
            }
            Change::Remove(Kind::L2Advertisement, key) => _ = self.advertisements.remove(&key),
            change => _ = self.pools.apply(&change),
        }
    }

    /// The pool of an address.
    pub(super) fn of(&self, address: IpAddr) -> Option<PoolInForce<'_>> {
        self.pools.of(address).map(|found| self.advertised(found))
    }

    /// The pool of this name.
    pub(super) fn named(&self, name: &str) -> Option<PoolInForce<'_>> {
        let found = self
            .pools
            .iter()
            .find(|(pool, _)| pool.key.name() == name)?;
        Some(self.advertised(found))
    }

    fn advertised<'a>(
        &'a self,
        (pool, is_legacy): (&'a Arc<IpAddressPool>, bool),
    ) -> PoolInForce<'a> {
        let advertisements = match self.pools.legacy().filter(|_| is_legacy) {
            Some(config) => vec![&config.advertisement],
            None => self.advertisements.values().map(AsRef::as_ref).collect(),
        };
        PoolInForce {
            pool,
            is_legacy,
            advertisements,
        }
    }
}

/// The pools from before a change, for each VIP that the change left outside all pools.
#[derive(Clone, Debug, Default)]
pub(super) struct PreviousPools {
    /// The pools when [`PreviousPools::update`] last ran.
    last: Arc<Pools>,
    /// For each VIP left without a pool, the previous pools and the Services that had the VIP then.
    left: BTreeMap<IpAddr, (Arc<Pools>, SmallSet<ObjectKey>)>,
}

impl PreviousPools {
    /// The previous pool of a VIP that is no longer in any pool.
    pub(super) fn of(&self, address: IpAddr) -> Option<PoolInForce<'_>> {
        self.left.get(&address)?.0.of(address)
    }

    /// Applies a pool change, and forgets the VIPs that are in a pool again or that their Services have released. `services` maps each
    /// VIP to its Services. `is_new`: no Service had the VIP before.
    pub(super) fn update(
        &mut self,
        pools: &Arc<Pools>,
        services: &BTreeMap<IpAddr, SmallSet<ObjectKey>>,
        is_new: impl Fn(&IpAddr) -> bool,
    ) {
        self.left.retain(|address, (_, had)| {
            let mut have = services.get(address).into_iter().flatten();
            have.any(|key| had.into_iter().any(|h| h == key)) && pools.of(*address).is_none()
        });
        if Arc::ptr_eq(pools, &self.last) {
            return;
        }
        let last = std::mem::replace(&mut self.last, Arc::clone(pools));
        for (address, keys) in services {
            let left = last.of(*address).is_some() && pools.of(*address).is_none();
            if left && !is_new(address) {
                let now = (Arc::clone(&last), keys.clone());
                self.left.insert(*address, now);
            }
        }
    }
}
