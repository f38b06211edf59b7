//! Pool and quota usage.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::ownership::Place;
use serde::Serialize;

use super::cooldown::Cooldowns;
use super::index::Index;
use crate::pool::range::{buggy, is_buggy, next, size};
use crate::state::State;

/// The number of IPs of one family in a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// IPs that are assigned, or available to any Service.
    pub total: u128,
    /// IPs that are assigned to Services.
    pub in_use: u128,
}

/// A pool's IP counts, by family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The pool's total and assigned IPv4 addresses.
    pub v4: Count,
    /// The pool's total and assigned IPv6 addresses.
    pub v6: Count,
}

impl Usage {
    /// Sums a count over both families, as the floating-point number that metrics need.
    pub fn sum(&self, of: impl Fn(&Count) -> u128) -> f64 {
        of(&self.v4) as f64 + of(&self.v6) as f64
    }
}

/// A namespace's quota in a pool, and its usage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Quota {
    /// The namespace that the pool's quota applies to.
    pub namespace: String,
    /// The maximum number of IPs per family that the namespace may get from the pool.
    pub limit: u32,
    /// The number of IPv4 addresses assigned to the namespace's Services.
    #[serde(rename = "assignedIPv4")]
    pub assigned_v4: u32,
    /// The number of IPv6 addresses assigned to the namespace's Services.
    #[serde(rename = "assignedIPv6")]
    pub assigned_v6: u32,
}

/// The quota usage of each namespace that the pool lists or that holds its IPs, sorted by namespace.
pub(super) fn quotas(pool: &IpAddressPool, index: &Index) -> Vec<Quota> {
    let named = pool.quota.iter().filter(|(name, _)| name != "*");
    let mut all: BTreeMap<&str, [u32; 2]> = named.map(|(name, _)| (&**name, [0; 2])).collect();
    let namespaces = index.namespaces();
    for (namespace, held) in namespaces.filter(|(name, _)| pool.quota(name).is_some()) {
        for ip in held.filter(|ip| pool.ranges.iter().any(|r| r.contains(*ip))) {
            all.entry(namespace).or_default()[usize::from(ip.is_ipv6())] += 1;
        }
    }
    let quota = |(namespace, [assigned_v4, assigned_v6]): (&str, [u32; 2])| {
        Some(Quota {
            namespace: namespace.to_owned(),
            limit: pool.quota(namespace)?,
            assigned_v4,
            assigned_v6,
        })
    };
    all.into_iter().filter_map(quota).collect()
}

/// The usage of each pool, by name.
pub(super) fn of_pools(
    state: &State,
    index: &Index,
    cooldowns: &Cooldowns,
) -> BTreeMap<String, Usage> {
    let of_range = |range: &AddressRange, avoids: bool| {
        let all = given(range, avoids);
        Count {
            total: all.saturating_sub(withheld(range, avoids, state, index, cooldowns)),
            in_use: index.taken(range.first, range.last),
        }
    };
    let of_pool = state.pools().iter().map(|pool| {
        let mut usage = Usage::default();
        for range in &pool.ranges {
            let of_family = match range.first {
                IpAddr::V4(_) => &mut usage.v4,
                IpAddr::V6(_) => &mut usage.v6,
            };
            let one = of_range(range, pool.avoid_buggy_ips);
            of_family.total = of_family.total.saturating_add(one.total);
            of_family.in_use += one.in_use;
        }
        (pool.key.name().to_owned(), usage)
    });
    of_pool.collect()
}

/// The pool's IPs that are assigned or in their reuse delay. Empty if the pool has no reuse delay.
pub(super) fn recently_used(
    pool: &IpAddressPool,
    index: &Index,
    cooldowns: &Cooldowns,
) -> Vec<AddressRange> {
    let mut used = Vec::new();
    for range in pool.ranges.iter().filter(|_| !pool.reuse_delay.is_zero()) {
        let delayed = cooldowns.within(range).filter(|ip| !index.holds(*ip));
        used.extend(delayed.map(|ip| AddressRange {
            first: ip,
            last: ip,
        }));
        used.extend(index.runs(range));
    }
    used.sort();
    used.dedup_by(|later, run| {
        let adjoins = next(run.last) == Some(later.first);
        if adjoins {
            run.last = later.last;
        }
        adjoins
    });
    used
}

/// Counts the unassigned IPs in `range` that are unavailable: in use elsewhere, reserved, or in their reuse delay.
fn withheld(
    range: &AddressRange,
    avoids: bool,
    state: &State,
    index: &Index,
    cooldowns: &Cooldowns,
) -> u128 {
    let mut parts: Vec<AddressRange> = Vec::new();
    let mut single: BTreeSet<IpAddr> = state.pools().reserved_in(range).collect();
    single.extend(cooldowns.within(range));
    for (place, _) in state.ownership().within(range) {
        match place {
            Place::Address(ip) if state.is_lent(ip) => {}
            Place::Address(ip) => single.extend([ip]),
            Place::Range(net) => parts.push(AddressRange {
                first: net.network().max(range.first),
                last: net.broadcast().min(range.last),
            }),
        }
    }
    // Overlapping CIDRs are always nested, so sort the widest first and drop those inside it, to count each IP once.
    parts.sort_by_key(|part| (part.first, Reverse(part.last)));
    parts.dedup_by(|part, wider| wider.contains(part.first));
    let free = |part: &AddressRange| {
        let held = index.taken(part.first, part.last);
        given(part, avoids).saturating_sub(held)
    };
    let counts = |ip: &IpAddr| {
        let is_avoided = avoids && is_buggy(*ip);
        let mut parts = parts.iter();
        !(is_avoided || index.holds(*ip) || parts.any(|part| part.contains(*ip)))
    };
    let single = single.iter().filter(|ip| counts(ip)).count();
    parts.iter().map(free).sum::<u128>() + single as u128
}

/// The size of `range`, minus the IPs that end in 0 or 255 if `avoids` is set.
fn given(range: &AddressRange, avoids: bool) -> u128 {
    let avoided = if avoids {
        buggy(range.first, range.last)
    } else {
        0
    };
    size(range.first, range.last) - avoided
}
