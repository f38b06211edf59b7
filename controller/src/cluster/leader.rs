//! Leader election with a Lease, as in Kubernetes' own controllers. Only the leader writes.
//!
//! A candidate acquires the Lease after seeing it unchanged for a full lease duration, or at once if the holder released it, so clock skew
//! does not matter. The leader stops writing well before others may acquire the Lease, even if it was suspended: every write checks the
//! time first ([`Term::is_on`]). The timeouts derive from the lease duration, which adapts to the API server's latency (`timing`).

mod timing;

use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ferrolb_api::ObjectKey;
use ferrolb_api::refusal::Refusal;
use ferrolb_source::cluster::access::refusal;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{info, warn};

use self::timing::{LeaseTiming, SAFETY_MARGIN};
use super::diff::Write;
use super::event::Event;
use super::lease::VERSION;
use super::pool_status::PoolStatus;
use super::verdict::Verdict;
use super::writer::Writer;

/// The default duration of the leader election Lease.
pub const LEASE_DURATION: Duration = Duration::from_secs(5);
/// The interval between renewals of the leader election Lease.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How often a non-leader polls the leader election Lease. A renewal is assumed to have happened this long before it was seen, so that
/// polling does not delay failover. [`SAFETY_MARGIN`] covers the resulting early takeover.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for releasing the Lease on shutdown.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before retrying a failed Lease renewal.
const RENEW_RETRY_DELAY: Duration = Duration::from_millis(300);

/// Storage for the leader election Lease.
pub trait Leases: Sync {
    /// Reads the Lease, if it exists.
    fn get(&self) -> impl Future<Output = Result<Option<Lease>, Refusal>> + Send;
    /// Creates the Lease, or replaces it if `resourceVersion` is set and still current.
    fn put(&self, lease: Lease) -> impl Future<Output = Result<Lease, Refusal>> + Send;
}

/// A Lease stored in the Kubernetes API.
pub struct KubeLease {
    leases: Api<Lease>,
    name: String,
}

impl KubeLease {
    /// Creates a handle to the Lease `namespace/name`.
    pub fn new(client: Client, namespace: &str, name: &str) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            name: name.to_owned(),
        }
    }
}

impl Leases for KubeLease {
    async fn get(&self) -> Result<Option<Lease>, Refusal> {
        let found = self.leases.get_opt(&self.name).await;
        found.map_err(|e| refusal(&e, "get leases.coordination.k8s.io"))
    }

    async fn put(&self, mut lease: Lease) -> Result<Lease, Refusal> {
        lease.metadata.name = Some(self.name.clone());
        let params = PostParams::default();
        let done = match lease.metadata.resource_version {
            None => self.leases.create(&params, &lease).await,
            Some(_) => self.leases.replace(&self.name, &params, &lease).await,
        };
        done.map_err(|e| refusal(&e, "create and update leases.coordination.k8s.io"))
    }
}

/// A leadership term: the period during which a controller may write. Clones share the deadline.
#[derive(Clone, Debug)]
pub struct Term(Arc<watch::Sender<Instant>>);

impl Term {
    fn until(at: Instant) -> Self {
        Self(Arc::new(watch::Sender::new(at)))
    }

    fn end(&self) -> Instant {
        *self.0.borrow()
    }

    /// Moves the end of the leadership term to `until`. An expired term stays expired, because its tasks are already stopping.
    fn extend(&self, until: Instant) {
        self.0.send_if_modified(|end| {
            let is_on = Instant::now() < *end;
            if is_on {
                *end = until;
            }
            is_on
        });
    }

    /// Whether the leadership term is still running.
    pub fn is_on(&self) -> bool {
        Instant::now() < self.end()
    }

    /// Makes the leadership term end no later than `until`.
    fn shorten(&self, until: Instant) {
        if until < self.end() {
            self.extend(until);
        }
    }

    /// Waits until the leadership term ends.
    pub async fn over(&self) {
        let mut end = self.0.subscribe();
        while self.is_on() {
            let at = *end.borrow_and_update();
            tokio::select! {
                () = sleep_until(at) => {}
                _ = end.changed() => {}
            }
        }
    }
}

/// The elected controller. A separate task renews the Lease, so that processing a large list cannot delay a renewal.
pub struct Leader<L> {
    term: Term,
    serving: JoinHandle<Candidate<L>>,
    leave: oneshot::Sender<()>,
}

impl<L: Leases + Send + 'static> Leader<L> {
    /// Starts renewing the Lease of a candidate that was elected for this term.
    pub fn of(mut candidate: Candidate<L>, term: Term) -> Self {
        let (leave, left) = oneshot::channel();
        let held = term.clone();
        let serving = tokio::spawn(async move {
            tokio::select! {
                () = candidate.serve(&held) => {}
                _ = left => {}
            }
            candidate
        });
        Self {
            term,
            serving,
            leave,
        }
    }

    /// The term during which the leader may write.
    pub fn term(&self) -> Term {
        self.term.clone()
    }

    /// Stops renewing the Lease, and returns the candidate. `None` if the renewal task failed.
    pub async fn end(self) -> Option<Candidate<L>> {
        let _ = self.leave.send(());
        self.serving.await.ok()
    }
}

