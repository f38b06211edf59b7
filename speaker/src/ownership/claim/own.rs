//! Which VIPs this node answers for, and how long it continues after it became ineligible (rule 5 in docs/design/protocol.md).
//!
//! An owner that becomes ineligible answers until its successor reports its claim, so a planned move leaves no gap. It answers for the
//! grace period while nobody has taken the VIP, and for `Timers::tail` once another node has named a successor.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// The VIPs this node answers for, each with the time to stop if one is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Own {
    answering: BTreeSet<IpAddr>,
    limits: BTreeMap<IpAddr, Duration>,
}

impl Own {
    pub(crate) fn contains(&self, addr: &IpAddr) -> bool {
        self.answering.contains(addr)
    }

    /// Starts answering for a VIP, with no deadline. Returns true if this node did not answer before.
    pub(crate) fn start(&mut self, addr: IpAddr) -> bool {
        self.limits.remove(&addr);
        self.answering.insert(addr)
    }

    /// Stops answering for a VIP. Returns true if this node was answering.
    pub(crate) fn stop(&mut self, addr: &IpAddr) -> bool {
        self.limits.remove(addr);
        self.answering.remove(addr)
    }

    /// Stops answering for all VIPs, and returns them.
    pub(crate) fn stop_all(&mut self) -> BTreeSet<IpAddr> {
        self.limits.clear();
        std::mem::take(&mut self.answering)
    }

    /// Sets when this node stops answering for a VIP. An earlier deadline is kept.
    pub(crate) fn limit(&mut self, addr: IpAddr, until: Duration) {
        if self.answering.contains(&addr) {
            let limit = self.limits.entry(addr).or_insert(until);
            *limit = until.min(*limit);
        }
    }

    /// Whether this node answers for the VIP only until a deadline.
    pub(crate) fn limited(&self, addr: &IpAddr) -> bool {
        self.limits.contains_key(addr)
    }

    /// The VIPs that this node must stop answering for, because their handover deadline has passed.
    pub(crate) fn over(&self, now: Duration) -> Vec<IpAddr> {
        self.limits
            .iter()
            .filter(|(_, until)| **until <= now)
            .map(|(a, _)| *a)
            .collect()
    }

    /// The earliest time at which this node must stop answering for a VIP.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.limits.values().min().copied()
    }
}
