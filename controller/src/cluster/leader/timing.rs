//! The duration of the leader election Lease, and the timeout of requests for it.
//!
//! As in client-go (`resourcelock.NewFromKubeconfig`), the request timeout is half the renew deadline, so one hung request does not end a
//! term. Our lease duration is shorter than Kubernetes' default, and is raised to that default while the API server is too slow.

use std::future::Future;
use std::time::Duration;

use ferrolb_api::refusal::Refusal;
use tokio::time::{Instant, timeout};
use tracing::info;

/// The leader stops writing this long before others may take the Lease, so that its last request completes by then.
pub(super) const SAFETY_MARGIN: Duration = Duration::from_millis(1500);
/// The default of `--leader-elect-lease-duration` in Kubernetes.
const SLOW_LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long the longer lease duration stays in effect after a slow request.
const SLOW_FOR: Duration = Duration::from_secs(300);

/// The configured lease duration, and until when the API server counts as slow.
pub(super) struct LeaseTiming {
    usual: Duration,
    slow_until: Instant,
}

impl LeaseTiming {
    pub(super) fn new(usual: Duration) -> Self {
        Self {
            usual,
            slow_until: Instant::now(),
        }
    }

    /// The duration of a Lease that is written now.
    pub(super) fn lasts(&self) -> Duration {
        if Instant::now() < self.slow_until {
            self.usual.max(SLOW_LEASE_DURATION)
        } else {
            self.usual
        }
    }

    /// Runs a Lease request with a timeout, and switches to the longer lease duration if the request is slow.
    pub(super) async fn in_time<T>(
        &mut self,
        request: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let (began, lasts) = (Instant::now(), self.lasts());
        let answer = timeout(request_limit(lasts), request).await;
        if began.elapsed() >= request_limit(self.usual) {
            self.slow_until = Instant::now() + SLOW_FOR;
            if lasts < SLOW_LEASE_DURATION {
                info!(
                    "the API server is slow, so the Lease lasts {SLOW_LEASE_DURATION:?} for a while"
                );
            }
        }
        let remedy = if self.lasts() > lasts {
            "the next request gets a longer timeout"
        } else {
            "if the API server is this slow, raise --lease-duration"
        };
        answer.map_err(|_| Refusal::Unanswered {
            why: format!("no answer within {:?}; {remedy}", request_limit(lasts)),
        })?
    }
}

fn request_limit(lasts: Duration) -> Duration {
    lasts.saturating_sub(SAFETY_MARGIN) / 2
}
