//! Publishes status changes to the rest of the agent.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::config::SpeakerWiring;
use super::node::Node;
use crate::ownership::portion::portion;
use crate::snapshot::Snapshot;

/// The shortest interval between two status updates from the speaker.
const MIN_REPORT_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of VIPs that are reported in one step of the loop.
const MAX_ADDRESSES_PER_STEP: usize = 512;

/// Publishes the VIP statuses before the snapshot, so that a reader who sees this node finish joining already knows each VIP's announcer.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    began: Duration,
    /// The VIPs whose status is still to be published in the current status update.
    addresses: BTreeSet<IpAddr>,
    snapshot: Option<Snapshot>,
    /// This node was already announcing its initial VIPs when a status report began.
    has_started: bool,
}

impl Reporter {
    /// When the next status report is due. `None` if there is nothing to report yet.
    pub(super) fn due(&self, node: &Node) -> Option<Duration> {
        if node.is_applying_changes() {
            return None;
        }
        let starts = !self.has_started && node.ownership().machine().has_started();
        let news = starts || node.stale().snapshot || !node.stale().addresses.is_empty();
        match self.snapshot {
            Some(_) => Some(Duration::ZERO),
            None => news.then_some(self.began + MIN_REPORT_INTERVAL),
        }
    }

    /// Publishes the next chunk of VIPs, and the snapshot after the last chunk.
    pub(super) fn send(&mut self, node: &mut Node, wiring: &SpeakerWiring, now: Duration) {
        if self.snapshot.is_none() {
            self.began = now;
            self.has_started |= node.ownership().machine().has_started();
            self.addresses = node.begin_report();
            self.snapshot = Some(node.snapshot());
        }
        wiring
            .addresses
            .send(node.addresses(portion(&mut self.addresses, MAX_ADDRESSES_PER_STEP)));
        if let Some(snapshot) = self.snapshot.take_if(|_| self.addresses.is_empty()) {
            wiring.has_started.send_replace(self.has_started);
            wiring.snapshot.send_replace(snapshot);
        }
    }

    /// Publishes all pending VIPs and the snapshot at once.
    pub(super) fn finish(mut self, node: &mut Node, wiring: &SpeakerWiring) {
        self.addresses.extend(&node.stale().addresses);
        wiring.addresses.send(node.addresses(self.addresses));
        wiring.snapshot.send_replace(node.snapshot());
    }
}
