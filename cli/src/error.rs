//! The errors that end the program: one sentence each that says how to fix it, and an exit code.

use std::io::Write;
use std::path::PathBuf;

/// The exit code of `explain` for an unknown Service. `explain` also uses it to interpret a node's response.
pub(crate) const NO_SERVICE: u8 = 4;

/// Why `ferrolb` ends with an error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The arguments contradict each other or are incomplete.
    #[error("{0}")]
    Usage(String),
    /// The agent cannot start, or failed.
    #[error(transparent)]
    Node(#[from] ferrolb_node::Error),
    /// The agent's status socket does not answer.
    #[error(
        "no agent responds on {path}: {source}; is `ferrolb node` running with this --socket, and are you root or in its group? (For a \
         whole cluster, use --kubeconfig)",
        path = path.display()
    )]
    NoNode {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The agent accepts connections on its status socket but does not answer.
    #[error(
        "the agent on {path} is running, but it did not answer: it is overloaded or shutting down; retry, and check the agent's log if \
         this persists",
        path = path.display()
    )]
    Busy { path: PathBuf },
    /// A request to an API server failed, in a command that does not retry.
    #[error("{server}: {why}")]
    ApiServer { server: String, why: String },
    /// `status --exit-code` found an unhealthy status.
    #[error("problems were found: see the status output")]
    NotWell,
    /// `ferrolb check` found a fault.
    #[error("the check failed: see the output for the cause and the fix")]
    Lacking,
    /// `explain` found a fault.
    #[error("a fault was found: see the explanation")]
    Fault,
    /// `explain` does not know the Service.
    #[error("{0}")]
    NoService(String),
    /// A component of a daemon failed permanently.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// The exit code: 2 for a usage error, 3 for an unhealthy status, a failed check or an explained fault, 4 for an unknown Service,
    /// and 1 otherwise.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::NotWell | Self::Fault | Self::Lacking => 3,
            Self::NoService(_) => NO_SERVICE,
            Self::Usage(_) | Self::Node(ferrolb_node::Error::Usage(_)) => 2,
            _ => 1,
        }
    }

    /// Wraps an error of another crate by its message.
    pub(crate) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Writes to standard output. A reader that closes the pipe early (`| head`) is not an error.
pub(crate) fn print(text: &[u8]) -> Result<(), Error> {
    match std::io::stdout().write_all(text) {
        Err(e) if e.kind() != std::io::ErrorKind::BrokenPipe => Err(Error::failed(e)),
        _ => Ok(()),
    }
}
