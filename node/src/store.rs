//! Persists a member's agreement state (promised ballot, accepted and agreed tables) in one atomically replaced file in the state
//! directory.
//!
//! A file whose counters have reached [`MAX_ROUND`] is refused like an unreadable file. It is not repaired: lowering a promise would break
//! it, and a single node cannot know whether a majority relies on it. Without the file, the node starts from scratch and fetches the table
//! from the other members.

mod background;
#[cfg(test)]
mod tests;

use std::fs;
use std::future::Future;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_api::state_file::{self, FileError};
use serde::{Deserialize, Serialize};

pub use self::background::Background;
use crate::agreement::table::{Ballot, MAX_ROUND, MAX_TABLE_BYTES, Saved, Table};

/// The name of the assignments file in the state directory.
pub const FILE: &str = "assignments.json";
const CORRUPT_COPY: &str = "assignments.json.corrupt";
const FORMAT_VERSION: u32 = 1;
/// The size limit of the state file. The file holds up to two assignment tables, in a format less than four times the size of the wire
/// format.
const MAX_FILE_BYTES: u64 = 8 * MAX_TABLE_BYTES as u64;

/// Why the IP assignment state could not be saved or loaded.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The user has no access to the directory or file.
    #[error(
        "{path}: permission denied: run as root, or make this user the owner of the directory named by --state"
    )]
    Permission {
        /// The inaccessible file or directory.
        path: PathBuf,
    },
    /// Any other I/O error.
    #[error(
        "{path}: {source}: make sure that the directory named by --state is on a writable disk with free space"
    )]
    Io {
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A write has been blocked for several seconds.
    #[error(
        "{path}: the disk has not answered for seconds: check the disk of the directory named by --state"
    )]
    Stalled {
        /// The state directory.
        path: PathBuf,
    },
    /// The path exists but is not a state file.
    #[error(
        "{path}: {why}: restore the file from a backup, or delete it to start without assignments"
    )]
    Strange {
        /// The path of the state file.
        path: PathBuf,
        /// Why the path is not usable as a state file.
        why: String,
    },
    /// The state file's content is invalid.
    #[error(
        "{path}: not readable as assignments ({why}); a copy is kept as {copy}: restore the file from a backup, or delete it to start \
         without assignments"
    )]
    Corrupt {
        /// The path of the state file.
        path: PathBuf,
        /// The path where a copy of the corrupt file is kept.
        copy: PathBuf,
        /// The parse or validation error.
        why: String,
    },
    /// The file was written by a later version.
    #[error(
        "{path}: format {found} is newer than {FORMAT_VERSION}, which this version reads: run the version that wrote it"
    )]
    Newer {
        /// The path of the state file.
        path: PathBuf,
        /// The format version found in the file.
        found: u32,
    },
}

impl StoreError {
    /// The path that could not be used, the reason, and the remedy.
    pub(crate) fn parts(&self) -> (&Path, String, &'static str) {
        let room = "Free space on its disk, or make it writable";
        match self {
            Self::Permission { path } => (
                path,
                "permission denied".to_owned(),
                "Run the agent as root, or make its user the owner of the directory",
            ),
            Self::Io { path, source } => (path, source.to_string(), room),
            Self::Stalled { path } => (
                path,
                "the disk has not answered for 5 seconds".to_owned(),
                "Check its disk",
            ),
            Self::Strange { path, .. } | Self::Corrupt { path, .. } | Self::Newer { path, .. } => {
                (path, self.to_string(), room)
            }
        }
    }

    fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => Self::Permission { path },
            _ => Self::Io { path, source },
        }
    }
}

/// Persistent storage for a member's Paxos state and IP assignments.
pub trait Store: Send {
    /// The last saved IP assignment state; `None` at the very first start.
    fn load(&mut self) -> Result<Option<Saved>, StoreError>;
    /// Starts writing `saved` to disk; only one save at a time. [`Store::saved`] and [`Store::try_saved`] report the result.
    fn save(&mut self, saved: Arc<Saved>);
    /// The result of the current save, if it has finished: without an error, the state is on disk.
    fn try_saved(&mut self) -> Option<Result<(), StoreError>>;
    /// Waits for the result of the current save; never returns if nothing is being saved. Cancel-safe.
    fn saved(&mut self) -> impl Future<Output = Result<(), StoreError>> + Send;
    /// The state directory, for messages.
    fn folder(&self) -> &Path;
}

/// A store in memory, for tests and for a node that keeps no state.
#[derive(Debug, Default)]
pub struct MemoryStore {
    /// The last saved IP assignment state.
    pub saved: Option<Saved>,
    /// If set, saving fails with this error.
    pub broken: Option<io::ErrorKind>,
    /// If set, writes never finish.
    pub hangs: bool,
    end: Option<Result<(), StoreError>>,
}

