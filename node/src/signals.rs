//! Shutdown signals. In a container the agent is PID 1, for which the kernel drops signals without a handler. The handlers are therefore
//! installed first, and every slow step is raced against them.

use ferrolb_speaker::run::Stop;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::error::Error;

/// A signal's name, and the kind of shutdown that it requests.
type Signal = (&'static str, Stop);

/// Receives SIGTERM (restart) and SIGINT (leave).
#[derive(Debug)]
pub(crate) struct Signals(mpsc::Receiver<Signal>);

impl Signals {
    pub(crate) fn new() -> Result<Self, Error> {
        let mut terminate = signal(SignalKind::terminate()).map_err(Error::failed)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::failed)?;
        let (tell, signals) = Self::channel();
        tokio::spawn(async move {
            let _ = tell.try_send(tokio::select! {
                _ = terminate.recv() => ("SIGTERM", Stop::Restart),
                _ = interrupt.recv() => ("SIGINT", Stop::Leave),
            });
        });
        Ok(signals)
    }

    /// Creates a `Signals` that is fed by the returned sender instead of the OS.
    pub(crate) fn channel() -> (mpsc::Sender<Signal>, Self) {
        let (tell, signals) = mpsc::channel(1);
        (tell, Self(signals))
    }

    /// Waits for a shutdown signal. Cancel safe.
    pub(crate) async fn stop(&mut self) -> Signal {
        match self.0.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// Awaits a startup step. Returns `None` if a shutdown signal arrives first.
    pub(crate) async fn unless_stopped<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            (signal, _) = self.stop() => {
                tracing::info!(signal, "stopping before startup completed; programmed rules stay in place");
                None
            }
            done = step => Some(done),
        }
    }
}
