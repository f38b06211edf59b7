//! Public items kept only for API compatibility. Other modules re-export them at their original paths.

pub(crate) mod traffic;

pub use crate::crd::definition::MAX_POOL_RANGES as MOST_RANGES;
pub use crate::endpoints::services_by_name as eponyms;
pub use crate::near::typo_of as slip;
pub use crate::problem::list::MAX_PROBLEMS as MOST;

#[doc(hidden)]
#[deprecated = "it only saved memory, and does nothing now"]
pub mod pack {
    use std::collections::{BTreeMap, BTreeSet};

    pub fn pack<K: Ord, V>(_map: &mut BTreeMap<K, V>, _new: usize) {}

    pub fn pack_set<T: Ord>(_set: &mut BTreeSet<T>, _new: usize) {}
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_paths_name_the_current_items() {
        use crate::crd::definition;
        use crate::problem::list;
        use crate::traffic::choices;

        assert_eq!(list::MOST, list::MAX_PROBLEMS);
        assert_eq!(choices::MOST, choices::MAX_ENDPOINTS);
        assert_eq!(definition::MOST_RANGES, definition::MAX_POOL_RANGES);
    }
}
