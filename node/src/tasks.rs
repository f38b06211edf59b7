//! The background tasks that the agent or a control-plane member cannot run without.

use tokio::task::JoinSet;

use crate::error::Error;

/// The tasks that run alongside the main loop. The agent exits when any of them ends.
pub(crate) type Tasks = JoinSet<Result<(), Error>>;
