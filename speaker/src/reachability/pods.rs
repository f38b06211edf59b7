//! Whether the pods of one node answer this node. Pure.
//!
//! One of them gets a ping in each round. If that is lost, all samples are asked quickly, and also by the SYN of a TCP handshake, because
//! network policies often drop pings.

use std::net::IpAddr;
use std::time::Duration;

use super::request::Request;
use super::samples::Sample;
use crate::ownership::timers::Timers;

/// A SYN follows each time that so many pings were lost.
const PINGS_PER_SYN: u32 = 4;
/// After so many requests without an answer, the other members are told, so that they ask too.
const MAX_UNANSWERED_UNREPORTED: u32 = 6;
/// The pods are silent after so many, which takes as long as the verdict on a dead node.
const MAX_UNANSWERED: u32 = 15;
/// After so many, they are asked slowly.
const MAX_UNANSWERED_QUICKLY: u32 = 75;
/// If their node misses so many pings along with them, the cause is no network policy.
const MAX_UNANSWERED_BY_NODE: u32 = 8;
/// Pods that answer only a SYN are asked at this interval.
const SYN_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Pods {
    samples: Vec<Sample>,
    /// The sample that answered last.
    answerer: usize,
    /// Their own node says that they do not answer. No network policy applies to that node.
    is_confirmed: bool,
    has_answered: bool,
    unanswered: u32,
    /// The pings of their node since its last answer or theirs.
    unanswered_by_node: u32,
    next_request: Duration,
}

impl Pods {
    /// From what the previous agent knew.
    pub(super) fn new(has_answered: bool, is_silent: bool, samples: Vec<Sample>) -> Self {
        Self {
            samples,
            has_answered,
            unanswered: if is_silent { MAX_UNANSWERED + 1 } else { 0 },
            ..Self::default()
        }
    }

    pub(super) fn set_samples(&mut self, samples: &[Sample]) {
        if self.samples == samples {
            return;
        }
        // A pod that has ended says nothing about its successor, which may have another network policy.
        if !self.is_silent() {
            if let Some(answerer) = self.samples.get(self.answerer) {
                self.has_answered &= samples.iter().any(|new| new.address == answerer.address);
            }
            self.unanswered = 0;
        }
        self.samples = samples.to_vec();
        self.answerer = 0;
        self.ask_now();
    }

    /// Somebody else misses them, or their node is back.
    pub(super) fn ask_now(&mut self) {
        self.next_request = Duration::ZERO;
    }

    pub(super) fn set_confirmed(&mut self, is_confirmed: bool) {
        if is_confirmed && !self.are_asked() {
            self.unanswered = 0;
        }
        self.is_confirmed = is_confirmed;
    }

    /// Whether their silence would mean anything.
    fn are_asked(&self) -> bool {
        let first = self.samples.first();
        first.is_some_and(|sample| sample.port.is_some() || self.is_confirmed)
    }

    pub(super) fn is_missed(&self) -> bool {
        self.are_asked() && self.unanswered >= MAX_UNANSWERED_UNREPORTED
    }

    pub(super) fn is_silent(&self) -> bool {
        self.are_asked() && self.unanswered > MAX_UNANSWERED
    }

    /// Whether they have ever answered this node.
    pub(super) fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Whether they are silent, and that is known to be a fault.
    pub(super) fn are_lost(&self) -> bool {
        let is_node_silent = self.unanswered_by_node >= MAX_UNANSWERED_BY_NODE;
        self.is_silent() && (self.has_answered || self.is_confirmed || is_node_silent)
    }

    /// Whether a verdict is near for pods that have never answered. Their node can then tell a fault from a network policy.
    pub(super) fn need_node_asked(&self) -> bool {
        self.is_missed() && !self.is_silent() && !self.has_answered
    }

    pub(super) fn node_asked(&mut self) {
        self.unanswered_by_node = self.unanswered_by_node.saturating_add(1);
    }

    pub(super) fn node_answered(&mut self) {
        self.unanswered_by_node = 0;
    }

    pub(super) fn answer(&self) -> bool {
        self.are_asked() && self.has_answered && !self.is_silent()
    }

    /// Takes in the answer to a request, and returns whether it came from one of them.
    pub(super) fn answered(&mut self, request: Request, next_round: Duration) -> bool {
        let Some(answerer) = self.addresses().position(|a| a == request.address()) else {
            return false;
        };
        self.next_request = match request {
            Request::Ping(_) => next_round,
            Request::Syn(_) if self.unanswered > 0 => next_round + SYN_INTERVAL,
            // Another pod was quicker, and its answer has set the interval.
            Request::Syn(_) => self.next_request,
        };
        self.answerer = answerer;
        self.has_answered = true;
        self.unanswered = 0;
        true
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.samples.iter().map(|sample| sample.address)
    }

    pub(super) fn next_request(&self) -> Option<Duration> {
        self.are_asked().then_some(self.next_request)
    }

    /// Whether the next request is one of a round.
    pub(super) fn is_routine(&self) -> bool {
        self.unanswered == 0
    }

    /// The requests to send now. One that cannot leave counts too: a client's packet would have no route either.
    pub(super) fn ask(&mut self, timers: &Timers, now: Duration) -> Vec<Request> {
        let mut requests = Vec::new();
        for (index, &Sample { address, port }) in self.samples.iter().enumerate() {
            if index == self.answerer || !self.is_routine() {
                requests.push(Request::Ping(address));
            }
            if let Some(port) = port
                && !self.is_routine()
                && self.unanswered.is_multiple_of(PINGS_PER_SYN)
            {
                requests.push(Request::Syn((address, port).into()));
            }
        }
        self.unanswered = self.unanswered.saturating_add(1);
        self.next_request = if self.unanswered < MAX_UNANSWERED_QUICKLY {
            now + timers.heartbeat / 2
        } else {
            now + timers.declare
        };
        requests
    }
}
