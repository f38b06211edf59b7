//! A set that almost always has one element, such as the Services that have an address.

use smallvec::SmallVec;

/// A sorted set that stores a single element inline. An agent holds more than ten sets per Service, and a one-element
/// `BTreeSet` uses five times the memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SmallSet<T>(SmallVec<[T; 1]>);

impl<T> Default for SmallSet<T> {
    fn default() -> Self {
        Self(SmallVec::new())
    }
}

impl<T> SmallSet<T> {
    /// Whether the set has no elements.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Ord> SmallSet<T> {
    /// Adds an element.
    pub fn insert(&mut self, element: T) {
        if let Err(at) = self.0.binary_search(&element) {
            self.0.insert(at, element);
        }
    }

    /// Removes an element, if it is there.
    pub fn remove(&mut self, element: &T) {
        if let Ok(at) = self.0.binary_search(element) {
            self.0.remove(at);
        }
    }
}

impl<'s, T> IntoIterator for &'s SmallSet<T> {
    type Item = &'s T;
    type IntoIter = std::slice::Iter<'s, T>;

    /// Iterates in ascending order.
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_element_is_there_once_and_in_order() {
        let mut set = SmallSet::default();
        for element in [3, 1, 3, 2] {
            set.insert(element);
        }
        set.remove(&2);
        set.remove(&7);
        assert!(set.into_iter().eq(&[1, 3]));
        set.remove(&1);
        set.remove(&3);
        assert!(set.is_empty());
    }
}
