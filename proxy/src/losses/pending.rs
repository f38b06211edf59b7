//! Buffers a virtual server's connection outcomes until they are an unbiased sample of its new connections.
//!
//! The nftables rules count a connection when it begins. Conntrack reports a refusal at once, but a long-lived or hanging connection shows
//! only in a dump, and dumps are rare on a busy node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{MIN_LOST, is_failing};
use crate::datapath::kernel::Outcomes;

/// Pending connection counts are reset after this time, because some outcomes never arrive, for example when the kernel
/// drops conntrack events.
const MAX_AGE: Duration = Duration::from_secs(10 * 60);

pub(super) type Sample = BTreeMap<SocketAddr, Outcomes>;

#[derive(Debug)]
pub(super) struct Pending {
    since: Instant,
    /// The number of connections begun since the virtual server was last checked for lost connections.
    begun: u64,
    /// The number of connections that were not yet known to be lost or completed when the virtual server was last checked for losses.
    earlier: u64,
    /// How many connections with an unknown outcome began before the virtual server last recovered. Losing them counts as no new failure.
    before_recovery: u64,
    held: Sample,
}

fn total(sample: &Sample) -> u64 {
    sample
        .values()
        .map(|one| one.unanswered + one.half_open + one.completed)
        .sum()
}

/// Whether `sample` has the outcomes of enough of the `begun` connections: even if all the rest were lost, they alone would raise no alarm.
fn covers(sample: &Sample, begun: u64) -> bool {
    !is_failing(begun.saturating_sub(total(sample)), begun)
}

impl Pending {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            begun: 0,
            earlier: 0,
            before_recovery: 0,
            held: Sample::new(),
        }
    }

    pub(super) fn is_waiting(&self, now: Instant) -> bool {
        self.begun + self.earlier > 0 && now < self.since + MAX_AGE
    }

    /// Records that a virtual server has stopped losing connections, so that late reports of older lost connections
    /// count as no new failure.
    pub(super) fn mark_recovered(&mut self) {
        self.before_recovery = self.earlier;
    }

    /// Buffers the number of newly `begun` connections and the `new` outcomes (lost or completed). Returns the buffered outcomes once they
    /// are representative. `has_pickups`: outcomes may include other nodes' connections that conntrack picked up mid-stream.
    pub(super) fn add(&mut self, begun: u64, new: &Sample, has_pickups: bool) -> Sample {
        self.begun += begun;
        for (endpoint, one) in new {
            let held = self.held.entry(*endpoint).or_default();
            held.unanswered += one.unanswered;
            held.half_open += one.half_open;
            held.completed += one.completed;
        }
        let lost: u64 = self
            .held
            .values()
            .map(|one| one.unanswered + one.half_open)
            .sum();
        let is_fair = covers(&self.held, self.begun) || begun >= MIN_LOST && covers(new, begun);
        if !is_fair && lost <= self.begun / 2 {
            return Sample::new();
        }
        let mut sample = std::mem::take(&mut self.held);
        let (expected, mut known) = (self.earlier + self.begun, total(&sample));
        // More outcomes than SYNs mean that conntrack picked up another node's connections mid-stream, which endpoints then reset. Those
        // look like real refusals, so ignore every endpoint with unanswered connections in this sample.
        if has_pickups && known > expected {
            known -= sample.values().map(|one| one.unanswered).sum::<u64>();
            sample.retain(|_, one| one.unanswered == 0);
        }
        self.begun = 0;
        self.earlier = expected.saturating_sub(known);
        for lost in sample
            .values_mut()
            .flat_map(|one| [&mut one.unanswered, &mut one.half_open])
        {
            let old = self.before_recovery.min(*lost);
            *lost -= old;
            self.before_recovery -= old;
        }
        self.before_recovery = self.before_recovery.min(self.earlier);
        sample
    }
}
