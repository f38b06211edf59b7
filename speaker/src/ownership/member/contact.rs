//! Whether the messages between this node and one member arrive, in each direction. See rule 16 in docs/design/protocol.md.

use std::time::Duration;

use crate::ownership::timers::Timers;

#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    /// When the member's last message arrived, since this node's last restart.
    last_heard: Option<Duration>,
    /// The member may have raised its liveness timeout multiplier while this node was paused.
    multiplier_stale: bool,
    /// Since when the member's messages have been missing, although other members or LAN replies show that it is alive.
    unheard_since: Option<Duration>,
    /// The member has answered on the LAN, and none of its messages has arrived since.
    lan_only: bool,
    /// When the member first and last reported that it misses this node's messages.
    loss_reports: Option<(Duration, Duration)>,
    /// The earliest time to notify the member again of its status in this node's view.
    next_notice: Duration,
}

impl Contact {
    pub(crate) fn heard_directly(&mut self, now: Duration) {
        self.last_heard = Some(now);
        self.unheard_since = None;
        self.lan_only = false;
    }

    /// Records indirect evidence that the member is alive.
    pub(crate) fn heard_indirectly(&mut self, now: Duration) {
        self.unheard_since.get_or_insert(now);
    }

    pub(crate) fn seen_on_lan(&mut self, now: Duration) {
        self.heard_indirectly(now);
        self.lan_only = true;
    }

    pub(crate) fn died(&mut self) {
        self.lan_only = false;
        self.loss_reports = None;
    }

    /// Forgets the last contact when this node restarts.
    pub(crate) fn forget(&mut self) {
        self.last_heard = None;
        self.multiplier_stale = true;
    }

    pub(crate) fn learned_multiplier(&mut self) {
        self.multiplier_stale = false;
    }

    pub(crate) fn is_multiplier_stale(&self) -> bool {
        self.multiplier_stale
    }

    pub(crate) fn last_heard(&self) -> Option<Duration> {
        self.last_heard
    }

    pub(crate) fn unheard_since(&self) -> Option<Duration> {
        self.unheard_since
    }

    pub(crate) fn is_lan_only(&self) -> bool {
        self.lan_only
    }

    /// Records the member's report that it misses this node's messages. Reports within `silence` of each other are about the same
    /// loss.
    pub(crate) fn reported_loss(&mut self, now: Duration, silence: Duration) {
        let ongoing = self.loss_reports.filter(|(_, last)| now < *last + silence);
        self.loss_reports = Some((ongoing.map_or(now, |(since, _)| since), now));
    }

    /// Since when the member has missed this node's messages, if its last report is no older than `recently`.
    pub(crate) fn misses_me_since(&self, recently: Duration) -> Option<Duration> {
        let (since, last) = self.loss_reports?;
        (last >= recently).then_some(since)
    }

    /// Whether the other node currently reports that this node's messages are lost. A short run of such reports expires quickly, because a
    /// recovering node sees this node on the LAN just before the messages arrive again.
    pub(crate) fn misses_me(&self, timers: &Timers, now: Duration) -> bool {
        self.loss_reports.is_some_and(|(since, last)| {
            let lasted = last.saturating_sub(since) + timers.declare_unanswered;
            now < last + lasted.min(timers.silence)
        })
    }

    /// Whether to notify the member of its status now. Allows one notice per `gap`.
    pub(crate) fn may_notify(&mut self, now: Duration, gap: Duration) -> bool {
        let is_due = self.next_notice <= now;
        if is_due {
            self.next_notice = now + gap;
        }
        is_due
    }
}
