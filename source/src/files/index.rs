//! Looks up the objects in manifest files by kind, namespace and name. Files are indexed lazily, so a scan pays only for the files that it
//! uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;

use super::document::{Manifest, Read};

/// The kind and key that identify an object across files and scans.
pub(super) type Identity = (Kind, ObjectKey);

/// One file's definition of an object.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Held<'r> {
    /// The object, if it is valid.
    pub found: Option<&'r Manifest>,
    /// Whether the file has an invalid definition of the object.
    pub broken: bool,
}

/// All objects in a file, including broken ones.
pub(super) fn held(read: &Read) -> impl Iterator<Item = (Identity, Held<'_>)> {
    let objects = read.objects.iter().map(|found| {
        let identity = (found.object.kind(), found.object.key());
        let found = Some(found);
        (
            identity,
            Held {
                found,
                broken: false,
            },
        )
    });
    let broken = read.broken.iter().cloned();
    let broken = broken.map(|identity| {
        let broken = true;
        (
            identity,
            Held {
                found: None,
                broken,
            },
        )
    });
    objects.chain(broken)
}

/// The objects in each scanned manifest file, by path and then by kind and key.
#[derive(Debug, Default)]
pub(super) struct Index<'s>(BTreeMap<&'s str, BTreeMap<Identity, Held<'s>>>);

impl<'s> Index<'s> {
    /// Looks up an object's definition in `file`, and indexes the file on first use.
    pub(super) fn get(
        &mut self,
        files: &'s BTreeMap<String, Arc<Read>>,
        file: &str,
        identity: &Identity,
    ) -> Option<Held<'s>> {
        let (path, read) = files.get_key_value(file)?;
        let objects = self.0.entry(path).or_insert_with(|| by_identity(read));
        objects.get(identity).copied()
    }
}

/// Indexes a file's objects by identity.
fn by_identity(read: &Read) -> BTreeMap<Identity, Held<'_>> {
    let mut all: BTreeMap<Identity, Held<'_>> = BTreeMap::new();
    for (identity, held) in held(read) {
        let one = all.entry(identity).or_default();
        one.found = one.found.or(held.found);
        one.broken |= held.broken;
    }
    all
}

/// Replaces unchanged objects with their shared copies from `earlier`, to save memory and make comparisons cheap.
pub(super) fn reuse_unchanged(read: &mut Read, earlier: &Read) {
    let earlier = by_identity(earlier);
    for now in &mut read.objects {
        let identity = (now.object.kind(), now.object.key());
        let then = earlier.get(&identity).and_then(|held| held.found);
        if let Some(then) = then.filter(|then| then.object == now.object) {
            now.object = then.object.clone();
        }
    }
}
