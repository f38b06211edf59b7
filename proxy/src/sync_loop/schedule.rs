//! When the loop checks, audits and inspects. Pure: the time is an argument.

use std::time::Duration;

use ferrolb_api::Backoff;
use tokio::time::Instant;

use crate::config::Config;

/// So many checks in a row may find a flush before they slow down. A firewall that reloads flushes several things one after another.
const FLUSHES_BEFORE_BACKOFF: u32 = 8;
/// How long an audit that is due gives way to changes. Then they wait for the rest of it.
const MAX_AUDIT_DELAY: Duration = Duration::from_secs(3);
/// Between these numbers of virtual servers, the period of audits grows in proportion: from 30 s to 50 s by default. Audits are most
/// of what a large idle proxy does, and 50 s leave time to repair a foreign change within a minute.
const AUDIT_STRETCH_SERVERS: (u32, u32) = (6_000, 10_000);
/// Those who ask for the status cannot keep the proxy busy.
const MIN_INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// How many inspections may come early in a burst, so that a user who tries a connection and asks again sees its outcome.
const MAX_EARLY_INSPECTIONS: u32 = 4;

/// The period of audits with so many virtual servers, if it is `period` with few.
pub fn audit_period(period: Duration, virtual_servers: usize) -> Duration {
    let (from, to) = AUDIT_STRETCH_SERVERS;
    let servers = u32::try_from(virtual_servers).unwrap_or(to);
    period.saturating_mul(servers.clamp(from, to)) / from
}

#[derive(Debug)]
pub(super) struct Schedule {
    check_period: Duration,
    next_check: Instant,
    flushes: Backoff,
    audit_period: Duration,
    next_audit: Instant,
    /// When the audit that is under way began.
    audit_began: Option<Instant>,
    retries: Backoff,
    virtual_servers: usize,
    next_inspection: Instant,
}

impl Schedule {
    pub(super) fn new(config: &Config, now: Instant) -> Self {
        Self {
            check_period: config.watch,
            next_check: now + config.watch,
            flushes: Backoff::new(config.watch, config.audit),
            audit_period: config.audit,
            next_audit: now,
            audit_began: None,
            retries: Backoff::new(config.retry.start, config.retry.end),
            virtual_servers: 0,
            next_inspection: now,
        }
    }

    pub(super) fn next_check(&self) -> Instant {
        self.next_check
    }

    /// A check has ended, with its repair if there was a flush.
    pub(super) fn checked(&mut self, was_flushed: bool, now: Instant) {
        match was_flushed {
            true => _ = self.flushes.next(0),
            false => self.flushes.reset(),
        }
        // Neither repeated removal by others nor damage that cannot be repaired may keep this node busy.
        let excess = self
            .flushes
            .failures()
            .saturating_sub(FLUSHES_BEFORE_BACKOFF);
        self.next_check = now + self.flushes.after(excess, 0).max(self.check_period);
    }

    /// Whether so many checks in a row have found a flush that they slow down.
    pub(super) fn is_flushed_often(&self) -> bool {
        self.flushes.failures() >= FLUSHES_BEFORE_BACKOFF
    }

    /// From when on an audit takes steps while there is nothing else to do.
    pub(super) fn next_audit(&self) -> Instant {
        self.next_audit
    }

    /// From when on it comes before changes.
    pub(super) fn audit_deadline(&self) -> Instant {
        self.next_audit + MAX_AUDIT_DELAY
    }

    /// An audit takes a step. Returns when it began.
    pub(super) fn auditing(&mut self, now: Instant) -> Instant {
        *self.audit_began.get_or_insert(now)
    }

    pub(super) fn set_size(&mut self, virtual_servers: usize) {
        self.virtual_servers = virtual_servers;
    }

    /// An audit or the start has ended. The period counts from its beginning, but a slow one is followed by a pause too.
    pub(super) fn audited(&mut self, is_complete: bool, now: Instant) {
        if is_complete {
            self.retries.reset();
        }
        let period = match is_complete {
            true => audit_period(self.audit_period, self.virtual_servers),
            false => self.next_retry(),
        };
        let began = self.audit_began.take().unwrap_or(now);
        self.next_audit = (began + period).max(now + period / 2);
    }

    /// The kernel has not done a change. That never delays an audit.
    pub(super) fn refused(&mut self, now: Instant) {
        let retry = now + self.next_retry();
        self.next_audit = self.next_audit.min(retry);
    }

    /// The cause of a refusal may be gone, so what waits for a retry is due now.
    pub(super) fn retry_now(&mut self, now: Instant) {
        if self.retries.failures() > 0 {
            self.retries.reset();
            self.next_audit = self.next_audit.min(now);
        }
    }

    fn next_retry(&mut self) -> Duration {
        let wait = self.retries.next(0).min(self.audit_period);
        audit_period(wait, self.virtual_servers)
    }

    /// Whether the last inspection is too old to answer a question.
    pub(super) fn is_inspection_due(&self, now: Instant) -> bool {
        now + MIN_INSPECTION_INTERVAL * MAX_EARLY_INSPECTIONS >= self.next_inspection
    }

    pub(super) fn inspected(&mut self, now: Instant) {
        self.next_inspection = self.next_inspection.max(now) + MIN_INSPECTION_INTERVAL;
    }
}