impl Store for MemoryStore {
    fn load(&mut self) -> Result<Option<Saved>, StoreError> {
        Ok(self.saved.clone())
    }

    fn save(&mut self, saved: Arc<Saved>) {
        if self.hangs {
            return;
        }
        self.end = Some(match self.broken {
            Some(kind) => Err(StoreError::io(self.folder(), kind.into())),
            None => {
                self.saved = Some((*saved).clone());
                Ok(())
            }
        });
    }

    fn try_saved(&mut self) -> Option<Result<(), StoreError>> {
        self.end.take()
    }

    async fn saved(&mut self) -> Result<(), StoreError> {
        match self.end.take() {
            Some(end) => end,
            None => std::future::pending().await,
        }
    }

    fn folder(&self) -> &Path {
        Path::new("memory")
    }
}

/// Reads and writes the state file in a directory, with blocking I/O.
#[derive(Debug, Clone)]
pub struct DirStore {
    dir: PathBuf,
}

/// The serialised form of the state file. The `agreed` assignment table is omitted if it equals the accepted one (`held`), which is the
/// usual case.
#[derive(Serialize)]
struct FileRef<'a> {
    format: u32,
    promised: &'a Ballot,
    held: &'a Table,
    #[serde(skip_serializing_if = "Option::is_none")]
    agreed: Option<&'a Table>,
}

impl<'a> FileRef<'a> {
    fn new(saved: &'a Saved) -> Self {
        let differs = saved.agreed.version != saved.held.version;
        Self {
            format: FORMAT_VERSION,
            promised: &saved.promised,
            held: &saved.held,
            agreed: differs.then_some(&saved.agreed),
        }
    }
}

#[derive(Deserialize)]
struct FileContent {
    promised: Ballot,
    held: Arc<Table>,
    agreed: Option<Arc<Table>>,
}

impl From<FileContent> for Saved {
    fn from(read: FileContent) -> Self {
        Self {
            agreed: read.agreed.unwrap_or_else(|| Arc::clone(&read.held)),
            promised: read.promised,
            held: read.held,
        }
    }
}

#[derive(Deserialize)]
struct FileFormat {
    format: u32,
}

impl DirStore {
    /// Opens the state directory, creating it if necessary.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let dir = dir.into();
        fs::create_dir_all(&dir).map_err(|e| StoreError::io(&dir, e))?;
        Ok(Self { dir })
    }

    /// The path of the state directory.
    pub fn folder(&self) -> &Path {
        &self.dir
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
        state_file::read(path, MAX_FILE_BYTES).map_err(|error| match error {
            FileError::Strange(why) => {
                let path = path.to_owned();
                StoreError::Strange { path, why }
            }
            FileError::Io(error) => StoreError::io(path, error),
        })
    }

    fn corrupt(&self, path: PathBuf, bytes: &[u8], why: String) -> StoreError {
        let copy = self.dir.join(CORRUPT_COPY);
        // The corrupt state file remains in any case, so nothing is lost if the copy fails.
        let _ = state_file::create_anew(&copy).and_then(|mut file| file.write_all(bytes));
        StoreError::Corrupt { path, copy, why }
    }
}

impl DirStore {
    /// The last saved IP assignment state; `None` at the very first start.
    pub fn load(&self) -> Result<Option<Saved>, StoreError> {
        let path = self.dir.join(FILE);
        let Some(bytes) = self.read(&path)? else {
            return Ok(None);
        };
        match serde_json::from_slice::<FileFormat>(&bytes) {
            Ok(FileFormat {
                format: FORMAT_VERSION,
            }) => {}
            Ok(FileFormat { format }) => {
                return Err(StoreError::Newer {
                    path,
                    found: format,
                });
            }
            Err(e) => return Err(self.corrupt(path, &bytes, e.to_string())),
        }
        match serde_json::from_slice::<FileContent>(&bytes).map(Saved::from) {
            Ok(saved) => match saved.exhausted() {
                None => Ok(Some(saved)),
                Some(n) => {
                    let why = format!(
                        "the file contains the round or number {n}, but members only accept numbers below {MAX_ROUND}"
                    );
                    Err(self.corrupt(path, &bytes, why))
                }
            },
            Err(e) => Err(self.corrupt(path, &bytes, e.to_string())),
        }
    }

    /// Writes the IP assignment state, and blocks until it is on disk.
    pub fn save(&self, saved: &Saved) -> Result<(), StoreError> {
        let text = serde_json::to_vec(&FileRef::new(saved)).map_err(io::Error::from);
        let written = text.and_then(|text| state_file::replace(&self.dir.join(FILE), &text));
        written.map_err(|e| StoreError::io(&self.dir, e))
    }
}
