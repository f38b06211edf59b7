//! Work on thousands of addresses is cut into portions, because a heartbeat must not wait for all of it.

use std::collections::BTreeSet;

/// Takes at most `max` elements out of a set, the lowest first.
pub(crate) fn portion<T: Ord + Copy>(all: &mut BTreeSet<T>, max: usize) -> BTreeSet<T> {
    if all.len() <= max {
        return std::mem::take(all);
    }
    std::iter::from_fn(|| all.pop_first()).take(max).collect()
}
