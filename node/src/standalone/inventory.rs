//! The objects in the manifests of one member, as names and digests. Pure.

use std::collections::BTreeMap;

use ferrolb_api::ObjectKey;
use ferrolb_api::hash::fnv1a;
use ferrolb_api::object::{Kind, Object};
use ferrolb_source::probes::without_results;

use crate::agreement::manifests::BUCKETS;

/// The index of the hash bucket reserved for manifest objects that define pools.
pub(super) const POOLS: usize = 0;

/// A hash bucket of manifest objects: their digests by name, and the sum of the digests.
#[derive(Debug, Clone, Default)]
pub(super) struct Bucket {
    objects: BTreeMap<String, u32>,
    sum: u32,
}

impl Bucket {
    pub(super) fn objects(&self) -> &BTreeMap<String, u32> {
        &self.objects
    }

    pub(super) fn sum(&self) -> u32 {
        self.sum
    }

    /// Sets the digest of the manifest object `name`, or removes the object for `None`.
    pub(super) fn set(&mut self, name: String, digest: Option<u32>) {
        let old = match digest {
            Some(digest) => self.objects.insert(name, digest),
            None => self.objects.remove(&name),
        };
        let others = self.sum.wrapping_sub(old.unwrap_or(0));
        self.sum = others.wrapping_add(digest.unwrap_or(0));
    }
}

/// Returns a manifest object's hash bucket index, and its name in that bucket.
pub(super) fn place(kind: Kind, key: &ObjectKey) -> (usize, String) {
    let name = format!("{kind} {key}");
    let bucket = if defines_pools(kind) {
        POOLS
    } else {
        1 + hash(&name) as usize % (BUCKETS - 1)
    };
    (bucket, name)
}

pub(super) fn defines_pools(kind: Kind) -> bool {
    matches!(kind, Kind::IpAddressPool | Kind::LegacyConfig)
}

/// A hash of the decoded object, so comments, order and fields without effect do not count.
pub(super) fn digest(object: &Object) -> u32 {
    hash(&match object {
        Object::EndpointSlice(slice) => format!("{:?}", without_results(slice)),
        other => format!("{other:?}"),
    })
}

fn hash(text: &str) -> u32 {
    let hash = fnv1a(text.bytes());
    (hash ^ hash >> 32) as u32
}
