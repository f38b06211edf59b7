//! Intersection and subtraction of IP ranges. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::crd::AddressRange;

use super::range::{next, previous};

/// First address of a range -> its last address and its pool's name. The ranges do not overlap.
pub(super) type Taken = BTreeMap<IpAddr, (IpAddr, String)>;

/// The ranges in `taken` that overlap `range`, with their pool names, in descending order.
pub(super) fn within<'t>(taken: &'t Taken, range: &AddressRange) -> Vec<(AddressRange, &'t str)> {
    let before = taken.range(..=range.last).rev();
    let near = before.take_while(|(_, (last, _))| *last >= range.first);
    let near = near.map(|(first, (last, name))| {
        let (first, last) = (*first, *last);
        (AddressRange { first, last }, name.as_str())
    });
    near.collect()
}

/// The intersections of `ranges` with `range`.
pub(super) fn common<'r>(
    ranges: &'r [AddressRange],
    range: &'r AddressRange,
) -> impl Iterator<Item = AddressRange> + 'r {
    let others = ranges.iter().filter(|other| other.overlaps(range));
    others.map(|other| AddressRange {
        first: other.first.max(range.first),
        last: other.last.min(range.last),
    })
}

/// Subtracts `taken`, which must be sorted, from `range`.
pub(super) fn without(range: &AddressRange, taken: &[(AddressRange, &str)]) -> Vec<AddressRange> {
    let (mut left, mut first) = (Vec::new(), Some(range.first));
    for (other, _) in taken {
        let Some(from) = first else {
            break;
        };
        if let Some(last) = previous(other.first).filter(|last| from <= *last && other.first > from)
        {
            left.push(AddressRange { first: from, last });
        }
        first = next(other.last).map(|after| after.max(from));
    }
    left.extend(
        first
            .filter(|first| *first <= range.last)
            .map(|first| AddressRange {
                first,
                last: range.last,
            }),
    );
    left
}
