//! The reuse delay: a released VIP cools down before another Service gets it, because clients, DNS records and firewall rules may still
//! associate it with the old Service.
//!
//! An allocation pass starts a cooldown for every VIP of its Services before assigning any, and cancels it for the VIPs that are still
//! assigned at the end.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::{Family, ObjectKey};

use super::index::Index;
use crate::pool::Pools;
use crate::pool::range::next;

/// The maximum number of recently used IPs restored from a previous allocator.
const MAX_RECALLED_ADDRESSES: usize = 1 << 17;
/// The maximum number of ranges whose reuse delay is remembered.
const MAX_REMEMBERED_RANGES: usize = 1 << 14;

/// When a released VIP's reuse delay ends, and the Services that had the VIP and may reclaim it earlier.
type Cooldown = (Instant, Vec<ObjectKey>);

/// The released VIPs that other Services cannot get until the pool's reuse delay ends.
#[derive(Debug, Default)]
pub(super) struct Cooldowns {
    /// The current time. `None` if the clock was never set, which disables VIP reuse delays.
    now: Option<Instant>,
    all: BTreeMap<IpAddr, Cooldown>,
    /// The earliest time at which a VIP's reuse delay can end.
    next: Option<Instant>,
    /// IPs that may have been released since the last allocation pass, each with its previous holder.
    left: Vec<(IpAddr, Option<ObjectKey>)>,
    /// The VIPs whose reuse delay began in this allocation pass, each with its previous Service.
    new: Vec<(IpAddr, Option<ObjectKey>)>,
    /// The reuse delay of each range, including ranges removed from their pool, which may be added again.
    delays: BTreeMap<AddressRange, Duration>,
}

impl Cooldowns {
    /// Sets the clock. Returns true if any VIP's reuse delay has ended.
    pub(super) fn advance(&mut self, now: Instant) -> bool {
        self.now = Some(now);
        if self.next.is_none_or(|next| now < next) {
            return false;
        }
        let before = self.all.len();
        self.all.retain(|_, (until, _)| now < *until);
        self.next = self.all.values().map(|(until, _)| *until).min();
        self.all.len() < before
    }

    /// The earliest time at which a VIP's reuse delay can end.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next
    }

    /// Records that the Service `key` might be giving up the VIPs `ips`, so that the next allocation pass starts their reuse delay.
    pub(super) fn leave(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        self.left
            .extend(ips.iter().map(|ip| (*ip, Some(key.clone()))));
    }

    /// Records the VIPs that were assigned or in their reuse delay under the previous allocator, so that the delay survives a restart.
    pub(super) fn recall(&mut self, ranges: &[AddressRange]) {
        let each = ranges.iter().flat_map(|range| {
            let from = std::iter::successors(Some(range.first), |ip| next(*ip));
            from.take_while(|ip| *ip <= range.last)
        });
        self.left
            .extend(each.take(MAX_RECALLED_ADDRESSES).map(|ip| (ip, None)));
    }

    /// Starts the pool's reuse delay for each VIP that may have been released since the last allocation pass.
    pub(super) fn begin(&mut self, pools: &Pools) {
        for (ip, key) in std::mem::take(&mut self.left) {
            if let Some(until) = self.end_of_cooldown(ip, pools) {
                let (end, had) = self.all.entry(ip).or_insert((until, Vec::new()));
                *end = until;
                had.extend(key.clone().filter(|key| !had.contains(key)));
                self.new.push((ip, key));
            }
        }
    }

    /// Ends an allocation pass, cancelling the reuse delay of each IP that its Service still holds.
    pub(super) fn end(&mut self, index: &Index, pools: &Pools) {
        for (ip, key) in std::mem::take(&mut self.new) {
            let Some((until, had)) = self.all.get_mut(&ip) else {
                continue;
            };
            had.retain(|key| !index.is_holder(ip, key));
            if had.is_empty() && index.holds(ip) {
                self.all.remove(&ip);
                continue;
            }
            self.next = Some(self.next.map_or(*until, |next| next.min(*until)));
            if let Some((key, pool)) = key.zip(pools.containing(ip)) {
                self.limit(key.namespace(), pool, index);
            }
        }
    }

    /// Limits how many VIPs released by `namespace` are withheld from reuse, to the namespace's quota in `pool`. Otherwise one Service
    /// could exhaust the pool by changing its VIP repeatedly.
    fn limit(&mut self, namespace: &str, pool: &IpAddressPool, index: &Index) {
        let Some(most) = pool.quota(namespace) else {
            return;
        };
        for family in Family::ALL {
            let ranges = pool.ranges.iter().filter(|r| Family::of(r.first) == family);
            let all = ranges.flat_map(|r| self.all.range(r.first..=r.last));
            let is_its = |had: &[ObjectKey]| had.iter().any(|key| key.namespace() == namespace);
            let its = all.filter(|(ip, (_, had))| is_its(had) && !index.holds(**ip));
            let mut its: Vec<(Instant, IpAddr)> =
                its.map(|(ip, (until, _))| (*until, *ip)).collect();
            its.sort_unstable();
            for (_, ip) in its.into_iter().rev().skip(most as usize) {
                if let Some(((until, _), now)) = self.all.get_mut(&ip).zip(self.now) {
                    *until = now;
                    self.next = Some(now);
                }
            }
        }
    }

    /// After a pool change, shortens each released VIP's remaining reuse delay to at most the delay that its pool now sets.
    pub(super) fn shorten(&mut self, pools: &Pools) {
        if self.delays.len() > MAX_REMEMBERED_RANGES {
            self.delays.clear();
        }
        for pool in pools.iter() {
            for range in &pool.ranges {
                match pool.reuse_delay {
                    Duration::ZERO => self.delays.remove(range),
                    delay => self.delays.insert(*range, delay),
                };
            }
        }
        for (ip, (until, had)) in std::mem::take(&mut self.all) {
            let latest = self.end_of_cooldown(ip, pools);
            self.all
                .extend(latest.map(|latest| (ip, (until.min(latest), had))));
        }
        self.next = self.all.values().map(|(until, _)| *until).min();
    }

    fn end_of_cooldown(&self, ip: IpAddr, pools: &Pools) -> Option<Instant> {
        let former = || self.delays.iter().find(|(range, _)| range.contains(ip));
        let delay = match pools.containing(ip) {
            Some(pool) => pool.reuse_delay,
            None => *former()?.1,
        };
        self.now?.checked_add(delay).filter(|_| !delay.is_zero())
    }

    /// Removes and returns the reuse delays of `ips`. [`Cooldowns::resume`] restores them.
    pub(super) fn suspend(&mut self, ips: impl Iterator<Item = IpAddr>) -> Vec<(IpAddr, Cooldown)> {
        ips.filter_map(|ip| self.all.remove_entry(&ip)).collect()
    }

    pub(super) fn resume(&mut self, cooldowns: Vec<(IpAddr, Cooldown)>) {
        self.all.extend(cooldowns);
    }

    /// Whether `ip` is in its reuse delay and the Service is not one of its previous holders.
    pub(super) fn bars(&self, ip: IpAddr, key: &ObjectKey) -> bool {
        let cooldown = self.all.get(&ip);
        cooldown.is_some_and(|(_, had)| !had.contains(key))
    }

    /// The IPs in `range` that are in their reuse delay.
    pub(super) fn within(&self, range: &AddressRange) -> impl Iterator<Item = IpAddr> {
        self.all.range(range.first..=range.last).map(|(ip, _)| *ip)
    }
}
