//! Lets status and metrics readers request an inspection: a fresh reading of the kernel by the proxy.

use std::sync::Arc;

use tokio::sync::Notify;

/// A handle for both requesting and serving inspections (fresh kernel readings). Concurrent requests share one inspection.
#[derive(Debug, Clone, Default)]
pub struct Inspections {
    requested: Arc<Notify>,
    ended: Arc<Notify>,
}

impl Inspections {
    /// Requests a fresh kernel reading without waiting for the result.
    pub fn ask(&self) {
        self.requested.notify_one();
    }

    /// Requests a fresh kernel reading, and waits until the proxy's snapshot has the result. Service changes take
    /// priority, so use a timeout.
    pub async fn fresh(&self) {
        let ended = self.ended.notified();
        self.ask();
        ended.await;
    }

    pub(crate) async fn requested(&self) {
        self.requested.notified().await;
    }

    pub(crate) fn end(&self) {
        self.ended.notify_waiters();
    }
}
