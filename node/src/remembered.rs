//! Small JSON files in the state directory that carry learned values across agent restarts. They are only hints.

use std::io;
use std::path::{Path, PathBuf};

use ferrolb_api::state_file;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tracing::warn;

/// The size limit of a JSON file of remembered values, ample for the names of all nodes.
const MAX_FILE_BYTES: u64 = 8 << 20;

/// Reads the value that the previous agent has stored. Returns the default if `file` is missing or unreadable.
pub(crate) fn read<T: DeserializeOwned + Default>(file: &Path) -> T {
    let text = state_file::read(file, MAX_FILE_BYTES);
    let text = text.ok().flatten().unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Returns a sender whose values are written to `file` in the background. The initial value `first` is not written.
pub(crate) fn keep<T: Serialize + Send + Sync + 'static>(
    file: PathBuf,
    first: T,
) -> watch::Sender<T> {
    let (tell, mut values) = watch::channel(first);
    tokio::spawn(async move {
        while values.changed().await.is_ok() {
            let text = serde_json::to_vec(&*values.borrow_and_update());
            let to = file.clone();
            let write = move || state_file::replace(&to, &text.map_err(io::Error::other)?);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                warn!(file = %file.display(), %error, "cannot write a state file for the next agent start");
            }
        }
    });
    tell
}
