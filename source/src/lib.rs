//! Sources of object changes, and their decoding: a manifest directory ([`files`]) or the Kubernetes API ([`cluster`]).
//!
//! The contract includes a barrier: the first [`Batch`] of a source is complete. A source with several parts (watches, files)
//! delivers nothing until each part has delivered its first full list, so that a consumer never sees Services before their
//! endpoints and treats them as empty. A relist is delivered as the difference from what was known.

use std::future::Future;

use ferrolb_api::change::Batch;

pub mod cluster;
mod compat;
pub mod decode;
pub mod files;
#[doc(hidden)]
pub mod probes;
pub mod proxy_config;
pub mod synth;
pub mod text;
pub mod yaml;

/// Items for ferrolb's other crates. They are unstable, and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::cluster::endpoints::{knows_api_servers, publish_api_servers};
    pub use crate::cluster::list_watch::WatchGroup;
}

/// A stream of Kubernetes object changes, from the API server or a manifest directory.
pub trait Source: Send {
    /// Waits for the next batch of object changes; the first holds all objects. Returns `None` once the source has ended.
    fn next(&mut self) -> impl Future<Output = Option<Batch>> + Send;

    /// Why the initial sync is incomplete, as one sentence per cause.
    fn waits_for(&self) -> Vec<String> {
        Vec::new()
    }
}

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::memory;
