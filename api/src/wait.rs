//! Helpers for `select!` branches that wait on an optional future or deadline.

use std::time::Instant;

/// Waits for a future, or for ever if there is none.
pub async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Waits until a time, or for ever if there is none.
pub async fn until(at: Option<Instant>) {
    or_pending(at.map(|at| tokio::time::sleep_until(at.into()))).await;
}
