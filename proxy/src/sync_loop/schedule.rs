//! Schedules the sync loop's checks, audits and inspections. Pure: the time is an argument.

use std::time::Duration;

use ferrolb_api::Backoff;
use tokio::time::Instant;

use crate::config::Config;

/// Kernel state checks back off after this many in a row have found a flush. A firewall reload flushes several times in succession.
const FLUSHES_BEFORE_BACKOFF: u32 = 8;
/// How long Service changes may postpone a kernel state audit that is due. After this delay, changes wait until the audit ends.
const MAX_AUDIT_DELAY: Duration = Duration::from_secs(3);
/// The range of virtual server counts over which the kernel audit interval grows, from 30 s to 50 s by default. Audits dominate the CPU use
/// of a large idle proxy, and 50 s still repairs another program's change within a minute.
const AUDIT_STRETCH_SERVERS: (u32, u32) = (6_000, 10_000);
/// Rate-limits inspections (on-demand kernel readings), so that status requests cannot keep the proxy busy.
const MIN_INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// How many on-demand kernel readings may exceed the rate limit in a burst, so that a user sees a test connection's outcome at once.
const MAX_EARLY_INSPECTIONS: u32 = 4;

/// Scales the base audit `period` with the number of virtual servers.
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
    /// When the running audit of the kernel's state began.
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

    /// Records a finished flush check, including any repair, and schedules the next check.
    pub(super) fn checked(&mut self, was_flushed: bool, now: Instant) {
        if was_flushed {
            _ = self.flushes.next(0)
        } else {
            self.flushes.reset()
        }
        // Back off, so that neither repeated flushes by other programs nor irreparable kernel state keep this node busy.
        let excess = self
            .flushes
            .failures()
            .saturating_sub(FLUSHES_BEFORE_BACKOFF);
        self.next_check = now + self.flushes.after(excess, 0).max(self.check_period);
    }

    /// Whether enough consecutive checks have found a ruleset flush for the backoff to apply.
    pub(super) fn is_flushed_often(&self) -> bool {
        self.flushes.failures() >= FLUSHES_BEFORE_BACKOFF
    }

    /// When the next audit may start to run while the loop is idle.
    pub(super) fn next_audit(&self) -> Instant {
        self.next_audit
    }

    /// When the next audit starts to take priority over Service changes.
    pub(super) fn audit_deadline(&self) -> Instant {
        self.next_audit + MAX_AUDIT_DELAY
    }

    /// Marks an audit as in progress. Returns when the audit began.
    pub(super) fn auditing(&mut self, now: Instant) -> Instant {
        *self.audit_began.get_or_insert(now)
    }

    pub(super) fn set_size(&mut self, virtual_servers: usize) {
        self.virtual_servers = virtual_servers;
    }

    /// Schedules the next kernel state audit: one period after the finished audit began, but at least half a period from `now`. If not
    /// `is_complete`, the period is the retry backoff.
    pub(super) fn audited(&mut self, is_complete: bool, now: Instant) {
        if is_complete {
            self.retries.reset();
        }
        let period = if is_complete {
            audit_period(self.audit_period, self.virtual_servers)
        } else {
            self.next_retry()
        };
        let began = self.audit_began.take().unwrap_or(now);
        self.next_audit = (began + period).max(now + period / 2);
    }

    /// Schedules an audit to retry a change that the kernel refused. Never postpones an audit.
    pub(super) fn refused(&mut self, now: Instant) {
        let retry = now + self.next_retry();
        self.next_audit = self.next_audit.min(retry);
    }

    /// Makes a pending retry due now, because the cause of the kernel's refusal may be gone.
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

    /// Whether the rate limit allows another inspection (on-demand kernel reading).
    pub(super) fn is_inspection_due(&self, now: Instant) -> bool {
        now + MIN_INSPECTION_INTERVAL * MAX_EARLY_INSPECTIONS >= self.next_inspection
    }

    pub(super) fn inspected(&mut self, now: Instant) {
        self.next_inspection = self.next_inspection.max(now) + MIN_INSPECTION_INTERVAL;
    }
}
