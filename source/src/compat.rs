//! Public items kept only for API compatibility. Other modules re-export them at their original paths.

use std::io;
use std::path::{Path, PathBuf};

use ferrolb_api::change::Batch;
use serde_json::Value;

pub use crate::cluster::nodes::MIN_NODES as FEWEST_NODES;
pub use crate::files::document::{MAX_OBJECTS_PER_FILE as MOST_OBJECTS, Manifest as Found};
use crate::files::once::read_each;

/// Reads the manifests at all `paths` as one set of objects.
pub fn read_all(paths: &[PathBuf]) -> io::Result<Batch> {
    read_each(paths, |_, _| {})
}

/// Reads the manifests at `path`, and also returns the raw objects of every kind.
pub fn read_with_values(path: &Path) -> io::Result<(Batch, Vec<Value>)> {
    let mut values = Vec::new();
    let batch = read_each(&[path.to_owned()], |_, value| values.push(value))?;
    values.retain(|value| !value.is_null());
    Ok((batch, values))
}

#[doc(hidden)]
#[deprecated = "it only saved memory, and does nothing now"]
pub mod memory {
    pub fn give_back() {}

    pub fn keep_little() {}

    /// A no-op background task, kept for API compatibility. Never returns, because callers may treat a return as runtime shutdown.
    pub async fn tend() {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn released_paths_name_the_current_items() {
        use crate::cluster::nodes;
        use crate::files::document;

        assert_eq!(nodes::FEWEST_NODES, nodes::MIN_NODES);
        assert_eq!(document::MOST_OBJECTS, document::MAX_OBJECTS_PER_FILE);
        let _: Option<document::Found> = None::<document::Manifest>;
    }
}
