//! Gives back the memory that growing maps leave unused.
//!
//! A node of a B-tree that is full is split in half. If keys come in order, as those of a list do, nothing is ever added to the
//! lower half again, and almost half of the map is unused.

use std::collections::{BTreeMap, BTreeSet};

/// The fewest new entries that are worth it.
const FEW: usize = 256;
/// A map is packed when at least this part of it is new, so packing costs a bounded amount for each entry. A long list is processed
/// in small parts.
const PART: usize = 64;

/// Packs a map, if many of its entries are `new`.
pub fn pack<K: Ord, V>(map: &mut BTreeMap<K, V>, new: usize) {
    if new >= FEW && new.saturating_mul(PART) >= map.len() {
        // A B-tree that is built from a sorted list has full nodes.
        *map = std::mem::take(map).into_iter().collect();
    }
}

/// Packs a set, if many of its members are `new`.
pub fn pack_set<T: Ord>(set: &mut BTreeSet<T>, new: usize) {
    if new >= FEW && new.saturating_mul(PART) >= set.len() {
        *set = std::mem::take(set).into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_map_has_what_it_had() {
        let all: BTreeMap<u32, u32> = (0..5000).map(|n| (n, n * 2)).collect();
        for new in [0, 300, 5000] {
            let mut packed = all.clone();
            pack(&mut packed, new);
            assert_eq!(packed, all);
        }
    }
}
