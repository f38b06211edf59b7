//! Passes what changed to the rest of the node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::Wiring;
use super::node::Node;
use crate::ownership::portion::portion;
use crate::snapshot::Snapshot;

/// The shortest interval between two reports.
const EVERY: Duration = Duration::from_millis(50);
/// The most addresses that are reported in one step of the loop.
const MOST: usize = 512;

/// Reports the addresses first and the snapshot last: whoever learns that this node settled finds out who announces what.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    began: Duration,
    /// What is left of the report that is under way.
    addresses: BTreeSet<IpAddr>,
    snapshot: Option<Snapshot>,
}

impl Reporter {
    /// When there is something to report.
    pub(super) fn due(&self, node: &Node) -> Option<Duration> {
        if node.is_waiting() {
            return None;
        }
        let news = node.changed || !node.touched.is_empty();
        match self.snapshot {
            Some(_) => Some(Duration::ZERO),
            None => news.then_some(self.began + EVERY),
        }
    }

    /// Sends the next portion.
    pub(super) fn send(&mut self, node: &mut Node, wiring: &Wiring, now: Duration) {
        if self.snapshot.is_none() {
            node.log_members();
            self.began = now;
            self.addresses = std::mem::take(&mut node.touched);
            self.snapshot = Some(node.snapshot());
        }
        wiring
            .addresses
            .send(node.addresses(portion(&mut self.addresses, MOST)));
        if let Some(snapshot) = self.snapshot.take_if(|_| self.addresses.is_empty()) {
            wiring.snapshot.send_replace(snapshot);
        }
    }

    /// Sends everything at once.
    pub(super) fn finish(mut self, node: &mut Node, wiring: &Wiring) {
        self.addresses.append(&mut node.touched);
        wiring.addresses.send(node.addresses(self.addresses));
        wiring.snapshot.send_replace(node.snapshot());
    }
}
