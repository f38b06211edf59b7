//! The agent's fatal errors. Each is one sentence that says what to do.

use std::path::PathBuf;

/// An error that stops the agent or prevents it from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The settings contradict each other, or something is missing.
    #[error("{0}")]
    Usage(String),
    /// A file or directory can't be used.
    #[error("{path}: {source}", path = path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The socket for `status` can't be created.
    #[error(
        "the socket for `ferrolb status` cannot be created at {path}: {source}; run as root, or give another path with --socket",
        path = path.display()
    )]
    Socket {
        /// The path of the status socket.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The state directory can't be used.
    #[error(
        "the state directory {path} cannot be used: {source}; set --state to a directory that this user can write to",
        path = path.display()
    )]
    State {
        /// The path of the state directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// Another agent is already running with this state directory or socket.
    #[error("another node uses {path}; stop it first. Only one agent can run per machine", path = path.display())]
    InUse {
        /// The state directory or socket that is in use.
        path: PathBuf,
    },
    /// A component of the agent failed permanently.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Wraps the error of another crate by its message.
    pub(crate) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}
