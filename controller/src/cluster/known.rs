//! `status.knownAddresses`: the IPs that the controller could have assigned. These are the pool ranges, plus the VIPs that Services keep
//! after their pool has shrunk.
//!
//! A starting controller or agent cannot tell who wrote a Service's status. The leader therefore lists these IPs in its ConfigurationState,
//! which no tenant can write, and a VIP that is neither listed nor in a pool is not trusted. Without the list, every status is trusted: on
//! the first start, and with MetalLB's CRD, which prunes the field.
//!
//! `knownAddresses` names the pool of each range. So after a start, addresses that two pools define stay in the one that had them.

mod read;

use std::net::IpAddr;

use ferrolb_api::crd::AddressRange;

pub use self::read::read;
pub use super::verdict::KnownAddresses;
use crate::pool::Pools;
use crate::pool::range::next;

/// The maximum number of ranges in `knownAddresses`. Beyond that, the closest ranges are merged.
const MAX_KNOWN_RANGES: usize = 1024;

/// The map key for a `loadBalancerClass` in `status.knownAddresses`. No class maps to `<none>`, which no real class can be named.
fn key(class: Option<&str>) -> &str {
    class.unwrap_or("<none>")
}

/// Builds `status.knownAddresses`, the IPs that this controller could have assigned: the pool ranges, and the VIPs that Services have
/// `kept` outside all pools.
pub(super) fn of(
    class: Option<&str>,
    pools: &Pools,
    kept: impl Iterator<Item = IpAddr>,
) -> KnownAddresses {
    let kept = joined(
        kept.map(|ip| AddressRange {
            first: ip,
            last: ip,
        })
        .collect(),
    );
    let ranges = pools
        .iter()
        .flat_map(|pool| pool.ranges.iter().map(|range| (*range, pool.key.name())));
    let ranges: Vec<_> = ranges.collect();
    let texts = if ranges.len() <= MAX_KNOWN_RANGES {
        let named = ranges.iter().map(|(range, pool)| format!("{range}={pool}"));
        named.chain(kept.iter().map(ToString::to_string)).collect()
    } else {
        let all = joined(
            ranges
                .into_iter()
                .map(|(range, _)| range)
                .chain(kept)
                .collect(),
        );
        all.iter().map(ToString::to_string).collect()
    };
    [(key(class).to_owned(), texts)].into()
}

/// Parses a `knownAddresses` entry, `range` or `range=pool`. A missing pool gives an empty name.
pub(super) fn entry(text: &str) -> Option<(AddressRange, String)> {
    let (range, pool) = text.split_once('=').unwrap_or((text, ""));
    Some((range.parse().ok()?, pool.to_owned()))
}

/// Merges `ranges` into at most [`MAX_KNOWN_RANGES`] ranges that cover them all.
fn joined(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    let gap = |a: &AddressRange, b: &AddressRange| {
        let (first, last) = (a.last, b.first);
        (a.family() == b.family()).then(|| AddressRange { first, last }.len())
    };
    ranges.sort_unstable();
    let pairs = ranges.iter().zip(ranges.iter().skip(1));
    let mut gaps: Vec<u128> = pairs.filter_map(|(a, b)| gap(a, b)).collect();
    gaps.sort_unstable();
    let widest = ranges
        .len()
        .checked_sub(MAX_KNOWN_RANGES + 1)
        .and_then(|n| gaps.get(n).copied());
    ranges.dedup_by(|later, run| {
        let is_close = gap(run, later).is_some_and(|gap| Some(gap) <= widest);
        let joins = is_close || run.contains(later.first) || next(run.last) == Some(later.first);
        if joins {
            run.last = run.last.max(later.last);
        }
        joins
    });
    ranges
}

#[doc(hidden)]
pub use crate::compat::Known;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_list_covers_every_address_and_no_other_unless_it_would_be_too_long(
            numbers in prop::collection::btree_set(0..20_000_u32, 0..3000),
        ) {
            let ip = |n: &u32| match n % 2 {
                0 => IpAddr::V4((0x0a00_0000 + n / 2).into()),
                _ => IpAddr::V6((0xfd00 << 112 | u128::from(n / 2)).into()),
            };
            let single = |ip| AddressRange { first: ip, last: ip };
            let list = joined(numbers.iter().map(ip).map(single).collect());
            prop_assert!(list.len() <= MAX_KNOWN_RANGES);
            for ip in numbers.iter().map(ip) {
                prop_assert!(list[list.partition_point(|range| range.last < ip)].contains(ip));
            }
            let covered: u128 = list.iter().map(AddressRange::len).sum();
            prop_assert!(numbers.len() > MAX_KNOWN_RANGES || covered == numbers.len() as u128);
        }
    }
}