/// A controller that takes part in leader election.
pub struct Candidate<L> {
    leases: L,
    /// The `holderIdentity` of this controller, unique per process.
    me: String,
    timing: LeaseTiming,
    /// The Lease that the last request returned, if that request was a successful write.
    written: Option<Lease>,
    /// When this controller last began a write of the Lease.
    signed_at: Option<Instant>,
    /// The Lease's last observed `resourceVersion`, and since when it has been unchanged.
    seen: Option<(String, Instant)>,
    /// Whether this controller has read or acquired the Lease, which shows that its RBAC permissions work.
    known: Arc<AtomicBool>,
}

/// The result of an attempt to acquire or renew the Lease.
enum Attempt {
    /// This controller holds the Lease, and may write until the given time.
    Held(Instant),
    /// The named controller holds the Lease, at least until the given time.
    Taken(String, Instant),
}

impl<L: Leases> Candidate<L> {
    /// Creates a candidate with the holder identity `me`, which must be unique to this process.
    pub fn new(leases: L, me: String) -> Self {
        Self {
            leases,
            me,
            timing: LeaseTiming::new(LEASE_DURATION),
            written: None,
            signed_at: None,
            seen: None,
            known: Arc::default(),
        }
    }

    /// Sets the lease duration: whole seconds, and no less than [`LEASE_DURATION`].
    #[must_use]
    pub fn lasting(self, lasts: Duration) -> Self {
        let timing = LeaseTiming::new(lasts.max(LEASE_DURATION));
        Self { timing, ..self }
    }

