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
use ferrolb_api::crd::{IpAddressPool, L2Advertisement};
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::small_set::SmallSet;

/// All pools and advertisements.
#[derive(Clone, Debug, Default)]
pub(super) struct Pools {
    pools: BTreeMap<ObjectKey, Arc<IpAddressPool>>,
    advertisements: BTreeMap<ObjectKey, Arc<L2Advertisement>>,
    legacy: BTreeMap<ObjectKey, Arc<LegacyConfig>>,
}

impl Pools {
    /// Adds or replaces a pool, an advertisement or a legacy configuration.
    pub(super) fn insert(&mut self, object: Object) {
        match object {
            Object::IpAddressPool(new) => _ = self.pools.insert(new.key.clone(), new),
            Object::L2Advertisement(new) => _ = self.advertisements.insert(new.key.clone(), new),
            Object::LegacyConfig(new) => _ = self.legacy.insert(new.key.clone(), new),
            _ => {}
        }
    }

    /// Removes one. Returns whether it was there.
    pub(super) fn remove(&mut self, kind: Kind, key: &ObjectKey) -> bool {
        match kind {
            Kind::IpAddressPool => self.pools.remove(key).is_some(),
            Kind::L2Advertisement => self.advertisements.remove(key).is_some(),
            Kind::LegacyConfig => self.legacy.remove(key).is_some(),
            _ => false,
        }
    }

    /// The pool of an address, with the advertisements from the same kind of configuration.
    pub(super) fn of(&self, address: IpAddr) -> Option<(&IpAddressPool, Vec<&L2Advertisement>)> {
        self.find(|pool| holds(pool, address))
    }

    /// The pool of this name, likewise.
    pub(super) fn named(&self, name: &str) -> Option<(&IpAddressPool, Vec<&L2Advertisement>)> {
        self.find(|p| p.key.name() == name)
    }

    fn find(
        &self,
        wanted: impl Fn(&IpAddressPool) -> bool,
    ) -> Option<(&IpAddressPool, Vec<&L2Advertisement>)> {
        let holds = |p: &&IpAddressPool| wanted(p);
        // If two pools have the same name, the allocator ignores the younger one.
        let older = |p: &&IpAddressPool| {
            let mut legacy = self.legacy.values().flat_map(|c| &c.pools);
            legacy.any(|l| l.key.name() == p.key.name() && l.seniority(true) < p.seniority(false))
        };
        let pools = self.pools.values().map(AsRef::as_ref);
        let mut pools = pools.filter(holds);
        if let Some(pool) = pools.find(|p| !older(p)) {
            let advertisements = self.advertisements.values();
            return Some((pool, advertisements.map(AsRef::as_ref).collect()));
        }
        // The legacy configuration itself defines how its pools are announced.
        let younger = |l: &&IpAddressPool| {
            let mut pools = self.pools.values();
            pools.any(|p| p.key.name() == l.key.name() && p.seniority(false) < l.seniority(true))
        };
        self.legacy.values().find_map(|c| {
            let mut pools = c.pools.iter().filter(holds);
            Some((pools.find(|l| !younger(l))?, vec![&c.advertisement]))
        })
    }
}

/// Whether a range of the pool contains the address.
pub(super) fn holds(pool: &IpAddressPool, address: IpAddr) -> bool {
    let mut ranges = pool.ranges.iter();
    ranges.any(|r| (r.first..=r.last).contains(&address))
}

/// The pools from before a change, for each address that the change left without one.
#[derive(Clone, Debug, Default)]
pub(super) struct PreviousPools {
    /// The pools when [`PreviousPools::update`] last ran.
    last: Arc<Pools>,
    /// With the Services that had the address then.
    left: BTreeMap<IpAddr, (Arc<Pools>, SmallSet<ObjectKey>)>,
}

impl PreviousPools {
    /// The pool that last contained an address which is in none.
    pub(super) fn of(&self, address: IpAddr) -> Option<(&IpAddressPool, Vec<&L2Advertisement>)> {
        self.left.get(&address)?.0.of(address)
    }

    /// Takes in a change of the pools, and forgets the addresses that are in a pool again or that their Services have no more.
    /// `services`: those of each address. `is_new`: no Service had the address before.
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
