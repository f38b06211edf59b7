//! A node that cannot receive declares no member dead and announces no VIP. See rule 13 in docs/design/protocol.md.
//!
//! Such a node's own packets may still arrive. So the others do not take it for dead, while it would take all of them for dead and claim
//! their VIPs. It gives up its eligibility, and the others take its VIPs over as in a planned move.
//!
//! Silence alone proves nothing: the others may have died. So before it comes to a conclusion, the node asks some host on the LAN for
//! an answer ([`Action::Call`]).
//!
//! A node that takes all others for dead keeps announcing, or a silent gateway would stop the last node. It still probes the LAN, and calls
//! nobody dead without an answer, because that would silence a member that has come back (rule 14).
//!
//! A node that cannot receive from its start does not notice the fault, because it expects no heartbeats yet. It must not send unsolicited
//! announcements before it has received a packet. Any ARP or NDP request proves that it can receive.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::eligibility;
use super::event::{Action, Event};
use super::outbox::Outbox;
use super::view::View;
use crate::ownership::message::Status;

/// How many heartbeat intervals pass between LAN probes that test reception, while no other node sends heartbeats to this node.
const CALL_INTERVAL_HEARTBEATS: u32 = 5;

#[derive(Clone, Debug)]
pub(super) struct ReceiveCheck {
    /// When the last packet arrived.
    last: Duration,
    /// The times of the first and the latest LAN probe since the last packet arrived.
    probed: Option<(Duration, Duration)>,
    failure: Option<ReceiveFailure>,
}

#[derive(Clone, Debug)]
struct ReceiveFailure {
    /// When this node last notified the other nodes that it cannot announce any VIP.
    last_notified: Duration,
    /// The VIPs that this node could announce without the receive failure, if known.
    eligible: Option<BTreeSet<IpAddr>>,
}

impl ReceiveCheck {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            last: now,
            probed: None,
            failure: None,
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether LAN hosts were probed at least a heartbeat ago, and no packet has arrived since.
    pub(super) fn is_unanswered(&self, view: &View) -> bool {
        self.probed
            .is_some_and(|(first, _)| view.now() >= first + view.timers().heartbeat)
    }

    /// The time since this node last received a packet.
    pub(super) fn silence(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last)
    }

    /// Restarts the timer that detects a receive failure.
    pub(super) fn reset_timer(&mut self, now: Duration) {
        self.last = now;
        self.probed = None;
    }

    /// Excludes `stall` from the silence timer, because packets that arrived meanwhile may still be unread.
    pub(super) fn slept(&mut self, stall: Duration) {
        self.last += stall;
        if let Some((first, last)) = &mut self.probed {
            *first += stall;
            *last += stall;
        }
    }

    /// Records a received packet. Returns true if it ends a receive failure, which restores this node's eligibility.
    pub(super) fn received(&mut self, view: &mut View, out: &mut Outbox) -> bool {
        self.reset_timer(view.now());
        let Some(failure) = self.failure.take() else {
            return false;
        };
        view.mark_changed();
        view.request_tick();
        if let Some(set) = failure.eligible {
            eligibility::replace_own(view, out, &set);
        }
        true
    }

    /// While this node cannot receive packets, stores changes to its announceable VIPs for later and returns `None`. Returns any other
    /// event.
    pub(super) fn defer(&mut self, event: Event) -> Option<Event> {
        let Some(failure) = &mut self.failure else {
            return Some(event);
        };
        match (event, &mut failure.eligible) {
            (Event::Eligible(set), eligible) => *eligible = Some(set),
            (Event::EligibleMoved(moved), Some(eligible)) => {
                eligible.retain(|addr| !moved.removed.contains(addr));
                eligible.extend(moved.added);
            }
            (other, _) => return Some(other),
        }
        None
    }

    /// When to next check whether this node can still receive packets.
    pub(super) fn due(&self, view: &View) -> Option<Duration> {
        let timers = view.timers();
        let every = timers.heartbeat;
        if let Some(failure) = &self.failure {
            return Some(failure.last_notified + every * CALL_INTERVAL_HEARTBEATS);
        }
        if !expects_heartbeats(view) {
            let since = self.probed.map_or(self.last, |(_, again)| again);
            return is_last_survivor(view).then_some(since + every * CALL_INTERVAL_HEARTBEATS);
        }
        Some(match self.probed {
            None => self.last + timers.suspect,
            Some((first, again)) => {
                (again + every).min((self.last + timers.receive_failure).max(first + every))
            }
        })
    }

    /// Probes LAN hosts if no packet has arrived for a while. Returns true if the probes went unanswered: the caller must restart the
    /// protocol and call [`ReceiveCheck::fail`].
    pub(super) fn tick(&mut self, view: &View, out: &mut Outbox) -> bool {
        let (now, timers) = (view.now(), view.timers());
        if self.due(view).is_none_or(|at| at > now) {
            return false;
        }
        if let Some(failure) = &mut self.failure {
            // Resend the notice that this node can announce no VIP: the notice may have been lost, and this node cannot receive replies.
            failure.last_notified = now;
            out.broadcast_list();
            // Keep probing: on a quiet LAN, no other packet would show that this node can receive again.
            out.push(Action::Call);
            return false;
        }
        if expects_heartbeats(view)
            && self.is_unanswered(view)
            && now >= self.last + timers.receive_failure
        {
            return true;
        }
        let first = self.probed.map_or(now, |(first, _)| first);
        self.probed = Some((first, now));
        out.push(Action::Call);
        false
    }

    /// Records a receive failure. This node is eligible for no VIP until a packet arrives.
    pub(super) fn fail(&mut self, view: &mut View, out: &mut Outbox) {
        let list = view.own_list().filter(|_| view.has_own_list());
        self.failure = Some(ReceiveFailure {
            last_notified: view.now(),
            eligible: list.map(|list| list.addresses().clone()),
        });
        eligibility::replace_own(view, out, &BTreeSet::new());
    }
}

/// Whether some member sends heartbeats to this node, so that silence indicates a fault. There may be none: each member sends them to three
/// others.
fn expects_heartbeats(view: &View) -> bool {
    let mut members = view.members().iter();
    members.any(|(_, m)| m.status == Status::Alive && m.watch.is_active())
}

fn is_last_survivor(view: &View) -> bool {
    view.live_others().next().is_none()
        && view.members().iter().any(|(_, m)| m.status == Status::Dead)
}
