//! Remembers over restarts on which nodes an agent runs. While all agents are replaced, the list of their pods is short, and a node that
//! starts then would take itself for a majority.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ferrolb_api::state_file;
use tokio::sync::watch;
use tracing::warn;

/// The file in the node's state folder.
pub(crate) const FILE: &str = "agents.json";
/// More bytes than the names of all nodes have.
const MAX_FILE_BYTES: u64 = 8 << 20;

/// Nodes that have or had an agent, with the agent's last address.
pub(crate) type Agents = BTreeMap<String, IpAddr>;

/// What was known when the node last ran. A file that cannot be read counts as none.
pub(crate) fn read(file: &Path) -> Agents {
    let text = state_file::read(file, MAX_FILE_BYTES);
    let text = text.ok().flatten().unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Writes each list that is sent, in the background.
pub(crate) fn keep(file: PathBuf) -> watch::Sender<Agents> {
    let (tell, mut agents) = watch::channel(Agents::new());
    tokio::spawn(async move {
        while agents.changed().await.is_ok() {
            let text = serde_json::to_vec(&*agents.borrow_and_update());
            let to = file.clone();
            let write = move || state_file::replace(&to, &text.map_err(io::Error::other)?);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                warn!(file = %file.display(), %error, "a list of nodes was not written");
            }
        }
    });
    tell
}
