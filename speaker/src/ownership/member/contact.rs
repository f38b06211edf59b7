//! Rule 16: whether the messages between this node and one member arrive, in each direction.

use std::time::Duration;

use crate::ownership::timers::Timers;

#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    /// When its last message arrived, since this node's last restart.
    last_heard: Option<Duration>,
    /// It may have raised its multiplier while this node was paused.
    multiplier_stale: bool,
    /// It is alive only because others hear it or because it answers on the LAN: since then its messages have not arrived.
    unheard_since: Option<Duration>,
    /// It has answered on the LAN, and none of its messages has arrived since.
    lan_only: bool,
    /// Since when it has said that this node's messages do not arrive there, and when last.
    loss_reports: Option<(Duration, Duration)>,
    /// It is not notified again of its status in this node's view before this time.
    next_notice: Duration,
}

impl Contact {
    pub(crate) fn heard_directly(&mut self, now: Duration) {
        self.last_heard = Some(now);
        self.unheard_since = None;
        self.lan_only = false;
    }

    /// Another member heard it.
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

    /// This node restarts.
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

    /// It says that this node's messages do not arrive there. Reports within `silence` of each other are about the same loss.
    pub(crate) fn reported_loss(&mut self, now: Duration, silence: Duration) {
        let ongoing = self.loss_reports.filter(|(_, last)| now < *last + silence);
        self.loss_reports = Some((ongoing.map_or(now, |(since, _)| since), now));
    }

    /// Since when it has reported that, if it last did at `recently` or later.
    pub(crate) fn misses_me_since(&self, recently: Duration) -> Option<Duration> {
        let (since, last) = self.loss_reports?;
        (last >= recently).then_some(since)
    }

    /// Whether its reports still count. A member that comes back sees this node on the LAN a moment before it hears it, and says so.
    /// That must not count for long.
    pub(crate) fn misses_me(&self, timers: &Timers, now: Duration) -> bool {
        self.loss_reports.is_some_and(|(since, last)| {
            let lasted = last.saturating_sub(since) + timers.declare_unanswered;
            now < last + lasted.min(timers.silence)
        })
    }

    /// Whether to notify it of its status now. If so, it is not notified again for `gap`.
    pub(crate) fn may_notify(&mut self, now: Duration, gap: Duration) -> bool {
        let is_due = self.next_notice <= now;
        if is_due {
            self.next_notice = now + gap;
        }
        is_due
    }
}
