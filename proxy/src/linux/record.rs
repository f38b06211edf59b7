//! The previous values of kernel settings, in a file in the state directory.
//!
//! The file has the value that each setting would have without ferrolb. A cleanup, even by a later process, restores that value unless
//! somebody has changed the setting since. A reboot sets everything anew, so entries of an earlier boot do not count.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ferrolb_api::state_file;
use serde::{Deserialize, Serialize};

/// The size limit for a state file, well above any real file's size. One interface takes about 400 bytes.
pub(crate) const MAX_RECORD_BYTES: u64 = 16 << 20;

/// The path of the random ID that the kernel generates at each boot (random(4)).
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A kernel setting's original value, and the value that ferrolb set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) before: String,
    pub(crate) set: String,
    /// The boot ID at the time of the change. Earlier ferrolb versions neither write nor read this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) boot: Option<String>,
}

impl Change {
    pub(crate) fn new(before: &str, set: &str) -> Self {
        Self {
            before: before.to_owned(),
            set: set.to_owned(),
            boot: None,
        }
    }

    /// The value that the setting would have without ferrolb, given its current value `now`.
    pub(crate) fn original<'a>(&'a self, now: &'a str) -> &'a str {
        if now == self.set { &self.before } else { now }
    }
}

/// The original and new value of each changed kernel setting, by name.
pub(crate) type Changes = BTreeMap<String, Change>;

/// The state file that stores the original values of the kernel settings that ferrolb changed.
#[derive(Debug)]
pub(crate) struct Record {
    file: PathBuf,
    boot: Option<String>,
}

impl Record {
    pub(crate) fn new(file: PathBuf) -> Self {
        let boot = std::fs::read_to_string(BOOT_ID).ok();
        let boot = boot.map(|id| id.trim().to_owned());
        Self { file, boot }
    }

    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    /// Records that kernel settings are about to change. A value that ferrolb itself has set never becomes the recorded original.
    pub(crate) fn note(
        &self,
        changed: impl IntoIterator<Item = (String, Change)>,
    ) -> io::Result<()> {
        let recorded = self.load()?;
        let mut changes = recorded.clone();
        for (name, mut change) in changed {
            if let Some(earlier) = changes.get(&name) {
                change.before = earlier.original(&change.before).to_owned();
            }
            changes.insert(name, change);
        }
        for change in changes.values_mut() {
            change.boot.clone_from(&self.boot);
        }
        if changes == recorded {
            Ok(())
        } else {
            self.store(&changes)
        }
    }

    /// Reads the kernel setting changes recorded since this boot. Empty if the state file does not exist.
    pub(crate) fn load(&self) -> io::Result<Changes> {
        let mut changes: Changes = match state_file::read(&self.file, MAX_RECORD_BYTES)? {
            Some(bytes) => serde_json::from_slice(&bytes)?,
            None => Changes::new(),
        };
        if self.boot.is_some() {
            changes.retain(|_, change| change.boot.is_none() || change.boot == self.boot);
        }
        Ok(changes)
    }

    /// Writes `changes` to the state file, or removes the file if there are none.
    pub(crate) fn store(&self, changes: &Changes) -> io::Result<()> {
        if changes.is_empty() {
            return match std::fs::remove_file(&self.file) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
                _ => Ok(()),
            };
        }
        replace(&self.file, &serde_json::to_vec_pretty(changes)?)
    }
}

/// Replaces a file atomically. Creates the state directory if it does not exist.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    state_file::replace(path, bytes)
}
