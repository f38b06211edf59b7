//! Rule 14: a node that cannot send stops announcing, because the others have taken its addresses.
//!
//! It notices by hearing that it is dead, refuting that, and still hearing it. But who says so may be unable to receive. So the node asks
//! the others, and their answers prove that they hear it. It takes part again when a member has sent it its table or counts on it, or when
//! nobody has called it dead for a while.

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

/// What others say about this node's death after it has refuted it.
#[derive(Clone, Copy, Debug, Default)]
struct DeathNotices {
    last: Duration,
    /// Since when others were pinged and none has answered.
    unanswered_since: Option<Duration>,
    /// When others were last pinged.
    pinged: Option<Duration>,
    failed: bool,
}

impl SendCheck {
    /// A member takes this node for dead, in a life that this node has ended since. Returns true at the moment when this proves that
    /// the node cannot send.
    pub(super) fn called_dead(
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
        // A slow member answers late.
        let multiplier = others().map(|(_, m)| m.multiplier()).max().unwrap_or(1);
        let timeout = timers.send_failure * multiplier;
        notices.failed = notices
            .unanswered_since
            .is_some_and(|at| now >= at + timeout);
        notices.failed
    }

    /// A member proves that it hears this node: it answers, or it names this node among those that watch it. Returns true if that
    /// ends a failure.
    pub(super) fn reached_member(&mut self) -> bool {
        if let Some(notices) = &mut self.notices {
            notices.unanswered_since = None;
        }
        self.notices.take_if(|notices| notices.failed).is_some()
    }

    /// Until when a node that cannot send waits for somebody to hear it. `None` if it can.
    pub(super) fn failed_until(&self, view: &View) -> Option<Duration> {
        let notices = self.recent(view).filter(|notices| notices.failed)?;
        Some(notices.last + view.timers().silence)
    }

    /// All members together call a dead node dead ten times a second, at random moments. Silence means that nobody does any more.
    fn recent(&self, view: &View) -> Option<DeathNotices> {
        let is_recent = |n: &DeathNotices| view.now() < n.last + view.timers().silence;
        self.notices.filter(is_recent)
    }
}
