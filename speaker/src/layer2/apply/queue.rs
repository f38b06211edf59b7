//! An interface's send queue for ARP or NDP frames, most urgent first. The caller supplies the clock and the sender.
//!
//! A frame stays queued while the kernel rejects it or the rate limit delays it. A frame that is already queued is not added again, so
//! a slow link carries fewer repeats and every VIP gets its turn.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::num::NonZeroU32;
use std::time::Duration;

use super::FrameSender;
use super::outgoing::{Outgoing, Urgency};

/// The period over which one second's allowance of ARP frames is spread. The extra 50 ms cover jitter on the way to the switch, which
/// enforces the rate limit.
const LIMIT_PERIOD: Duration = Duration::from_millis(1050);
/// The pause after a frame that could not be sent.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long a host waits for a reply: Linux sends three requests, a second apart.
const ANSWER_LIFETIME: Duration = Duration::from_secs(3);
/// Limits queued replies. Any host can send requests, so replies must neither exhaust memory nor starve other frames.
const MAX_WAITING_ANSWERS: usize = 1024;
const MAX_ANSWERS_IN_A_ROW: u32 = 3;

/// A frame with the index of its interface.
pub(crate) type Due = (u32, Outgoing);

/// Whether the frame at the head of the queue may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permit {
    Now,
    /// The frame may not be sent yet, and keeps its place in the send queue.
    Later,
    Never,
}

/// The outcome of an attempt to send a queued frame.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The kernel accepted the frame.
    Sent,
    /// The kernel rejected the frame, which stays queued.
    Failed(io::Error),
    /// The frame was discarded because its requester has timed out.
    Expired,
    /// The queued frame was discarded, because it may no longer be sent or its interface has no socket.
    Dropped,
}

/// One attempt to send a queued frame.
#[derive(Debug)]
pub(crate) struct Turn {
    pub due: Due,
    pub outcome: Outcome,
    /// How long the frame had been queued.
    pub waited: Duration,
}

impl Turn {
    /// Whether the frame has been queued for longer than a host waits for an ARP or NDP reply.
    pub(crate) fn is_late(&self) -> bool {
        self.waited >= ANSWER_LIFETIME
    }
}

/// The send queue for one protocol on one egress device.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The minimum time between two frames. They are never sent in bursts, so an urgent one waits no longer than this.
    spacing: Duration,
    not_before: Duration,
    /// The queued frames by priority. No list is empty.
    order: BTreeMap<Urgency, VecDeque<Due>>,
    /// When each queued frame became due.
    since: BTreeMap<Due, Duration>,
    answers_in_a_row: u32,
}

impl Queue {
    /// A queue that sends at most `limit` frames in any second.
    pub(crate) fn new(limit: Option<NonZeroU32>) -> Self {
        Self {
            spacing: limit.map_or(Duration::ZERO, |limit| LIMIT_PERIOD / limit.get()),
            ..Self::default()
        }
    }

    /// Queues a frame, unless it is already queued. Returns false if the frame is a reply and too many replies are queued.
    pub(crate) fn push(&mut self, due: Due, now: Duration) -> bool {
        let urgency = due.1.urgency();
        let alike = self.order.get(&urgency).map_or(0, VecDeque::len);
        match self.since.entry(due) {
            Entry::Occupied(mut since) if due.1.expires() => _ = since.insert(now),
            Entry::Occupied(_) => {}
            Entry::Vacant(_) if urgency == Urgency::Answer && alike >= MAX_WAITING_ANSWERS => {
                return false;
            }
            Entry::Vacant(since) => {
                since.insert(now);
                self.order.entry(urgency).or_default().push_back(due);
            }
        }
        true
    }

    /// When the next frame may be sent. `None` if the queue is empty.
    pub(crate) fn next(&self) -> Option<Duration> {
        (!self.order.is_empty()).then_some(self.not_before)
    }

    /// Whether the queue is empty and has no pending delay, so that it can be dropped.
    pub(crate) fn is_idle(&self, now: Duration) -> bool {
        self.order.is_empty() && self.not_before <= now
    }

    /// Tries to send the most urgent frame, subject to `permit`. Returns `None` if the queue is empty or the frame must wait.
    pub(crate) fn send_next(
        &mut self,
        sender: &mut impl FrameSender,
        clock: impl Fn() -> Duration,
        permit: impl Fn(Due, Duration) -> Permit,
    ) -> Option<Turn> {
        let (urgency, due) = self.first()?;
        let now = Some(clock()).filter(|now| *now >= self.not_before)?;
        let (interface, outgoing) = due;
        let waited = now.saturating_sub(*self.since.get(&due)?);
        let frame = sender.mac(interface).and_then(|mac| outgoing.frame(mac));
        let outcome = match (frame, permit(due, now)) {
            (None, _) | (_, Permit::Never) => Outcome::Dropped,
            _ if outgoing.expires() && waited >= ANSWER_LIFETIME => Outcome::Expired,
            (_, Permit::Later) => {
                self.not_before = now + RETRY_DELAY;
                return None;
            }
            (Some(frame), Permit::Now) => {
                self.answers_in_a_row = match urgency {
                    Urgency::Answer => self.answers_in_a_row.saturating_add(1),
                    _ => 0,
                };
                let sent = sender.send(interface, &frame);
                sent.map_or_else(Outcome::Failed, |()| Outcome::Sent)
            }
        };
        match &outcome {
            Outcome::Failed(error) => {
                self.not_before = now + RETRY_DELAY;
                // A send error other than a full socket buffer may be permanent, as with a packet filter, so the frame must not block the
                // queue.
                if error.kind() != io::ErrorKind::WouldBlock {
                    self.pop(urgency);
                    let last = self.order.entry(Urgency::Routine).or_default();
                    last.push_back(due);
                }
            }
            Outcome::Sent | Outcome::Expired | Outcome::Dropped => {
                self.pop(urgency);
                self.since.remove(&due);
            }
        }
        if matches!(outcome, Outcome::Sent) && !self.spacing.is_zero() {
            // Read the clock again after sending, because the thread may have been preempted.
            self.not_before = clock() + self.spacing;
        }
        Some(Turn {
            due,
            outcome,
            waited,
        })
    }

    fn first(&self) -> Option<(Urgency, Due)> {
        let is_passed_over =
            |urgency| urgency == Urgency::Answer && self.answers_in_a_row >= MAX_ANSWERS_IN_A_ROW;
        let lists = self.order.iter();
        let (urgency, list) = lists.min_by_key(|(urgency, _)| is_passed_over(**urgency))?;
        Some((*urgency, *list.front()?))
    }

    fn pop(&mut self, urgency: Urgency) {
        if let Entry::Occupied(mut list) = self.order.entry(urgency) {
            list.get_mut().pop_front();
            if list.get().is_empty() {
                list.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests;
