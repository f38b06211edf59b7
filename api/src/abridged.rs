//! Shortens a list of names for a message.

/// Joins the first `limit` items with commas and counts the rest: `a, b and 7 more`.
pub fn abridged(items: impl ExactSizeIterator<Item: ToString>, limit: usize) -> String {
    let more = items.len().saturating_sub(limit);
    let named = Vec::from_iter(items.take(limit).map(|item| item.to_string())).join(", ");
    match more {
        0 => named,
        _ => format!("{named} and {more} more"),
    }
}
