//! Rule 30: has the agent look for flows to the addresses that members should get which have started late.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::HOUSEKEEPING_INTERVAL;
use crate::ownership::timers::Timers;
use crate::ownership::{Event, Machine};
use crate::state::State;

/// Addresses, and where to send those that surely have no flows. Internal.
#[doc(hidden)]
pub type FlowCheck = (BTreeSet<IpAddr>, oneshot::Sender<Vec<IpAddr>>);

/// Spreads addresses after a power cut. Internal.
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
    /// `has_surplus` learns whether this node is left with addresses that others should have.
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
            // One tick may not move them all.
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
        // An affinity outlasts its flows, and only this node's kernel has it.
        let may_move = |a: &IpAddr| state.services(*a).all(|s| s.affinity_seconds.is_none());
        let addresses = BTreeSet::from_iter(machine.surplus().filter(may_move));
        let (tell, answer) = oneshot::channel();
        if !addresses.is_empty() && self.checks.try_send((addresses, tell)).is_ok() {
            self.answer = Some(answer);
        }
    }
}
