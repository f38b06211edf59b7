//! How long the controller's Lease lasts, and how long a request for it may take.
//!
//! As in client-go (`resourcelock.NewFromKubeconfig`), a request gets half of the time for which a renewal counts, so one that hangs does
//! not end a term. Our Lease is shorter than those of Kubernetes. While the API server is too slow for it, it lasts as long as theirs.

use std::future::Future;
use std::time::Duration;

use ferrolb_api::refusal::Refusal;
use tokio::time::{Instant, timeout};
use tracing::info;

/// The holder stops this long before others may take the Lease, so that its last request has an answer by then.
pub(super) const SAFETY_MARGIN: Duration = Duration::from_millis(1500);
/// The default of `--leader-elect-lease-duration` in Kubernetes.
const SLOW_LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long one slow request counts.
const SLOW_FOR: Duration = Duration::from_secs(300);

/// The duration that was asked for, and what is known of the API server's speed.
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
        match Instant::now() < self.slow_until {
            true => self.usual.max(SLOW_LEASE_DURATION),
            false => self.usual,
        }
    }

    /// Makes a request within its limit.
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
        let remedy = match self.lasts() > lasts {
            true => "the next request gets more time",
            false => "if it is that slow, raise --lease-duration",
        };
        answer.map_err(|_| Refusal::Unanswered {
            why: format!("no answer within {:?}; {remedy}", request_limit(lasts)),
        })?
    }
}

fn request_limit(lasts: Duration) -> Duration {
    lasts.saturating_sub(SAFETY_MARGIN) / 2
}
