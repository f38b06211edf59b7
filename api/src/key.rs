//! The identity of an object: namespace and name.

use std::cmp::Ordering;
use std::fmt;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use triomphe::ThinArc;

/// Namespace and name of an object; the namespace is empty for cluster-scoped kinds (Node).
///
/// Every index of every part of a daemon holds keys, so a copy is one pointer to one allocation. That has the lengths of both texts in
/// bytes, and then the namespace, a zero, the name, and zeros up to a whole word. So keys are compared a word at a time.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ObjectKey(ThinArc<[u32; 2], u8>);

const WORD: usize = size_of::<u64>();

impl ObjectKey {
    /// Builds a key from its parts.
    pub fn new(namespace: impl AsRef<str>, name: impl AsRef<str>) -> Self {
        let parts = [namespace.as_ref(), name.as_ref()].map(str::as_bytes);
        let mut text = SmallVec::<[u8; 128]>::new();
        for part in [parts[0], &[0], parts[1]] {
            text.extend_from_slice(part);
        }
        text.resize(text.len().next_multiple_of(WORD), 0);
        let lengths = parts.map(|part| u32::try_from(part.len()).unwrap_or(u32::MAX));
        Self(ThinArc::from_header_and_slice(lengths, &text))
    }

    /// Namespace, empty for cluster-scoped kinds.
    pub fn namespace(&self) -> &str {
        self.text(0, self.0.header.header[0])
    }

    /// Name.
    pub fn name(&self) -> &str {
        let [namespace, name] = self.0.header.header;
        self.text(namespace as usize + 1, name)
    }

    fn text(&self, at: usize, length: u32) -> &str {
        let bytes = self.0.slice.get(at..at + length as usize);
        str::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
    }

    #[inline]
    fn words(&self) -> impl Iterator<Item = u64> {
        let (words, _) = self.0.slice.as_chunks::<WORD>();
        words.iter().map(|word| u64::from_be_bytes(*word))
    }
}

impl PartialOrd for ObjectKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ObjectKey {
    /// By namespace, then by name: UTF-8 sorts as its characters do, and no valid name has a zero.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_words = self.words().cmp(other.words());
        by_words.then_with(|| self.0.header.header.cmp(&other.0.header.header))
    }
}

impl Default for ObjectKey {
    fn default() -> Self {
        Self::new("", "")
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

impl Serialize for ObjectKey {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut parts = to.serialize_struct("ObjectKey", 2)?;
        parts.serialize_field("namespace", self.namespace())?;
        parts.serialize_field("name", self.name())?;
        parts.end()
    }
}

impl<'de> Deserialize<'de> for ObjectKey {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Raw {
            namespace: String,
            name: String,
        }
        let raw = Raw::deserialize(from)?;
        Ok(Self::new(raw.namespace, raw.name))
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

    proptest::proptest! {
        #[test]
        fn any_keys_are_ordered_as_their_parts(one in ("[ab-]{0,10}", "[abé]{0,10}"), other in ("[ab-]{0,10}", "[abé]{0,10}")) {
            let [a, b] = [&one, &other].map(|(namespace, name)| ObjectKey::new(namespace, name));
            assert_eq!(a.cmp(&b), one.cmp(&other));
            assert_eq!((a.namespace(), a.name()), (&*one.0, &*one.1));
        }

        #[test]
        fn keys_with_zeros_are_equal_only_if_their_parts_are(one in ("[a\0]{0,2}", "[a\0]{0,2}"), other in ("[a\0]{0,2}", "[a\0]{0,2}")) {
            let [a, b] = [&one, &other].map(|(namespace, name)| ObjectKey::new(namespace, name));
            assert_eq!([a.cmp(&b).is_eq(), a == b], [one == other; 2]);
        }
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
