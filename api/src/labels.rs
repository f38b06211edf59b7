//! An object's labels, or an equality selector: a small immutable map shared by all copies of the object.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

/// Label keys and values, sorted by key. Keys are unique.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Labels(Arc<[(SmolStr, SmolStr)]>);

impl Labels {
    /// The value of a label, if the object has it.
    pub fn get(&self, name: &str) -> Option<&str> {
        let at = self.0.binary_search_by(|(n, _)| n.as_str().cmp(name));
        at.ok()
            .and_then(|at| self.0.get(at))
            .map(|(_, value)| value.as_str())
    }

    /// Whether there are no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All labels, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }
}

impl From<BTreeMap<String, String>> for Labels {
    fn from(map: BTreeMap<String, String>) -> Self {
        if map.is_empty() {
            // Empty `Labels` need no heap allocation.
            Self::default()
        } else {
            Self(map.into_iter().map(|(n, v)| (n.into(), v.into())).collect())
        }
    }
}

impl FromIterator<(String, String)> for Labels {
    /// Collects labels. If a key repeats, the last value wins.
    fn from_iter<I: IntoIterator<Item = (String, String)>>(labels: I) -> Self {
        labels.into_iter().collect::<BTreeMap<_, _>>().into()
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Labels {
    fn from(labels: [(&str, &str); N]) -> Self {
        let owned = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        owned.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_found_by_its_whole_name() {
        let labels = Labels::from([
            ("tier", "front"),
            ("app", "web"),
            ("app.kubernetes.io/name", "w"),
        ]);
        let names: Vec<&str> = labels.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["app", "app.kubernetes.io/name", "tier"]);
        let value = |name| labels.get(name);
        assert_eq!((value("app"), value("tier")), (Some("web"), Some("front")));
        assert_eq!((value("ap"), value("app.")), (None, None));
        assert!(Labels::default().is_empty());
        assert_eq!(Labels::from([("a", "1"), ("a", "2")]), [("a", "2")].into());
    }
}
