//! Limits log volume: groups VIPs into one line per cause, and rate-limits repeated lines. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::internal::abridged;

/// The minimum time between batches of log lines. VIPs added meanwhile wait for the next batch.
const ADDRESS_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long after a log line a [`RateLimit`] allows the same one again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of IPs listed in one log line.
const MAX_NAMED_ADDRESSES: usize = 5;

/// The IPs that are waiting to be logged, grouped by cause.
#[derive(Debug)]
pub(crate) struct AddressLog<C> {
    waiting: BTreeMap<C, BTreeSet<IpAddr>>,
    last: Option<Duration>,
}

impl<C> Default for AddressLog<C> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            last: None,
        }
    }
}

impl<C: Ord> AddressLog<C> {
    /// Queues an IP to be logged under `cause`.
    pub(crate) fn add(&mut self, cause: C, address: IpAddr) {
        self.waiting.entry(cause).or_default().insert(address);
    }

    /// Takes the pending IPs by cause, unless the last log line is too recent.
    pub(crate) fn due(&mut self, now: Duration) -> BTreeMap<C, BTreeSet<IpAddr>> {
        let early = |last| now.saturating_sub(last) < ADDRESS_LOG_INTERVAL;
        if self.waiting.is_empty() || self.last.is_some_and(early) {
            return BTreeMap::new();
        }
        self.last = Some(now);
        std::mem::take(&mut self.waiting)
    }
}

/// When each kind of line was last logged.
#[derive(Debug)]
pub(crate) struct RateLimit<K>(BTreeMap<K, Duration>);

impl<K> Default for RateLimit<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> RateLimit<K> {
    /// Returns true, and records the time, if no line of this `kind` was logged recently.
    pub(crate) fn allows(&mut self, kind: K, now: Duration) -> bool {
        let last = self.0.get(&kind);
        let due = last.is_none_or(|at| now.saturating_sub(*at) >= REPEAT_INTERVAL);
        if due {
            self.0.insert(kind, now);
        }
        due
    }
}

/// Formats an abridged list of IPs for the log: `192.0.2.1, 192.0.2.2 and 7 more`.
pub(crate) struct Abridged<'a>(pub(crate) &'a BTreeSet<IpAddr>);

impl fmt::Display for Abridged<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&abridged(self.0.iter(), MAX_NAMED_ADDRESSES))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    #[test]
    fn a_line_names_a_few_addresses_and_counts_the_others() {
        let said = |count: u8| Abridged(&(1..=count).map(ip).collect()).to_string();
        assert_eq!(said(1), "192.0.2.1");
        assert_eq!(said(2), "192.0.2.1, 192.0.2.2");
        assert!(said(5).ends_with("192.0.2.4, 192.0.2.5"));
        assert!(said(200).ends_with(", 192.0.2.5 and 195 more"));
    }

    #[test]
    fn two_hundred_addresses_of_one_cause_within_seconds_are_two_lines() {
        let mut log = AddressLog::default();
        let mut lines = Vec::new();
        for step in 0..200_u8 {
            log.add("a", ip(step));
            lines.extend(log.due(Duration::from_millis(40 * u64::from(step))));
        }
        lines.extend(log.due(ADDRESS_LOG_INTERVAL));
        let counts: Vec<usize> = lines.iter().map(|(_, all)| all.len()).collect();
        assert_eq!(counts, [1, 199]);
        assert!(log.due(ADDRESS_LOG_INTERVAL * 3).is_empty());
    }
}
