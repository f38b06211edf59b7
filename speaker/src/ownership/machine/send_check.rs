//! A node that cannot send stops announcing, because the others have taken its VIPs. See rule 14 in docs/design/protocol.md.
//!
//! The node detects the failure when death notices continue after it has refuted them. Their sender may be unable to receive, so the
//! node pings other members, whose replies prove that it can send. The node rejoins when a member sends it a table or names it as a
//! watcher, or when the notices have stopped for a while.

use std::time::Duration;

use super::outbox::Outbox;
use super::view::View;
use crate::ownership::member::hash::Rng;
use crate::ownership::message::{Message, NodeName, Status};

/// How many members are pinged at a time.
const PING_FANOUT: usize = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct SendCheck {
    notices: Option<DeathNotices>,
}

/// Tracks messages that still declare this node dead after it has reported being alive. They suggest that this node cannot send.
#[derive(Clone, Copy, Debug, Default)]
struct DeathNotices {
    last: Duration,
    /// Since when this node's pings to other members have gone unanswered.
    unanswered_since: Option<Duration>,
    /// When other members were last pinged.
    pinged: Option<Duration>,
    failed: bool,
}

impl SendCheck {
    /// Handles a message that still declares this node dead after it has reported being alive. Returns true at the moment when such
    /// messages prove that this node cannot send.
    pub(super) fn handle_death_notice(
        &mut self,
        view: &View,
        out: &mut Outbox,
        rng: &mut Rng,
        by: &NodeName,
    ) -> bool {
        let (now, timers) = (view.now(), view.timers());
        let recent = self.recent(view).unwrap_or_default();
        let notices = self.notices.insert(recent);
        notices.last = now;
        if notices.failed {
            return false;
        }
        let others = || {
            let others = view.live_others();
            others.filter(|(n, m)| m.status == Status::Alive && *n != by)
        };
        if notices.pinged.is_none_or(|at| now >= at + timers.heartbeat) {
            notices.pinged = Some(now);
            notices.unanswered_since.get_or_insert(now);
            let others = others().map(|(n, _)| n.clone()).collect();
            out.send_to_each(rng.sample(others, PING_FANOUT), Message::Ping);
        }
        // Scale the ping timeout for the slowest node, so that a late reply is not mistaken for a send failure.
        let multiplier = others().map(|(_, m)| m.multiplier()).max().unwrap_or(1);
        let timeout = timers.send_failure * multiplier;
        notices.failed = notices
            .unanswered_since
            .is_some_and(|at| now >= at + timeout);
        notices.failed
    }

    /// Records proof that this node's messages reach a member: a pong, or a heartbeat. Returns true if that ends a send failure.
    pub(super) fn reached_member(&mut self) -> bool {
        if let Some(notices) = &mut self.notices {
            notices.unanswered_since = None;
        }
        self.notices.take_if(|notices| notices.failed).is_some()
    }

    /// Until when a node that cannot send waits for a member to respond. `None` if this node can send.
    pub(super) fn failed_until(&self, view: &View) -> Option<Duration> {
        let notices = self.recent(view).filter(|notices| notices.failed)?;
        Some(notices.last + view.timers().silence)
    }

    /// The record of messages that declare this node dead, or `None` if none arrived recently. A node that is considered dead gets about
    /// ten per second.
    fn recent(&self, view: &View) -> Option<DeathNotices> {
        let is_recent = |n: &DeathNotices| view.now() < n.last + view.timers().silence;
        self.notices.filter(is_recent)
    }
}
