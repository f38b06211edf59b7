//! Released items that ferrolb itself does not use. Other modules only re-export them at their released paths.

pub use crate::files::document::{MAX_OBJECTS_PER_FILE as MOST_OBJECTS, Manifest as Found};

#[doc(hidden)]
#[deprecated = "it only saved memory, and does nothing now"]
pub mod memory {
    pub fn give_back() {}

    pub fn keep_little() {}

    /// Never ends: callers may take its end for that of the runtime.
    pub async fn tend() {
        std::future::pending().await
    }
}
