//! Publishes why Services are not served, and which node announces each VIP.
//!
//! Both are derived from the Services whose status changed, at most once a second. Faults are logged. In a cluster they also become events,
//! and announcements become ServiceL2Status or ServiceBGPStatus objects.

mod changes;
pub(crate) mod events;
pub mod heartbeat;
pub(crate) mod l2_status;
pub(crate) mod lease_report;
pub mod observations;
mod owner;
pub mod problems;
#[cfg(test)]
mod testing;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::delta::Delta;
use ferrolb_api::problem::Problem;
use ferrolb_speaker::snapshot::Snapshot;
use tokio::sync::watch;
use tracing::warn;

use self::changes::StatusChanges;
use self::events::Reporter;
use self::events::publish::Publisher;
use self::l2_status::Announcements;
use self::l2_status::routed::Routed;
use self::l2_status::write::Writer;
use self::lease_report::{Annotations, write_report};
use crate::report::cache::Entries;
use crate::report::model::ServiceStatus;

/// The minimum interval between two updates of events and announcement status objects.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node collects its problems for its Lease.
const COLLECT_INTERVAL: Duration = Duration::from_secs(2);

/// The agent's writers of events, status objects and its Lease.
#[derive(Debug)]
pub(crate) struct ToApi {
    publisher: Publisher,
    /// Passes all problems to the node's Lease, if it has one.
    lease: Option<watch::Sender<Annotations>>,
    announcements: Announcements,
    writer: Writer,
    routed: Routed,
    /// ServiceBGPStatus changes, deferred until BGP has reported a route status for every VIP.
    routed_changes: l2_status::Changes,
    bgp_writer: Writer,
}

impl ToApi {
    pub(crate) fn new(
        publisher: Publisher,
        lease: Option<watch::Sender<Annotations>>,
        [writer, bgp_writer]: [Writer; 2],
    ) -> Self {
        Self {
            publisher,
            lease,
            announcements: Announcements::default(),
            writer,
            routed: Routed::default(),
            routed_changes: l2_status::Changes::new(),
            bgp_writer,
        }
    }
}

/// Accumulates status changes, and publishes them at most once per `MIN_REPORT_INTERVAL`.
#[derive(Debug)]
pub(crate) struct StatusPublisher {
    reporter: Reporter,
    /// The API writers. `None` in standalone mode.
    api: Option<ToApi>,
    /// Whether any Service's status may have changed since it was last published.
    dirty: bool,
    /// Services whose status changed since it was last published.
    changed: Delta<ObjectKey, Arc<ServiceStatus>>,
    next: Instant,
    /// When the problems for the Lease are collected next.
    next_lease: Instant,
}

fn uid(entries: &Entries, key: &ObjectKey) -> String {
    let entry = entries.get(key);
    entry.map(|e| e.service.uid.clone()).unwrap_or_default()
}

impl StatusPublisher {
    pub(crate) fn new(api: Option<ToApi>, now: Instant) -> Self {
        Self {
            reporter: Reporter::new(api.is_some(), now),
            api,
            dirty: true,
            changed: Delta::new(),
            next: now,
            next_lease: now,
        }
    }

    /// Schedules publishing of events and status objects, because a Service's status may have changed.
    pub(crate) fn mark_dirty(&mut self) {
        self.dirty = true;
    }

    /// Whether any Service's status may have changed since it was last published.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Records the changed and deleted Services so that their events and status objects are published next time.
    pub(crate) fn record_changes(&mut self, changed: Delta<ObjectKey, Arc<ServiceStatus>>) {
        self.dirty |= !changed.is_empty();
        self.changed.extend(changed);
    }

    /// Briefly delays publishing Service statuses, so that the speaker can first announce the VIPs that a starting proxy has programmed.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.next = now + MIN_REPORT_INTERVAL / 2;
    }

    /// Whether events or status objects are due to be published.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        let announcements = self.api.as_ref().and_then(|api| api.announcements.due());
        let due = [self.reporter.due(), announcements];
        now >= self.next && (self.dirty || due.into_iter().flatten().any(|due| due <= now))
    }

    fn lease(&self) -> Option<&watch::Sender<Annotations>> {
        self.api.as_ref()?.lease.as_ref()
    }

    /// Whether the problems in the node's Lease are due for an update by [`Self::update_lease`].
    pub(crate) fn is_lease_due(&self, now: Instant) -> bool {
        self.lease().is_some() && now >= self.next_lease
    }

    /// Passes all problems of the node to its Lease, if they changed.
    pub(crate) fn update_lease(&mut self, problems: &[Problem], speaker: &Snapshot, now: Instant) {
        self.next_lease = now + COLLECT_INTERVAL;
        let report = write_report(problems, speaker);
        if let Some(lease) = self.lease().filter(|lease| *lease.borrow() != report) {
            lease.send_replace(report);
        }
    }

    /// Writes events for the proxy problems that warrant one. The proxy logs its problems itself.
    pub(crate) fn proxy_problems(
        &mut self,
        problems: &[Problem],
        entries: &Entries,
        is_elected: bool,
    ) {
        let events = self.reporter.proxy_problems(problems, is_elected);
        if let Some(api) = &self.api {
            api.publisher.send(events, |key| uid(entries, key));
        }
    }

    /// Publishes the pending Service status changes as events and status objects. `owner` is the UID of this node's Node object.
    pub(crate) fn report(
        &mut self,
        node: NodeRole<'_>,
        entries: &Entries,
        owner: Option<&str>,
        now: Instant,
    ) {
        self.dirty = false;
        self.next = now + MIN_REPORT_INTERVAL;
        let changed = std::mem::take(&mut self.changed);
        let news = StatusChanges {
            me: node.me,
            settled: node.settled,
            elected: node.elected,
            changed: &changed,
            entries,
        };
        let events = self.reporter.report(news, now);
        for line in events::lines(&events) {
            warn!("{line}");
        }
        let Some(api) = &mut self.api else { return };
        api.publisher.send(events, |key| uid(entries, key));
        let wanted = api.announcements.wanted(news, now);
        // Write no ServiceL2Status until this node has learnt each VIP's owner. Its desired set is empty until then, which would delete
        // valid objects.
        if node.settled {
            api.writer.set_desired(wanted, owner);
        }
        api.routed_changes.extend(api.routed.wanted(news));
        if node.has_routes {
            api.bgp_writer
                .set_desired(std::mem::take(&mut api.routed_changes), owner);
        }
    }
}

/// The state of this node that determines which events and status objects it publishes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeRole<'a> {
    /// The name of this node.
    pub(crate) me: &'a str,
    /// Whether this agent has learnt each VIP's owner since it started.
    pub(crate) settled: bool,
    /// Whether this node is the elected leader, which reports cluster-wide problems.
    pub(crate) elected: bool,
    /// Whether BGP is running and has reported a status for every VIP.
    pub(crate) has_routes: bool,
}
