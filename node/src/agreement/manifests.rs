//! The messages with which members compare their manifests. Each member sorts its objects into buckets and tells the others a digest of
//! each. Only the objects of buckets that differ are listed.

use serde::{Deserialize, Serialize};

/// The number of hash buckets for manifest objects. All their digests fit into one message.
pub(crate) const BUCKETS: usize = 64;

/// A message about the manifests of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ManifestMessage {
    /// A summary of the sender's manifests.
    Digests {
        /// The sender's ferrolb version. Different versions may compute different digests for the same manifest object.
        version: String,
        /// For each hash bucket, the sum of the digests of its manifest objects.
        sums: Vec<u32>,
    },
    /// Asks for the manifest objects in a hash bucket.
    List {
        /// The index of the requested hash bucket of manifest objects.
        bucket: usize,
        /// The pagination offset: how many manifest objects of the hash bucket the requester has already received.
        skip: usize,
    },
    /// The answer to `List`, with as many objects as fit into a message.
    Objects {
        /// The index of the listed hash bucket of manifest objects.
        bucket: usize,
        /// The current sum of the object digests in the hash bucket.
        sum: u32,
        /// The offset of the first listed object, copied from the `List` request.
        skip: usize,
        /// The kind and name of each object, with its digest.
        objects: Vec<(String, u32)>,
    },
}
