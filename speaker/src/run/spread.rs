//! Asks the agent which VIPs have no flows, so that they can move to members that started late. See rule 30 in docs/design/protocol.md.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::HOUSEKEEPING_INTERVAL;
use crate::ownership::timers::Timers;
use crate::ownership::{Event, Machine};
use crate::state::State;

/// The VIPs to check, and a channel for returning those that certainly have no flows. Internal.
#[doc(hidden)]
pub type FlowCheck = (BTreeSet<IpAddr>, oneshot::Sender<Vec<IpAddr>>);

/// Moves idle VIPs to nodes that start late, as after a power cut. Internal.
#[doc(hidden)]
#[derive(Debug)]
pub struct Spreader {
    checks: mpsc::Sender<FlowCheck>,
    has_surplus: watch::Sender<bool>,
    answer: Option<oneshot::Receiver<Vec<IpAddr>>>,
    next_review: Duration,
    next_check: Duration,
}

impl Spreader {
    /// Creates the spreader. `has_surplus` publishes whether this node still has VIPs that belong on other nodes.
    pub fn new(checks: mpsc::Sender<FlowCheck>, has_surplus: watch::Sender<bool>) -> Self {
        Self {
            checks,
            has_surplus,
            answer: None,
            next_review: Duration::ZERO,
            next_check: Duration::ZERO,
        }
    }

    pub(super) fn tick(
        &mut self,
        machine: &Machine,
        state: &State,
        timers: &Timers,
        now: Duration,
    ) -> Option<Event> {
        let answer = self
            .answer
            .as_mut()
            .and_then(|answer| answer.try_recv().ok());
        let waited = machine.latecomers_available_for();
        if !machine.is_settled() || waited.is_some_and(|waited| waited < timers.prefer) {
            return None;
        }
        if let Some(idle) = answer.filter(|idle| !idle.is_empty()) {
            // Check again soon, because one tick may not move all idle VIPs.
            self.next_check = now;
            return Some(Event::Idle(idle));
        }
        if now >= self.next_review {
            self.next_review = now + HOUSEKEEPING_INTERVAL;
            if waited.is_none() || machine.surplus().next().is_none() {
                self.has_surplus.send_replace(false);
                return Some(Event::SpreadComplete);
            } else if waited < Some(timers.calm) && now >= self.next_check {
                self.next_check = now + timers.prefer;
                self.check(machine, state);
            } else {
                self.has_surplus.send_replace(true);
            }
        }
        None
    }

    fn check(&mut self, machine: &Machine, state: &State) {
        // Session affinity outlives flows, and exists only in this node's kernel.
        let may_move = |a: &IpAddr| state.services(*a).all(|s| s.affinity_seconds.is_none());
        let addresses = BTreeSet::from_iter(machine.surplus().filter(may_move));
        let (tell, answer) = oneshot::channel();
        if !addresses.is_empty() && self.checks.try_send((addresses, tell)).is_ok() {
            self.answer = Some(answer);
        }
    }
}
