//! Gives the proxy or the speaker only the kind of pools that the allocator uses: IPAddressPools, or the old ConfigMap. Pure.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};

type Objects = BTreeMap<(Kind, ObjectKey), Object>;

/// Filters the pool changes for one consumer (the proxy or the speaker), and tracks which pools it has received.
#[derive(Debug, Default)]
pub(crate) struct PoolFilter {
    all: Objects,
    passed: Objects,
    in_force: Option<Kind>,
}

impl PoolFilter {
    /// Rewrites `changes` so that the consumer sees only pools of the kind `in_force`, or all pools if that is `None`.
    pub(crate) fn filter_changes(
        &mut self,
        mut changes: Vec<Change>,
        in_force: Option<Kind>,
    ) -> Vec<Change> {
        let has_pools = |kind| matches!(kind, Kind::IpAddressPool | Kind::LegacyConfig);
        let mut is_stale = self.in_force != in_force;
        self.in_force = in_force;
        for change in changes.extract_if(.., |change| has_pools(change.kind())) {
            is_stale = true;
            match change {
                Change::Upsert(object) => self.all.insert((object.kind(), object.key()), object),
                Change::Remove(kind, key) => self.all.remove(&(kind, key)),
            };
        }
        if !is_stale {
            return changes;
        }
        let mut wanted = self.all.clone();
        // Never filter out a legacy MetalLB ConfigMap that has no pools: it cannot conflict with IPAddressPools, and may define BGP peers.
        let is_neutral = |object: &Object| matches!(object, Object::LegacyConfig(config) if config.pools.is_empty());
        wanted.retain(|(kind, _), object| {
            in_force.is_none_or(|counts| counts == *kind) || is_neutral(object)
        });
        let old = std::mem::replace(&mut self.passed, wanted);
        let new = self
            .passed
            .iter()
            .filter(|(key, object)| old.get(key) != Some(object));
        changes.extend(new.map(|(_, object)| Change::Upsert(object.clone())));
        let gone = old.into_keys().filter(|key| !self.passed.contains_key(key));
        changes.extend(gone.map(|(kind, key)| Change::Remove(kind, key)));
        changes.sort_by_key(Change::rank);
        changes
    }
}

#[cfg(test)]
mod tests {
    use ferrolb_api::crd::IpAddressPool;
    use ferrolb_api::legacy::LegacyConfig;

    use super::*;

    #[test]
    fn the_other_kind_waits_until_it_is_in_force_and_then_comes_in_the_same_step() {
        let key = |name| ObjectKey::new("metallb-system", name);
        let pool = IpAddressPool {
            key: key("lan"),
            ..IpAddressPool::default()
        };
        let config = LegacyConfig::new(key("config"), vec![pool.clone()], Vec::new());
        let [new, old] = [
            Object::IpAddressPool(pool.into()),
            Object::LegacyConfig(config.into()),
        ]
        .map(Change::Upsert);
        let gone = Change::Remove(Kind::LegacyConfig, key("config"));
        let mut filter = PoolFilter::default();
        assert_eq!(
            filter.filter_changes(vec![new.clone(), old.clone()], Some(Kind::LegacyConfig)),
            [old]
        );
        assert_eq!(
            filter.filter_changes(Vec::new(), Some(Kind::LegacyConfig)),
            []
        );
        assert_eq!(
            filter.filter_changes(vec![gone.clone()], Some(Kind::IpAddressPool)),
            [new, gone]
        );
    }
}