    /// A flag that is set once this controller has read the Lease.
    pub fn known(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.known)
    }

    /// Waits until this controller holds the Lease.
    pub async fn elected(&mut self) -> Term {
        let (mut holder, mut failing) = (None, false);
        self.written = None;
        loop {
            let mut next = Instant::now() + POLL_INTERVAL;
            match self.attempt(None).await {
                Ok(Attempt::Held(until)) => {
                    self.known.store(true, Ordering::Relaxed);
                    info!("this controller is the leader and assigns load-balancer IPs");
                    return Term::until(until);
                }
                Ok(Attempt::Taken(other, until)) => {
                    next = next.min(until);
                    self.known.store(true, Ordering::Relaxed);
                    failing = false;
                    if holder.as_ref() != Some(&other) {
                        info!(
                            holder = other,
                            "another controller is the leader; this controller is on standby"
                        );
                        holder = Some(other);
                    }
                }
                // Another candidate acquired the Lease first.
                Err(Refusal::AlreadyExists | Refusal::Conflict { .. }) => {}
                Err(refusal) => {
                    next = Instant::now() + RENEW_INTERVAL;
                    if !std::mem::replace(&mut failing, true) {
                        warn!(
                            "cannot use the leader election Lease: {refusal}. This controller writes nothing until it holds the Lease"
                        );
                    }
                }
            }
            sleep_until(next).await;
        }
    }

    /// Renews the Lease. Returns when the leadership term is over, because the API server did not answer or another controller has the
    /// Lease.
    pub async fn serve(&mut self, term: &Term) {
        let renewal = |signed_at: Option<Instant>| {
            signed_at.map_or_else(Instant::now, |at| at + RENEW_INTERVAL)
        };
        let mut next = renewal(self.signed_at);
        while term.is_on() {
            sleep_until(next.min(term.end())).await;
            let renewed = timeout_at(term.end(), self.attempt(Some(term))).await;
            next = Instant::now() + RENEW_RETRY_DELAY;
            match renewed {
                Ok(Ok(Attempt::Held(until))) => {
                    term.extend(until);
                    next = renewal(self.signed_at);
                }
                Ok(Ok(Attempt::Taken(..))) => {
                    term.extend(Instant::now());
                }
                _ => {}
            }
        }
        warn!("this controller is no longer the leader, and stops writing");
    }

    /// Gives the Lease up, so that another controller takes it at once.
    pub async fn resign(&mut self) {
        if self.signed_at.is_none() {
            return;
        }
        let give_up = async || {
            let Some(mut lease) = self.leases.get().await? else {
                return Ok(());
            };
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_ref() != Some(&self.me) {
                return Ok(());
            }
            spec.holder_identity = None;
            spec.renew_time = Some(MicroTime(Timestamp::now()));
            self.leases.put(lease).await.map(drop)
        };
        let done = timeout(RESIGN_TIMEOUT, async {
            match give_up().await {
                // The last Lease renewal was still in flight, so retry the release.
                Err(Refusal::Conflict { .. }) => give_up().await,
                done => done,
            }
        });
        let done = done.await;
        let why = match done {
            Ok(Ok(())) => return,
            Ok(Err(refusal)) => refusal.to_string(),
            Err(_) => "the API server does not answer".to_owned(),
        };
        let lasts = self.timing.lasts();
        warn!("the Lease was not released ({why}); another controller can acquire it in {lasts:?}");
    }

    /// Tries to take the Lease, or to renew it while leading. A renewal is one request, unless the previous one failed.
    async fn attempt(&mut self, term: Option<&Term>) -> Result<Attempt, Refusal> {
        let lease = match self.written.take() {
            Some(lease) => lease,
            None => match self.timing.in_time(self.leases.get()).await? {
                None => Lease::default(),
                Some(lease) => match self.other_holder(&lease) {
                    Some((holder, until)) => return Ok(Attempt::Taken(holder, until)),
                    None => lease,
                },
            },
        };
        let (began, lasts) = (Instant::now(), self.timing.lasts());
        let until = began + lasts - SAFETY_MARGIN;
        if let Some(term) = term {
            // If this renewal lowers the Lease duration, shorten the leadership term first: the write may apply even if its response is
            // lost.
            term.shorten(until);
        }
        self.signed_at = Some(began);
        let signed = self.claimed_lease(lease, lasts);
        // A write conflict does not prove that the Lease is lost: this controller's previous request may have caused it. The next attempt
        // reads the holder.
        self.written = Some(self.timing.in_time(self.leases.put(signed)).await?);
        Ok(Attempt::Held(until))
    }

    /// The holder and earliest expiry of a freshly read Lease, if another controller holds it.
    fn other_holder(&mut self, lease: &Lease) -> Option<(String, Instant)> {
        let now = Instant::now();
        let version = lease.metadata.resource_version.clone().unwrap_or_default();
        let since = match &self.seen {
            Some((seen, since)) if *seen == version => *since,
            _ => now.checked_sub(POLL_INTERVAL).unwrap_or(now),
        };
        self.seen = Some((version, since));
        let spec = lease.spec.as_ref()?;
        let lasts = spec
            .lease_duration_seconds
            .and_then(|s| u64::try_from(s).ok());
        let until = since + lasts.map_or(LEASE_DURATION, Duration::from_secs);
        let holder = spec.holder_identity.clone()?;
        (!holder.is_empty() && holder != self.me && now < until).then_some((holder, until))
    }

    /// Returns `lease` with this controller as its holder and the current time as its renewal time.
    fn claimed_lease(&self, lease: Lease, lasts: Duration) -> Lease {
        let now = MicroTime(Timestamp::now());
        let old = lease.spec.unwrap_or_default();
        let stays = old.holder_identity.as_ref() == Some(&self.me);
        let spec = LeaseSpec {
            holder_identity: Some(self.me.clone()),
            lease_duration_seconds: i32::try_from(lasts.as_secs()).ok(),
            acquire_time: old.acquire_time.filter(|_| stays).or(Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(
                old.lease_transitions
                    .unwrap_or(0)
                    .saturating_add(i32::from(!stays)),
            ),
            ..LeaseSpec::default()
        };
        Lease {
            metadata: ObjectMeta {
                resource_version: lease.metadata.resource_version,
                annotations: Some(
                    [(VERSION.to_owned(), env!("CARGO_PKG_VERSION").to_owned())].into(),
                ),
                ..ObjectMeta::default()
            },
            spec: Some(spec),
        }
    }
}

/// A `Writer` wrapper that blocks all API writes once the leadership term ends.
pub struct Fenced<'a, W> {
    /// The wrapped writer.
    pub writer: &'a W,
    /// The leadership term during which writes are allowed. `None` always allows them.
    pub term: Option<Term>,
}

impl<W> Fenced<'_, W> {
    async fn checked(&self) {
        if self.term.as_ref().is_some_and(|term| !term.is_on()) {
            // Leadership is lost, so block this write until the main loop stops and drops it.
            pending().await
        }
    }
}

impl<W: Writer> Writer for Fenced<'_, W> {
    async fn assign(&self, write: &Write) -> Result<(), Refusal> {
        self.checked().await;
        self.writer.assign(write).await
    }

    async fn pool(&self, pool: &ObjectKey, status: &PoolStatus) -> Result<(), Refusal> {
        self.checked().await;
        self.writer.pool(pool, status).await
    }

    async fn verdict(&self, verdict: &Verdict) -> Result<(), Refusal> {
        self.checked().await;
        self.writer.verdict(verdict).await
    }

    async fn shows_verdict(&self, verdict: &Verdict) -> Result<bool, Refusal> {
        self.writer.shows_verdict(verdict).await
    }

    async fn counts(&self) -> Result<BTreeMap<ObjectKey, [i64; 4]>, Refusal> {
        self.writer.counts().await
    }

    async fn event(&self, event: &Event) -> Result<(), Refusal> {
        self.checked().await;
        self.writer.event(event).await
    }
}

#[doc(hidden)]
pub use crate::compat::{LASTS, Office};

#[cfg(test)]
mod tests;
