//! Resolves conflicts between Services that claim the same frontend (IP, port and protocol).
//!
//! The address type decides first: ClusterIP, then load-balancer IP or NodePort, then `externalIPs`. At equal rank, the
//! oldest Service wins: the lower creation time, then the lower uid. Objects from files may have neither. One without a creation
//! time comes after those that have one. Without creation times, the arrival order counts. The name decides only between
//! Services that appeared in a directory at the same moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::small_set::SmallSet;
use ferrolb_api::view::Service;
use litemap::LiteMap;

use super::fronts::FrontRequest;
use super::{FrontKey, Reach};

/// The age of a Service. Older Services sort first.
fn age(service: &Service) -> impl Ord + '_ {
    let arrival = service.arrival.map_or(u32::MAX, u32::from);
    (
        service.created.is_none(),
        service.created,
        arrival,
        &service.uid,
    )
}

#[derive(Debug, Clone)]
struct Claim {
    service: Arc<Service>,
    /// The frontends (IP, port and protocol) that the Service requests, sorted, each with its address type.
    keys: LiteMap<FrontKey, Reach>,
}

/// The frontends (IP, port and protocol) that each Service claims.
#[derive(Debug, Clone, Default)]
pub(super) struct Claims {
    services: BTreeMap<ObjectKey, Claim>,
    /// The Services that request each frontend (IP, port and protocol). There is almost always only one.
    keys: BTreeMap<FrontKey, SmallSet<ObjectKey>>,
}

impl Claims {
    /// The Service that gets a frontend (IP, port and protocol) among all that request it, and the address type for
    /// which it uses the frontend.
    pub(super) fn holder(&self, key: &FrontKey) -> Option<(&ObjectKey, Reach)> {
        let all = self.keys.get(key)?.into_iter();
        let ranked = all.filter_map(|name| {
            let claim = self.services.get(name)?;
            let reach = *claim.keys.get(key)?;
            Some((reach.rank(), age(&claim.service), name, reach))
        });
        let (.., name, reach) = ranked.min()?;
        Some((name, reach))
    }

    /// Replaces the frontends (IP, port and protocol) that a Service requests. Adds to `affected` the other Services that win or lose a
    /// frontend as a result, or now lose it to a different Service.
    pub(super) fn set(
        &mut self,
        key: &ObjectKey,
        new: Option<(&Arc<Service>, &[Vec<FrontRequest>])>,
        affected: &mut BTreeSet<ObjectKey>,
    ) {
        let new = new.map(|(service, requests)| {
            let wanted = requests.iter().flatten().filter(|w| w.refused.is_none());
            let mut keys: Vec<_> = wanted.map(|w| (w.key, w.reach)).collect();
            keys.sort_unstable();
            keys.shrink_to_fit();
            Claim {
                service: Arc::clone(service),
                // The unchecked constructor is safe: the keys are sorted, and `requests` never accepts the same IP,
                // port and protocol twice.
                keys: LiteMap::from_sorted_store_unchecked(keys),
            }
        });
        let old = self.services.get(key);
        let empty = LiteMap::new();
        let [before, after] = [old, new.as_ref()].map(|claim| claim.map_or(&empty, |c| &c.keys));
        let both = old.zip(new.as_ref());
        let older = both.is_some_and(|(old, new)| age(&old.service) != age(&new.service));
        let concerned = |from: &LiteMap<FrontKey, Reach>, to: &LiteMap<FrontKey, Reach>| {
            let differ = from.iter().filter(|(k, r)| older || to.get(k) != Some(r));
            differ.map(|(k, _)| *k).collect::<Vec<_>>()
        };
        let mut keys = concerned(before, after);
        keys.extend(concerned(after, before));
        keys.sort_unstable();
        keys.dedup();
        let holders: Vec<Option<ObjectKey>> = keys.iter().map(|k| self.contested(k, key)).collect();
        for front in &keys {
            if after.contains_key(front) {
                self.keys.entry(*front).or_default().insert(key.clone());
            } else if let Some(claims) = self.keys.get_mut(front) {
                claims.remove(key);
                if claims.is_empty() {
                    self.keys.remove(front);
                }
            }
        }
        match new.filter(|new| !new.keys.is_empty()) {
            Some(new) => drop(self.services.insert(key.clone(), new)),
            None => drop(self.services.remove(key)),
        }
        for (front, before) in keys.iter().zip(holders) {
            if self.contested(front, key) != before
                && let Some(all) = self.keys.get(front)
            {
                affected.extend(all.into_iter().filter(|name| *name != key).cloned());
            }
        }
    }

    /// The Service that gets the IP, port and protocol `front`. `None` unless a Service other than `than` requests that frontend.
    fn contested(&self, front: &FrontKey, than: &ObjectKey) -> Option<ObjectKey> {
        let all = self.keys.get(front)?;
        if all.into_iter().all(|name| name == than) {
            return None;
        }
        self.holder(front).map(|(name, _)| name.clone())
    }
}
