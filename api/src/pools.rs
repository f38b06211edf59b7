//! The pools that a part of a node has been given, from IPAddressPools or from the old ConfigMap.
//!
//! Which of the two kinds counts if both exist is the allocator's decision. The node passes only that kind on.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::ObjectKey;
use crate::change::Change;
use crate::crd::IpAddressPool;
use crate::legacy::LegacyConfig;
use crate::object::{Kind, Object};

/// All pools.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pools {
    objects: BTreeMap<ObjectKey, Arc<IpAddressPool>>,
    legacy: Option<Arc<LegacyConfig>>,
    of_legacy: Vec<Arc<IpAddressPool>>,
}

impl Pools {
    /// Takes in a change. Returns the old and the new form of the pools that it concerns, or `None` if it is about another kind.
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

    /// Each pool, and whether it is one of the old ConfigMap.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<IpAddressPool>, bool)> {
        let legacy = self.of_legacy.iter().map(|pool| (pool, true));
        self.objects
            .values()
            .map(|pool| (pool, false))
            .chain(legacy)
    }

    /// The first pool that contains an address, and whether it is of the old ConfigMap.
    pub fn of(&self, address: IpAddr) -> Option<(&Arc<IpAddressPool>, bool)> {
        self.iter().find(|(pool, _)| pool.contains(address))
    }

    /// The old ConfigMap.
    pub fn legacy(&self) -> Option<&LegacyConfig> {
        self.legacy.as_deref()
    }
}
