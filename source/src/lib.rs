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

/// A source of changes.
pub trait Source: Send {
    /// The next batch; the first is the complete state of the source. `None` when the source has ended for good.
    fn next(&mut self) -> impl Future<Output = Option<Batch>> + Send;

    /// Why the first batch is not ready, as one sentence per cause.
    fn waits_for(&self) -> Vec<String> {
        Vec::new()
    }
}

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::memory;
