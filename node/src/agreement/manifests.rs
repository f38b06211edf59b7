//! The messages with which members compare their manifests. Each member sorts its objects into buckets and tells the others a digest of
//! each. Only the objects of buckets that differ are listed.

use serde::{Deserialize, Serialize};

/// How many buckets there are. Their digests fit into one message.
pub(crate) const BUCKETS: usize = 64;

/// A message about the manifests of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ManifestMessage {
    /// A summary of the sender's manifests.
    Digests {
        /// Its version of ferrolb. Another version may compute another digest for the same object.
        version: String,
        /// For each bucket, the sum of the digests of its objects.
        sums: Vec<u32>,
    },
    /// Asks for the objects of a bucket.
    List {
        /// Which bucket.
        bucket: usize,
        /// How many of them the sender knows already.
        skip: usize,
    },
    /// The answer to `List`, with as many objects as fit into a message.
    Objects {
        /// Which bucket.
        bucket: usize,
        /// Its sum at this moment.
        sum: u32,
        /// The `skip` of the request.
        skip: usize,
        /// Kind and name of each, with its digest.
        objects: Vec<(String, u32)>,
    },
}
