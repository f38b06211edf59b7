//! Tracks the former VIPs on which this node still has connections, and schedules the connection counts. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::forwarding::Buckets;
use ferrolb_api::hand_back::{Owner, Report, bucket};

/// A VIP that left this node is forgotten after this many consecutive conntrack scans find no connection to it. A conntrack dump may miss
/// an entry, and a client may learn of a move late.
const MAX_EMPTY_COUNTS: u8 = 5;
const MIN_COUNT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_COUNT_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a conntrack scan lasts at least this multiple of the scan's duration.
const MIN_PAUSE_FACTOR: u32 = 20;
/// The delay between a VIP move and the first connection count, so that the LAN learns the new owner.
const MOVE_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Kept {
    me: String,
    all: BTreeSet<IpAddr>,
    own: BTreeSet<IpAddr>,
    /// The VIPs that have had no owner since the agent started.
    unowned: BTreeSet<IpAddr>,
    /// This node's former VIPs, each with the number of consecutive conntrack scans that found no connection to the VIP. Before the first
    /// scan: every VIP that this node does not own.
    former: BTreeMap<IpAddr, u8>,
    /// How many connections to former VIPs the last conntrack scan found. `None` before the first scan.
    connections: Option<usize>,
    /// When a VIP last left this node. Reset to `None` once a later conntrack scan has counted the remaining connections.
    moved: Option<Instant>,
    began: Instant,
    earliest: Instant,
    due: Instant,
}

impl Kept {
    pub(super) fn new(me: &str, now: Instant) -> Self {
        Self {
            me: me.to_owned(),
            all: BTreeSet::new(),
            own: BTreeSet::new(),
            unowned: BTreeSet::new(),
            former: BTreeMap::new(),
            connections: None,
            moved: Some(now),
            began: now,
            earliest: now,
            due: now,
        }
    }

    /// Records the owner of a VIP. `None`: no Service has the VIP any more.
    pub(super) fn set_owner(&mut self, address: IpAddr, owner: Option<&Owner>, now: Instant) {
        let was_own = self.own.remove(&address);
        let Some(owner) = owner else {
            self.former.remove(&address);
            self.all.remove(&address);
            return;
        };
        self.all.insert(address);
        if owner.is_some() {
            self.unowned.remove(&address);
        }
        if owner.as_deref() == Some(&self.me) {
            self.own.insert(address);
            self.former.remove(&address);
        } else if was_own {
            self.former.insert(address, 0);
            self.moved = Some(now);
            self.due = now + MOVE_DELAY;
        } else if self.connections.is_none() {
            self.former.entry(address).or_insert(MAX_EMPTY_COUNTS - 1);
            if owner.is_none() {
                self.unowned.insert(address);
            }
        }
    }

    /// Treats every VIP that this node does not own as one that may still have connections here, because MetalLB's speaker on this node may
    /// have announced the VIP.
    pub(super) fn keep_all(&mut self) {
        self.former
            .extend(self.all.difference(&self.own).map(|vip| (*vip, 0)));
    }

    pub(super) fn own(&self) -> &BTreeSet<IpAddr> {
        &self.own
    }

    /// Brings forward the next conntrack scan for connections to this node's former VIPs, so that a status request gets a fresh count.
    pub(super) fn expedite_count(&mut self, now: Instant) {
        self.due = self.due.min(now + MOVE_DELAY);
    }

    pub(super) fn next_count(&self) -> Option<Instant> {
        let has_work = !self.former.is_empty() || self.moved.is_some();
        has_work.then_some(self.due.max(self.earliest))
    }

    /// Returns the VIPs whose connections to count, and whether this is the first count after a VIP move or after startup.
    pub(super) fn begin_count(&mut self, now: Instant) -> (BTreeSet<IpAddr>, bool) {
        self.began = now;
        self.due = now + MAX_COUNT_INTERVAL;
        (self.former.keys().copied().collect(), self.moved.is_some())
    }

    pub(super) fn end_count(&mut self, counts: &BTreeMap<IpAddr, usize>, now: Instant) {
        for (address, empty_counts) in &mut self.former {
            // After the first conntrack scan, ignore connections to a VIP that never had a layer 2 owner: it is
            // announced by BGP, or not at all.
            let matters = self.connections.is_none() || !self.unowned.contains(address);
            if matters && counts.contains_key(address) {
                *empty_counts = 0;
            } else {
                *empty_counts += 1;
                self.due = self.due.min(now + MIN_COUNT_INTERVAL);
            }
        }
        self.former.retain(|_, empty| *empty < MAX_EMPTY_COUNTS);
        self.connections = Some(counts.values().sum());
        self.moved = self.moved.filter(|at| *at > self.began);
        self.earliest = now + (now - self.began) * MIN_PAUSE_FACTOR;
    }

    pub(super) fn report(&self) -> Report {
        if self.connections.is_none() {
            return Report::Starting;
        }
        let mut buckets = Buckets::default();
        for address in self.former.keys() {
            buckets.insert(bucket(*address));
        }
        Report::Kept(buckets)
    }

    /// How many connections to this node's former VIPs still pass through it. `None` while the node owns a VIP, and until the first
    /// conntrack scan after its last VIP left.
    pub(super) fn connections(&self) -> Option<usize> {
        if !self.own.is_empty() || self.moved.is_some() {
            return None;
        }
        if self.former.is_empty() {
            Some(0)
        } else {
            self.connections
        }
    }
}
