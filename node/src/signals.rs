//! The signals that end a node. In a container the node is process 1, for which the kernel drops signals without a handler. So the
//! handlers are there from the beginning, and everything that may take long is waited for together with them.

use ferrolb_speaker::run::Stop;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::Error;

/// SIGTERM and SIGINT.
#[derive(Debug)]
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, Error> {
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(Error::failed)?,
            interrupt: signal(SignalKind::interrupt()).map_err(Error::failed)?,
        })
    }

    /// Waits for one, and returns its name and its meaning. Cancel safe.
    pub(crate) async fn stop(&mut self) -> (&'static str, Stop) {
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", Stop::Restart),
            _ = self.interrupt.recv() => ("SIGINT", Stop::Leave),
        }
    }

    /// Waits for the end of a step of the start. `None`: the node is to stop before that.
    pub(crate) async fn unless<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            (signal, _) = self.stop() => {
                tracing::info!(signal, "stopping before the start was complete; what is programmed stays");
                None
            }
            done = step => Some(done),
        }
    }
}
