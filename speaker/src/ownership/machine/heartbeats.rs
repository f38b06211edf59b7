//! Periodic messages: heartbeats to the members that monitor this node, and probes to absent nodes (rule 10 in docs/design/protocol.md).

use std::time::Duration;

use super::outbox::Outbox;
use super::view::View;
use crate::ownership::member::hash::Rng;
use crate::ownership::member::table::Member;
use crate::ownership::message::{Heartbeat, Message, NodeName, Status};

/// The maximum number of absent nodes probed per heartbeat once this node has synchronised VIP ownership.
const MAX_PROBES_SETTLED: usize = 16;

/// The maximum number of absent nodes probed per heartbeat while this node is joining.
const MAX_PROBES_UNSETTLED: usize = 256;

/// A joining node contacts every known node within this many heartbeat intervals: half the time that it waits before starting alone.
const HEARTBEATS_TO_PROBE_ALL: usize = 10;

#[derive(Clone, Debug)]
pub(super) struct Heartbeats {
    watchers: Vec<NodeName>,
    next: Duration,
    /// The absent node that was last probed.
    probed: Option<NodeName>,
}

impl Heartbeats {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            watchers: Vec::new(),
            next: now,
            probed: None,
        }
    }

    pub(super) fn due(&self) -> Duration {
        self.next
    }

    /// The next tick sends a heartbeat.
    pub(super) fn make_due(&mut self, now: Duration) {
        self.next = now;
    }

    /// Answers a ping. Also sends `Unwatch` if the sender gets no heartbeats from this node, because it may be waiting for them.
    pub(super) fn pinged(&self, out: &mut Outbox, from: &NodeName) {
        out.send(from, Message::Pong);
        if !self.watchers.contains(from) {
            out.send(from, Message::Unwatch);
        }
    }

    /// Chooses the members that get this node's heartbeats.
    pub(super) fn choose_watchers(&mut self, view: &View, out: &mut Outbox) {
        let members = view.members();
        let hash = members.get(view.me()).map_or(0, |m| m.hash);
        let watchers = members.watchers_of(view.me(), hash);
        if watchers != self.watchers {
            self.next = view.now();
        }
        let mut former = std::mem::replace(&mut self.watchers, watchers);
        former.retain(|n| !self.watchers.contains(n) && members.live(n));
        out.send_to_each(former, Message::Unwatch);
    }

    /// Sends the heartbeat and the probes, if due. `claims` is the digest of VIP ownership claims. If this node may be unable to receive
    /// (`may_be_deaf`), its probes report dead members as `Unknown`.
    pub(super) fn tick(
        &mut self,
        view: &View,
        out: &mut Outbox,
        rng: &mut Rng,
        claims: u64,
        may_be_deaf: bool,
    ) {
        if view.now() < self.next {
            return;
        }
        self.next = view.now() + aligned_interval(view.timers().heartbeat, view.wall());
        let heartbeat = Heartbeat {
            incarnation: view.incarnation(),
            settled: view.is_settled(),
            asks: view.asks(),
            watchers: self.watchers.clone(),
            members: view.members().digest(),
            claims,
        };
        out.send_to_each(self.watchers.clone(), Message::Heartbeat(heartbeat));
        self.probe(view, out, rng, may_be_deaf);
    }

    /// Probes dead and never-seen nodes, in turns if there are many. A joining node probes all of them. Other nodes pick at random, so that
    /// each target gets about one probe per heartbeat from the whole cluster.
    fn probe(&mut self, view: &View, out: &mut Outbox, rng: &mut Rng, may_be_deaf: bool) {
        let is_absent = |m: &Member| matches!(m.status, Status::Unknown | Status::Dead);
        let last = self.probed.take();
        let (later, earlier): (Vec<_>, Vec<_>) = view
            .members()
            .iter()
            .filter(|(_, m)| is_absent(m))
            .partition(|(n, _)| last.as_ref().is_none_or(|last| *n > last));
        let absent = later.len() + earlier.len();
        let (live, settled) = (view.members().known() - absent, view.is_settled());
        let max = if settled {
            MAX_PROBES_SETTLED
        } else {
            absent
                .div_ceil(HEARTBEATS_TO_PROBE_ALL)
                .clamp(MAX_PROBES_SETTLED, MAX_PROBES_UNSETTLED)
        };
        let mut probes = 0;
        for (name, m) in later.into_iter().chain(earlier) {
            if settled && rng.below(live) != 0 {
                continue;
            }
            if probes == max {
                break;
            }
            probes += 1;
            self.probed = Some(name.clone());
            let status = if may_be_deaf {
                Status::Unknown
            } else {
                m.status
            };
            out.send_status(view, name, (status, m.incarnation));
        }
    }
}

/// The pause after a heartbeat at `wall` milliseconds since 1970: `every`, or up to a quarter less to reach a multiple of it.
///
/// Members whose clocks agree then send heartbeats together. A node wakes once for its own heartbeat and for those of the others, and
/// waking up is most of what an idle node costs. Nothing else depends on this alignment.
fn aligned_interval(every: Duration, wall: u64) -> Duration {
    let period = u64::try_from(every.as_millis()).unwrap_or(u64::MAX);
    let late = Duration::from_millis(wall.checked_rem(period).unwrap_or(0));
    every - late.min(every / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_fall_into_step_within_four_and_no_pause_is_longer_than_usual() {
        let every = Duration::from_millis(100);
        for mut wall in 1000..1100 {
            for _ in 0..4 {
                let pause = aligned_interval(every, wall);
                assert!(
                    (every * 3 / 4..=every).contains(&pause),
                    "{wall}: {pause:?}"
                );
                wall += pause.as_millis() as u64;
            }
            assert_eq!(wall % 100, 0);
        }
    }
}
