//! The controller's main loop: it passes changes, writes and events between the source, [`Core`] and the writer. It decides
//! nothing.

use std::future::{Future, pending};
use std::pin::pin;
use std::time::{Duration, Instant};

use ferrolb_api::internal::send_if_changed;
use ferrolb_api::problem::Problem;
use ferrolb_api::random;
use ferrolb_api::wait::until;
use ferrolb_source::Source;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::api::events::insist;
use super::core::{Core, Mandate};
use super::event::Event;
use super::lease::ReportedOwners;
use super::meter::Meter;
use super::pool_status::Statuses;
use super::problem_board::STARTUP_GRACE;
use super::reconcile;
use super::verdict::Verdict;
use super::writer::Writer;
use crate::state::Settings;

/// The capacity for pending events: enough for a first event for each Service of a large cluster. More are dropped; the log has
/// them.
const MAX_PENDING_EVENTS: usize = 16_384;
/// The minimum interval between pool usage updates. Each update visits every range, however little has changed.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);
/// How long shutdown waits for in-flight requests: less than a pod's grace period (30 s), and short enough for interactive use.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The controller's polled inputs, which do not come from its `Source`.
#[derive(Clone, Debug)]
pub struct Reports {
    /// The IPs that nodes found in use on the network.
    pub found: watch::Receiver<ReportedOwners>,
    /// Problems about objects that are ignored because they are in the wrong namespace.
    pub unused: watch::Receiver<Vec<Problem>>,
}

impl Default for Reports {
    /// Creates inputs that never report an IP conflict or a misplaced object.
    fn default() -> Self {
        Self {
            found: watch::Sender::default().subscribe(),
            unused: watch::Sender::default().subscribe(),
        }
    }
}

/// Runs the controller until `stop` resolves or `source` ends. In-flight status writes and events then get 3 s to finish, after which their
/// outcome is unknown. Queued writes are dropped, because the next leader recomputes them from the Services.
pub async fn run<S: Source, W: Writer>(
    source: S,
    writer: &W,
    settings: Settings,
    reports: Reports,
    meter: &Meter,
    stop: impl Future<Output = ()>,
) {
    run_controller(
        source,
        writer,
        settings,
        reports,
        meter,
        stop,
        Mandate::default(),
    )
    .await;
}

/// Runs the controller's main loop, like [`run`]. `mandate` selects which Service statuses are written, and whether Services get node IPs.
/// `mandate` is a separate argument because a new field in [`Settings`] would break the public API.
pub async fn run_controller<S: Source, W: Writer>(
    mut source: S,
    writer: &W,
    settings: Settings,
    mut reports: Reports,
    meter: &Meter,
    stop: impl Future<Output = ()>,
    mandate: Mandate,
) {
    let corrects = settings.class.is_none();
    let mut core = Core::new(settings, mandate);
    let slot = || meter.problems().slot();
    let (problems, write_failures) = (slot(), slot());
    let mut first_batch_due = Some(now() + STARTUP_GRACE);
    let mut writes = FuturesUnordered::new();
    let (to, events) = mpsc::channel(MAX_PENDING_EVENTS);
    let mut reporter = pin!(report_all(writer, events));
    let (show, shown) = watch::channel(Statuses::new());
    let mut pool_writer = pin!(reconcile::pool_statuses(writer, shown, corrects, slot()));
    let (set_verdict, wanted_verdict) = watch::channel(None::<Verdict>);
    let mut verdict_writer = pin!(reconcile::verdict(writer, wanted_verdict, slot()));
    let publish = |core: &Core| {
        let statuses = core.measure(meter);
        send_if_changed(&show, statuses);
        let verdict = core.verdict();
        send_if_changed(&set_verdict, verdict);
        problems.set(core.problems());
    };
    let (mut unpublished, mut quiet_until) = (false, now());
    let mut stop = pin!(stop);
    // Mark the watch channels as changed, so that the main loop also processes their initial values.
    reports.found.mark_changed();
    reports.unused.mark_changed();
    loop {
        while let Some(write) = core.begin(now()) {
            writes.push(async move {
                let result = writer.assign(&write).await;
                (write.key, result)
            });
        }
        let (in_flight, waiting) = core.left();
        meter.set_pending(in_flight + waiting);
        write_failures.set_refused("Service status", core.write_failures());
        let (due, reusable) = (core.due(), core.reuse_due());
        let reported: Vec<Event> = tokio::select! {
            () = &mut stop => break,
            () = &mut reporter => return,
            () = &mut pool_writer => return,
            () = &mut verdict_writer => return,
            Some((key, result)) = writes.next() => {
                meter.count_write(&result);
                core.done(&key, result, now(), random::number()).into_iter().collect()
            }
            batch = source.next() => match batch {
                Some(batch) => {
                    meter.count_updates(batch.changes.len());
                    unpublished = true;
                    first_batch_due = None;
                    core.batch(batch, now())
                }
                None => break,
            },
            unused = next_report(&mut reports.unused) => {
                unpublished = true;
                core.unused(unused)
            }
            found = next_report(&mut reports.found) => {
                unpublished = true;
                core.found(&found, now())
            }
            () = until(reusable) => {
                unpublished = true;
                core.wake(now())
            }
            () = until(unpublished.then_some(quiet_until)) => {
                publish(&core);
                unpublished = false;
                quiet_until = now() + PUBLISH_INTERVAL;
                continue;
            }
            () = until(first_batch_due) => {
                problems.set_waiting(&source.waits_for().join("; "));
                first_batch_due = Some(now() + STARTUP_GRACE);
                continue;
            }
            () = until(due) => continue,
        };
        send(&to, reported);
    }
    let finish = async {
        while let Some((key, result)) = writes.next().await {
            send(&to, core.done(&key, result, now(), random::number()));
        }
        drop(to);
        // On shutdown, write each pool's `status.recentlyUsed` once more, so that the next leader restores all VIP reuse delays.
        for (pool, (_, status)) in core.measure(meter) {
            if status.recently_used.is_some()
                && let Err(refusal) = writer.pool(&pool, &status).await
            {
                warn!(
                    "IPAddressPool {pool}: its status may be missing recently used IPs: {refusal}"
                );
            }
        }
    };
    let finish = join(finish, reporter);
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, finish)
        .await
        .is_err()
    {
        warn!("the API server did not answer in time, so the last write may not have arrived");
    }
    match core.left() {
        (0, 0) => {}
        (in_flight, waiting) => info!(
            flying = in_flight,
            waiting, "writes left to the next controller"
        ),
    }
}

fn send(to: &mpsc::Sender<Event>, events: impl IntoIterator<Item = Event>) {
    for event in events {
        if to.try_send(event).is_err() {
            warn!("too many events are queued for the API server: dropping one");
        }
    }
}

/// Waits for the channel's next value. Never returns once the sender is dropped.
async fn next_report<T: Clone>(report: &mut watch::Receiver<T>) -> T {
    match report.changed().await {
        Ok(()) => report.borrow_and_update().clone(),
        Err(_) => pending().await,
    }
}

/// Tokio's clock, so that tests can control it.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Publishes the queued Kubernetes events one at a time.
async fn report_all<W: Writer>(writer: &W, mut events: mpsc::Receiver<Event>) {
    let mut failing = false;
    while let Some(event) = events.recv().await {
        match insist(|| writer.event(&event)).await {
            Ok(()) => failing = false,
            Err(refusal) => {
                if !std::mem::replace(&mut failing, true) {
                    warn!(object = %event.object, "event {} not written: {refusal}", event.kind.reason());
                }
            }
        }
    }
}
