//! Services that wait for a sync pass, the smallest first.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::ObjectKey;

/// A queue of distinct Services, ordered by their number of real servers.
#[derive(Debug, Clone, Default)]
pub(super) struct Backlog {
    sizes: BTreeMap<ObjectKey, usize>,
    order: BTreeSet<(usize, ObjectKey)>,
}

impl Backlog {
    /// Queues a Service, or updates its `size` (the number of real servers).
    pub(super) fn put(&mut self, key: ObjectKey, size: usize) {
        if let Some(before) = self.sizes.insert(key.clone(), size) {
            self.order.remove(&(before, key.clone()));
        }
        self.order.insert((size, key));
    }

    /// Takes the smallest Services up to a total size of `most`. The first Service of nonzero size is taken even if it is larger.
    pub(super) fn take(&mut self, most: usize) -> BTreeSet<ObjectKey> {
        let (mut sum, mut taken) = (0_usize, BTreeSet::new());
        while let Some((size, _)) = self.order.first()
            && (sum == 0 || sum.saturating_add(*size) <= most)
            && let Some((size, key)) = self.order.pop_first()
        {
            sum = sum.saturating_add(size);
            self.sizes.remove(&key);
            taken.insert(key);
        }
        taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_changes_while_it_waits_is_taken_once_and_by_its_new_size() {
        let key = |name| ObjectKey::new("default", name);
        let mut backlog = Backlog::default();
        for (name, size) in [("a", 1), ("b", 4), ("c", 6), ("a", 50)] {
            backlog.put(key(name), size);
        }
        assert_eq!(backlog.take(10), [key("b"), key("c")].into());
        assert_eq!(backlog.take(10), [key("a")].into());
        assert!(backlog.is_empty());
    }
}
