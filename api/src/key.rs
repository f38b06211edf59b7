//! The identity of an object: namespace and name.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// Namespace and name of an object; the namespace is empty for cluster-scoped kinds (Node). Ordered by namespace, then by name.
///
/// Every index in the daemons stores keys, so a clone copies only one pointer.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ObjectKey(Arc<NamespacedName>);

#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct NamespacedName {
    namespace: SmolStr,
    name: SmolStr,
}

impl ObjectKey {
    /// Builds a key from its parts.
    pub fn new(namespace: impl AsRef<str>, name: impl AsRef<str>) -> Self {
        Self(Arc::new(NamespacedName {
            namespace: SmolStr::new(namespace),
            name: SmolStr::new(name),
        }))
    }

    /// Namespace, empty for cluster-scoped kinds.
    pub fn namespace(&self) -> &str {
        &self.0.namespace
    }

    /// The object's name.
    pub fn name(&self) -> &str {
        &self.0.name
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for ObjectKey {
    /// `namespace/name`, or the name alone for cluster-scoped objects.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.namespace(), self.name()) {
            ("", name) => f.write_str(name),
            (namespace, name) => write!(f, "{namespace}/{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn keys_are_ordered_by_namespace_and_then_by_name() {
        let keys = [("", "z"), ("a", "b"), ("a", "c"), ("a-b", "a"), ("ab", "a")];
        let keys = keys.map(|(namespace, name)| ObjectKey::new(namespace, name));
        assert!(keys.is_sorted());
        assert_ne!(ObjectKey::new("a", "bc"), ObjectKey::new("ab", "c"));
    }

    #[test]
    fn a_key_reads_back_as_written() {
        let key = ObjectKey::new("default", "web");
        let text = serde_json::to_string(&key).unwrap();
        assert_eq!(text, r#"{"namespace":"default","name":"web"}"#);
        assert_eq!(serde_json::from_str::<ObjectKey>(&text).unwrap(), key);
        assert_eq!(key.to_string(), "default/web");
    }
}
