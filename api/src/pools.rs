//! An agent component's copy of the address pools, from IPAddressPools or the legacy ConfigMap.
//!
//! If both kinds exist, the allocator decides which applies, and the agent forwards only that kind.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::ObjectKey;
use crate::change::Change;
use crate::crd::IpAddressPool;
use crate::legacy::LegacyConfig;
use crate::object::{Kind, Object};

/// The address pools from IPAddressPools and the legacy ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pools {
    objects: BTreeMap<ObjectKey, Arc<IpAddressPool>>,
    legacy: Option<Arc<LegacyConfig>>,
    of_legacy: Vec<Arc<IpAddressPool>>,
}

impl Pools {
    /// Applies a change. Returns the old and new versions of the affected pools, or `None` if the changed kind defines no pools.
    pub fn apply(&mut self, change: &Change) -> Option<[Vec<Arc<IpAddressPool>>; 2]> {
        let legacy = match change {
            Change::Upsert(Object::IpAddressPool(pool)) => {
                let old = self.objects.insert(pool.key.clone(), Arc::clone(pool));
                return Some([Vec::from_iter(old), vec![Arc::clone(pool)]]);
            }
            Change::Remove(Kind::IpAddressPool, key) => {
                return Some([Vec::from_iter(self.objects.remove(key)), Vec::new()]);
            }
            Change::Upsert(Object::LegacyConfig(config)) => Some(Arc::clone(config)),
            Change::Remove(Kind::LegacyConfig, _) => None,
            _ => return None,
        };
        let new = Vec::from_iter(
            legacy
                .iter()
                .flat_map(|config| &config.pools)
                .cloned()
                .map(Arc::new),
        );
        self.legacy = legacy;
        Some([std::mem::replace(&mut self.of_legacy, new.clone()), new])
    }

    /// Each pool, and whether it comes from the legacy ConfigMap.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<IpAddressPool>, bool)> {
        let legacy = self.of_legacy.iter().map(|pool| (pool, true));
        self.objects
            .values()
            .map(|pool| (pool, false))
            .chain(legacy)
    }

    /// The first pool that contains `address`, and whether it comes from the legacy ConfigMap.
    pub fn of(&self, address: IpAddr) -> Option<(&Arc<IpAddressPool>, bool)> {
        self.iter().find(|(pool, _)| pool.contains(address))
    }

    /// The legacy MetalLB ConfigMap, if there is one.
    pub fn legacy(&self) -> Option<&LegacyConfig> {
        self.legacy.as_deref()
    }
}
