//! A multimap from IPs to the objects that use them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::owner::Place;
use crate::small_set::SmallSet;

/// The sorted objects that use each IP. An unused IP has no entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Holders<T>(BTreeMap<IpAddr, SmallSet<T>>);

impl<T> Default for Holders<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Ord + Clone> Holders<T> {
    pub(super) fn of(&self, addr: IpAddr) -> impl Iterator<Item = &T> + Clone {
        self.0.get(&addr).into_iter().flatten()
    }

    pub(super) fn contains(&self, addr: IpAddr) -> bool {
        self.0.contains_key(&addr)
    }

    /// Every IP within `span`, paired with each object that uses the IP.
    pub(super) fn within(
        &self,
        span: RangeInclusive<IpAddr>,
    ) -> impl Iterator<Item = (IpAddr, &T)> {
        let entries = self.0.range(span);
        entries.flat_map(|(addr, holders)| holders.into_iter().map(|holder| (*addr, holder)))
    }

    pub(super) fn insert(&mut self, addr: IpAddr, holder: T) {
        self.0.entry(addr).or_default().insert(holder);
    }

    pub(super) fn remove(&mut self, addr: IpAddr, holder: &T) {
        if let Some(holders) = self.0.get_mut(&addr) {
            holders.remove(holder);
            if holders.is_empty() {
                self.0.remove(&addr);
            }
        }
    }

    /// Records that the object `holder` now uses the IPs in `after` instead of those in `before`. Returns the IPs that it gained or lost.
    pub(super) fn update(
        &mut self,
        holder: &T,
        before: &BTreeSet<IpAddr>,
        after: &BTreeSet<IpAddr>,
    ) -> Vec<Place> {
        for addr in before.difference(after) {
            self.remove(*addr, holder);
        }
        for addr in after.difference(before) {
            self.insert(*addr, holder.clone());
        }
        let changed = before.symmetric_difference(after);
        changed.copied().map(Place::Address).collect()
    }
}
