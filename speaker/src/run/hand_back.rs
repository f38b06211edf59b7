//! Connects the speaker to hand-back, which forwards existing TCP connections to a VIP's previous owner. Sends it the VIP owners and
//! neighbouring nodes, and makes a starting node wait for its forwarding rules.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::hand_back::{Report, SpeakerEnds, View};

use crate::ownership::{Event, Machine};
use crate::state::State;

#[derive(Debug)]
pub(super) struct HandBackFeed {
    ends: SpeakerEnds,
    /// How long a starting node waits for the rules that forward TCP connections to a VIP's previous owner.
    max_wait: Duration,
    /// When hand-back first had the VIP owners and neighbours that it needs to write its rules. `max_wait` counts from then.
    informed_at: Option<Duration>,
    is_awaited: bool,
}

impl HandBackFeed {
    pub(super) fn new(ends: SpeakerEnds, max_wait: Duration) -> Self {
        Self {
            ends,
            max_wait,
            informed_at: None,
            is_awaited: true,
        }
    }

    pub(super) fn report(&self) -> Report {
        *self.ends.report.borrow()
    }

    /// A `RulesFlushed` event for each member whose forwarding rules were flushed.
    pub(super) fn flushes(&self) -> Vec<Event> {
        let members = self.ends.flushed.borrow();
        let names = members.iter().map(|member| member.as_ref().into());
        names.map(Event::RulesFlushed).collect()
    }

    /// Sends the current owner of each of these VIPs to hand-back, which forwards existing TCP connections to a VIP's previous owner.
    /// An unsettled node knows no owners, so it sends only the VIPs that were removed.
    pub(super) fn send_owners(
        &self,
        addresses: impl Iterator<Item = IpAddr>,
        state: &State,
        machine: &Machine,
    ) {
        let owner = |address| machine.announcer(&address).map(|claim| claim.node.shared());
        let news = addresses
            .filter(|address| machine.is_settled() || !state.has(*address))
            .map(|address| (address, state.has(address).then(|| owner(address))));
        self.ends.owners.send(news.collect());
    }

    pub(super) fn send_view(&self, view: Option<&Arc<View>>) {
        if self.ends.view.borrow().as_ref() != view {
            self.ends.view.send_replace(view.cloned());
        }
    }

    /// Whether this node still waits for the rules that forward TCP connections to a VIP's previous owner. Taking a VIP without those rules
    /// would reset its connections.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns true once, when the startup wait for the rules that forward TCP connections to a VIP's previous owner ends.
    pub(super) fn ends_wait(&mut self, machine: &Machine, now: Duration) -> bool {
        if !self.is_awaited {
            return false;
        }
        self.is_awaited = self.report() == Report::Starting;
        if machine.is_settled() {
            let others_own_any = machine
                .owners()
                .any(|(_, claim)| claim.node != *machine.me());
            self.is_awaited &= !self.is_overdue(now) && others_own_any;
        }
        !self.is_awaited
    }

    /// Whether hand-back has had `max_wait` to write its rules.
    fn is_overdue(&mut self, now: Duration) -> bool {
        let is_informed = self.ends.view.borrow().is_some();
        is_informed && now >= *self.informed_at.get_or_insert(now) + self.max_wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_startup_timeout_begins_when_hand_back_has_the_neighbours() {
        let (ends, _task) = ferrolb_api::hand_back::channels();
        let at = Duration::from_millis;
        let mut feed = HandBackFeed::new(ends, at(500));
        assert!(!feed.is_overdue(at(0)));
        assert!(!feed.is_overdue(at(550)));
        feed.send_view(Some(&Arc::default()));
        assert!(!feed.is_overdue(at(550)));
        assert!(!feed.is_overdue(at(1049)));
        assert!(feed.is_overdue(at(1050)));
    }
}
