//! Tracks which pool ranges still have an unassigned IP, so that a search can skip the full ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::Family;
use ferrolb_api::crd::{AddressRange, IpAddressPool};

use crate::pool::Pools;
use crate::pool::range::{Runs, is_buggy, next, previous};

/// Identifies a range by its pool's first IP, its family, and its index in the pool.
type Position = (IpAddr, Family, usize);

/// The ranges of all pools, and which of them are not full.
#[derive(Debug, Default)]
pub(super) struct Vacancies {
    /// First IP -> last IP and position of each range, after trimming the ends that `avoidBuggyIPs` excludes.
    ranges: BTreeMap<IpAddr, (IpAddr, Position)>,
    vacant: BTreeSet<Position>,
}

impl Vacancies {
    /// Starts with every range of `pools` marked as having free IPs.
    pub(super) fn new(pools: &Pools) -> Self {
        let mut all = Self::default();
        for pool in pools.iter() {
            for (index, range) in pool.ranges.iter().enumerate() {
                let position = (pool.ranges[0].first, Family::of(range.first), index);
                if let Some(AddressRange { first, last }) = given(pool, range) {
                    all.ranges.insert(first, (last, position));
                    all.vacant.insert(position);
                }
            }
        }
        all
    }

    /// Updates whether the pool range that contains `ip` is full, after `ip` was added to or removed from the assigned IPs in `taken`.
    pub(super) fn update(&mut self, ip: IpAddr, taken: &Runs) {
        let Some((first, last, position)) = self.range(ip) else {
            return;
        };
        if taken.covers(first, last) {
            self.vacant.remove(&position)
        } else {
            self.vacant.insert(position)
        };
    }

    /// The indexes of a pool's ranges of this family that are not full, in order.
    pub(super) fn of(&self, pool: &IpAddressPool, family: Family) -> impl Iterator<Item = usize> {
        let pool = pool.ranges.first().map(|range| range.first).into_iter();
        let vacant =
            pool.flat_map(move |p| self.vacant.range((p, family, 0)..=(p, family, usize::MAX)));
        vacant.map(|(.., index)| *index)
    }

    /// The index in `pool.ranges` of the range that contains `ip`.
    pub(super) fn index(&self, pool: &IpAddressPool, ip: IpAddr) -> Option<usize> {
        let (.., (of, _, index)) = self.range(ip)?;
        (of == pool.ranges.first()?.first).then_some(index)
    }

    fn range(&self, ip: IpAddr) -> Option<(IpAddr, IpAddr, Position)> {
        let (first, (last, position)) = self.ranges.range(..=ip).next_back()?;
        (ip <= *last).then_some((*first, *last, *position))
    }
}

/// Trims the IPs that `avoidBuggyIPs` excludes from both ends of `range`. Otherwise a /24 would never be full.
fn given(pool: &IpAddressPool, range: &AddressRange) -> Option<AddressRange> {
    let good = |ip: &IpAddr| !(pool.avoid_buggy_ips && is_buggy(*ip));
    let first = std::iter::successors(Some(range.first), |ip| next(*ip)).find(good)?;
    let last = std::iter::successors(Some(range.last), |ip| previous(*ip)).find(good)?;
    (first <= last).then_some(AddressRange { first, last })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ip, pool, put_pool, state};

    #[test]
    fn a_range_is_left_out_while_all_that_it_gives_is_taken() {
        let mut lan = pool(
            "lan",
            "10.0.1.0-10.0.1.1,fd00::1-fd00::1,10.0.0.254-10.0.0.255",
        );
        lan.avoid_buggy_ips = true;
        let state = state("", [put_pool(lan.clone())]);
        let (mut vacancies, mut taken) = (Vacancies::new(state.pools()), Runs::default());
        let mut after = |address: &str, is_taken: bool| {
            if is_taken {
                taken.insert(ip(address))
            } else {
                taken.remove(ip(address))
            }
            vacancies.update(ip(address), &taken);
            vacancies.of(&lan, Family::V4).collect::<Vec<_>>()
        };
        assert_eq!(after("fd00::1", true), [0, 2]);
        assert_eq!(after("10.0.1.1", true), [2]);
        assert_eq!(after("10.0.0.254", true), [0; 0]);
        assert_eq!(after("10.0.1.1", false), [0]);
    }
}
