//! Reference counts in a map that has no entry for a count of zero.

use std::collections::BTreeMap;

/// Decrements the count of `key`, if it has one. Returns true if the count reached zero.
pub fn uncount<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) -> bool {
    match counts.get_mut(key) {
        Some(n) if *n > 1 => {
            *n -= 1;
            false
        }
        Some(_) => counts.remove(key).is_some(),
        None => false,
    }
}
