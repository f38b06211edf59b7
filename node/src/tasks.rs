//! The tasks on which a daemon depends.

use tokio::task::JoinSet;

use crate::error::Error;

/// What runs in parallel with the node's loop. When one of these tasks ends, the node ends.
pub(crate) type Tasks = JoinSet<Result<(), Error>>;
