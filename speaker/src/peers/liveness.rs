//! The Up, Suspect and Down state machine for one peer. Pure.

use std::time::Duration;

use ferrolb_api::internal::PeerState;

use crate::ownership::timers::Timers;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Liveness {
    state: PeerState,
    /// When the timer started after which a Suspect peer is declared Down.
    since: Duration,
}

impl Liveness {
    pub(super) fn new(state: PeerState, since: Duration) -> Self {
        Self { state, since }
    }

    pub(super) fn state(self) -> PeerState {
        self.state
    }

    /// Advances a peer between Up, Suspect and Down. `is_connected`: this node reaches other machines, so the fault is not local.
    pub(super) fn step(
        &mut self,
        is_failing: bool,
        is_connected: bool,
        timers: &Timers,
        now: Duration,
    ) {
        let next = match self.state {
            _ if !is_failing => PeerState::Up,
            PeerState::Up => PeerState::Suspect,
            PeerState::Suspect if !is_connected => PeerState::Suspect,
            PeerState::Suspect if now >= self.since + timers.down() => PeerState::Down,
            PeerState::Suspect | PeerState::Down => return,
        };
        *self = Self::new(next, now);
    }
}
