//! The reuse delay: an address that a Service gave up rests before another one gets it. Clients, DNS records and firewall rules may
//! still know it as the old Service's.
//!
//! A pass puts all addresses of its Services to rest before it places any, and wakes those that are still held at its end.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::AddressRange;

use crate::pool::Pools;
use crate::pool::range::next;

/// The most addresses that are taken over from another allocator.
const MOST_RECALLED: usize = 1 << 17;

/// Until when an address rests, and the Service that may have it back before.
type Rest = (Instant, Option<ObjectKey>);

/// The addresses that rest.
#[derive(Debug, Default)]
pub(super) struct Resting {
    /// `None`: the allocator has no clock, and nothing rests.
    now: Option<Instant>,
    all: BTreeMap<IpAddr, Rest>,
    /// No rest ends before this.
    next: Option<Instant>,
    /// Addresses that may have been given up since the last pass.
    left: Vec<(IpAddr, Option<ObjectKey>)>,
    /// Addresses that the current pass put to rest.
    new: Vec<IpAddr>,
}

impl Resting {
    /// Sets the clock. Returns whether a rest has ended.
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

    /// When a rest may end next.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next
    }

    /// Notes that a Service may give these addresses up.
    pub(super) fn leave(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        self.left
            .extend(ips.iter().map(|ip| (*ip, Some(key.clone()))));
    }

    /// Notes addresses that were held or resting under another allocator.
    pub(super) fn recall(&mut self, ranges: &[AddressRange]) {
        let each = ranges.iter().flat_map(|range| {
            let from = std::iter::successors(Some(range.first), |ip| next(*ip));
            from.take_while(|ip| *ip <= range.last)
        });
        self.left
            .extend(each.take(MOST_RECALLED).map(|ip| (ip, None)));
    }

    /// Lets what was noted rest for the delay of its pool.
    pub(super) fn begin(&mut self, pools: &Pools) {
        for (ip, key) in std::mem::take(&mut self.left) {
            if let Some(until) = self.end_of_rest(ip, pools) {
                self.all.insert(ip, (until, key));
                self.new.push(ip);
            }
        }
    }

    /// Ends a pass: what is still held does not rest.
    pub(super) fn end(&mut self, is_held: impl Fn(IpAddr) -> bool) {
        for ip in std::mem::take(&mut self.new) {
            if is_held(ip) {
                self.all.remove(&ip);
            } else if let Some((until, _)) = self.all.get(&ip) {
                self.next = Some(self.next.map_or(*until, |next| next.min(*until)));
            }
        }
    }

    /// Follows a change of the pools: no rest lasts longer than the delay that its pool has now.
    pub(super) fn shorten(&mut self, pools: &Pools) {
        for (ip, (until, key)) in std::mem::take(&mut self.all) {
            let latest = match pools.containing(ip) {
                Some(_) => self.end_of_rest(ip, pools),
                // Its pool may be back in a moment.
                None => Some(until),
            };
            self.all
                .extend(latest.map(|latest| (ip, (until.min(latest), key))));
        }
        self.next = self.all.values().map(|(until, _)| *until).min();
    }

    fn end_of_rest(&self, ip: IpAddr, pools: &Pools) -> Option<Instant> {
        let delay = pools.containing(ip)?.reuse_delay;
        self.now?.checked_add(delay).filter(|_| !delay.is_zero())
    }

    /// Suspends the rest of these addresses, until they are given to [`Resting::resume`].
    pub(super) fn suspend(&mut self, ips: impl Iterator<Item = IpAddr>) -> Vec<(IpAddr, Rest)> {
        ips.filter_map(|ip| self.all.remove_entry(&ip)).collect()
    }

    pub(super) fn resume(&mut self, rests: Vec<(IpAddr, Rest)>) {
        self.all.extend(rests);
    }

    /// Whether the address rests, and was not this Service's.
    pub(super) fn bars(&self, ip: IpAddr, key: &ObjectKey) -> bool {
        let rest = self.all.get(&ip);
        rest.is_some_and(|(_, had)| had.as_ref() != Some(key))
    }

    /// The addresses of a range that rest.
    pub(super) fn within(&self, range: &AddressRange) -> impl Iterator<Item = IpAddr> {
        self.all.range(range.first..=range.last).map(|(ip, _)| *ip)
    }
}
