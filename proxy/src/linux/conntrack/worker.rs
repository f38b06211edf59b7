//! A thread for work on conntrack, which takes too long for the proxy's loop when there are many connections.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::linux::KernelError;
use crate::linux::netlink::refused;
use crate::linux::sysctl::of_conntrack;

/// The minimum pause after a conntrack dump, as a multiple of the dump's duration.
pub(crate) const MIN_PAUSE_PER_LISTING_TIME: u32 = 20;
/// Callers wait for a dump only up to this conntrack table size, at which a dump takes hardly longer than with an empty table.
const MAX_AWAITED_ENTRIES: u32 = 2000;
/// The longest that a caller waits for the worker thread. Only a CPU-starved machine reaches this limit.
const MAX_WAIT: Duration = Duration::from_secs(5);
const MAX_QUEUED_REQUESTS: usize = 16;

/// Locks state that a worker shares with the proxy's loop, ignoring poisoning.
pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The handle of a conntrack worker thread. Dropping it ends the thread.
#[derive(Debug)]
pub(crate) struct Worker {
    requests: mpsc::Sender<oneshot::Sender<()>>,
    _running: oneshot::Sender<()>,
}

/// The queue from which the conntrack worker thread takes its requests.
pub(crate) struct Requests(mpsc::Receiver<oneshot::Sender<()>>);

impl Worker {
    /// Runs `work` on a new thread, in the caller's network namespace.
    pub(crate) fn start(
        name: &str,
        work: impl AsyncFnOnce(Requests) + Send + 'static,
    ) -> Result<Self, KernelError> {
        let (requests, received) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (_running, dropped) = oneshot::channel();
        let run = move || match tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
        {
            Ok(runtime) => runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = dropped => {}
                    () = work(Requests(received)) => {}
                }
            }),
            Err(error) => {
                tracing::error!(%error, "cannot start a conntrack worker: restart the agent")
            }
        };
        let started = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        started.map_err(|error| refused(format!("start the thread {name}"), error))?;
        Ok(Self { requests, _running })
    }

    /// Wakes the worker thread. The returned channel closes when the thread has done the work.
    pub(crate) fn wake(&self) -> oneshot::Receiver<()> {
        let (request, done) = oneshot::channel();
        // If the request queue is full, the worker thread wakes anyway.
        let _ = self.requests.try_send(request);
        done
    }

    /// Wakes the worker thread. While conntrack has few entries, also waits for the result, so that the next status report includes it.
    pub(crate) async fn wake_and_wait(&self) {
        let is_quick = of_conntrack("count").is_none_or(|count| count <= MAX_AWAITED_ENTRIES);
        let done = self.wake();
        if is_quick {
            let _ = tokio::time::timeout(MAX_WAIT, done).await;
        }
    }
}

impl Requests {
    /// Waits for requests to the worker thread. Dropping a returned sender signals that its request is done.
    pub(crate) async fn next(&mut self) -> Vec<oneshot::Sender<()>> {
        let mut all = Vec::new();
        if self.0.recv_many(&mut all, MAX_QUEUED_REQUESTS).await == 0 {
            std::future::pending::<()>().await;
        }
        all
    }
}
