//! The addresses that the controller could have given: those of the pools, and those that Services keep although their pool has shrunk.
//!
//! A controller or a node that starts cannot see who wrote the status of a Service. So the controller in charge lists these addresses in
//! its ConfigurationState, which no tenant can write, and an address that is neither there nor in a pool is not believed. Without such
//! a list every status is believed: at the first start, and under MetalLB's definition of the kind, which drops the list.
//!
//! The list names the pool of each range. So after a start, addresses that two pools define stay in the one that had them.

mod read;

use std::net::IpAddr;

use ferrolb_api::crd::AddressRange;

pub use self::read::read;
pub use super::verdict::KnownAddresses;
use crate::pool::Pools;
use crate::pool::range::next;

/// The most ranges in the list. Beyond that, the closest neighbours are joined.
const MAX_KNOWN_RANGES: usize = 1024;

/// The key of a controller. No class can have the name of that for Services without one.
fn key(class: Option<&str>) -> &str {
    class.unwrap_or("<none>")
}

/// The list of a controller with these pools, whose Services keep these other addresses.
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
    let texts = match ranges.len() <= MAX_KNOWN_RANGES {
        true => {
            let named = ranges.iter().map(|(range, pool)| format!("{range}={pool}"));
            named.chain(kept.iter().map(ToString::to_string)).collect()
        }
        false => {
            let all = joined(
                ranges
                    .into_iter()
                    .map(|(range, _)| range)
                    .chain(kept)
                    .collect(),
            );
            all.iter().map(ToString::to_string).collect()
        }
    };
    [(key(class).to_owned(), texts)].into()
}

/// An entry of the list: a range, and its pool or an empty name.
pub(super) fn entry(text: &str) -> Option<(AddressRange, String)> {
    let (range, pool) = text.split_once('=').unwrap_or((text, ""));
    Some((range.parse().ok()?, pool.to_owned()))
}

/// At most [`MAX_KNOWN_RANGES`] ranges that cover these.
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
