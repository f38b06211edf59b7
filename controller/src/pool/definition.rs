//! Pool definitions as written in IPAddressPools and legacy ConfigMaps, whether active or rejected.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::IpAddressPool;
use ferrolb_api::legacy::LegacyConfig;
use ferrolb_api::object::Kind;

/// A pool as written, with its source object and field for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    /// The IPAddressPool or ConfigMap that defines the pool.
    pub(crate) object: (Kind, ObjectKey),
    /// The path of the field that lists the pool's ranges.
    pub(crate) field: String,
    pub(crate) pool: Arc<IpAddressPool>,
}

/// All pool definitions, by source object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Definitions(BTreeMap<(Kind, ObjectKey), Vec<Definition>>);

impl Definitions {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.0.values().flatten()
    }

    pub(crate) fn set_pool(&mut self, pool: &Arc<IpAddressPool>) {
        let object = (Kind::IpAddressPool, pool.key.clone());
        let definition = Definition {
            object: object.clone(),
            field: "spec.addresses".to_owned(),
            pool: Arc::clone(pool),
        };
        self.0.insert(object, vec![definition]);
    }

    pub(crate) fn set_legacy(&mut self, config: &LegacyConfig) {
        let object = (Kind::LegacyConfig, config.key.clone());
        let definitions = config.pools.iter().enumerate().map(|(i, pool)| Definition {
            object: object.clone(),
            field: format!("data.config.address-pools[{i}].addresses"),
            pool: Arc::new(pool.clone()),
        });
        // A pool that became invalid in the legacy ConfigMap keeps its previous definition, unless a valid pool there has its name.
        let before = self.0.get(&object).into_iter().flatten();
        let lost = |d: &&Definition| {
            let name = d.pool.key.name();
            config.broken.iter().any(|b| b == name)
                && config.pools.iter().all(|p| p.key.name() != name)
        };
        let definitions = definitions.chain(before.filter(lost).cloned()).collect();
        self.0.insert(object, definitions);
    }

    /// Removes an object's pool definitions. Returns whether the object was known.
    pub(crate) fn remove(&mut self, kind: Kind, key: &ObjectKey) -> bool {
        self.0.remove(&(kind, key.clone())).is_some()
    }
}
