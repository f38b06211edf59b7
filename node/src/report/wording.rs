//! Helpers for printing a repeated message once. Pure.

use std::collections::BTreeMap;

use ferrolb_api::problem::shown;

/// Groups values by key, in the order in which the keys first appear.
pub fn grouped<K: Ord, V>(items: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups = BTreeMap::new();
    for (index, (key, value)) in items.into_iter().enumerate() {
        groups.entry(key).or_insert((index, vec![])).1.push(value);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (first, _))| *first);
    Vec::from_iter(groups.into_iter().map(|(key, (_, values))| (key, values)))
}

/// A list of at most `limit` items: `a`, `a and b`, `a, b and c`, `a, b and 7 more`.
pub fn names(all: &[impl ToString], limit: usize) -> String {
    let mut named = Vec::from_iter(all.iter().take(limit).map(|name| shown(&name.to_string())));
    if all.len() > limit {
        named.pop();
        named.push(format!("{} more", all.len() - named.len()));
    }
    match named.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => named.concat(),
    }
}
