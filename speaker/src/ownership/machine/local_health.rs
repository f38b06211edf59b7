//! Publishes the factor by which members extend their liveness timeouts for this node (Lifeguard's local health multiplier), and tracks
//! their acknowledgements. See rule 27 in docs/design/protocol.md.
//!
//! A multiplier rises within an incarnation and falls only with a new one, so views of it merge in any order. After a pause that
//! counted as a restart, this node does not know which members raised theirs meanwhile. Until it hears from a member again, it
//! applies the largest multiplier to it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::outbox::Outbox;
use super::stalls::Stalls;
use super::view::View;
use crate::ownership::member::table::Member;
use crate::ownership::message::{MAX_MULTIPLIER, Message, NodeName, State, Status};

/// This node's liveness timeout multiplier, and which members have acknowledged it.
#[derive(Clone, Debug, Default)]
pub(super) struct LocalHealth {
    stalls: Stalls,
    /// The liveness timeout multiplier in effect for this node, if it is more than 1.
    confirmed: u8,
    /// The sequence number of the timeout multiplier message that other members must acknowledge.
    seq: u64,
    /// Members that have not acknowledged this node's timeout multiplier.
    unconfirmed: BTreeSet<NodeName>,
    next_request: Duration,
}

impl LocalHealth {
    /// Records that the loop did not run for `stall`.
    pub(super) fn record(&mut self, view: &View, stall: Duration) {
        if stall > view.timers().late / 2 {
            self.stalls.record(view.timers(), stall, view.now());
        }
    }

    /// Whether `stall` was too short for another node to have taken this node's VIPs.
    pub(super) fn covers(&self, view: &View, stall: Duration) -> bool {
        let granted = if view.is_settled() {
            self.confirmed.max(1)
        } else {
            // A joining node has no VIP that could fail over during a stall, so it can tolerate the longest stall that the protocol allows.
            MAX_MULTIPLIER
        };
        view.members().known() <= 1 || stall <= view.timers().late * u32::from(granted)
    }

    /// Sends the liveness timeout multiplier that this node needs, until all alive members have acknowledged it.
    pub(super) fn tick(&mut self, view: &mut View, out: &mut Outbox) {
        let now = view.now();
        let has = view.asks().multiplier;
        let needs = self.stalls.multiplier(view.timers(), now);
        if needs < has {
            self.confirmed = needs;
            view.change_me(|m| {
                m.incarnation = m.incarnation.saturating_add(1);
                m.asks.multiplier = needs;
            });
            out.introduce_to_all(view);
        } else if needs > has {
            view.change_me(|m| m.asks.multiplier = needs);
            self.unconfirmed.extend(view.peers());
            self.seq = out.next_seq();
            self.next_request = now;
        }
        if needs <= 1 {
            self.unconfirmed.clear();
            return;
        }
        self.unconfirmed.retain(|n| view.members().is_alive(n));
        if self.unconfirmed.is_empty() {
            self.confirmed = needs;
        } else if self.next_request <= now {
            self.next_request = now + view.timers().heartbeat;
            let state = State {
                ack: true,
                seq: self.seq,
                members: view.own_entry().into_iter().collect(),
                ..view.empty_state()
            };
            let to = self.unconfirmed.iter().cloned().collect();
            out.send_to_each(to, Message::State(state));
        }
    }

    /// When this node next asks members to acknowledge its timeout multiplier.
    pub(super) fn due(&self) -> Option<Duration> {
        (!self.unconfirmed.is_empty()).then_some(self.next_request)
    }

    /// Handles a message that was queued during a long process pause. Only requests for longer liveness timeouts, and their ACKs, are used.
    /// Without those, two nodes that are paused in turn would never agree on their timeouts.
    pub(super) fn receive_stale(
        &mut self,
        view: &mut View,
        out: &mut Outbox,
        from: &NodeName,
        message: Message,
    ) {
        match message {
            Message::Ack { seq } => self.acknowledged(view, from, seq),
            Message::State(s) if s.ack && s.claims.is_empty() => {
                let alive =
                    |m: &Member| m.status == Status::Alive && m.incarnation == s.incarnation;
                if view.members().get(from).is_some_and(alive) {
                    view.change_member(from, |m| m.asks = m.asks.and(s.asks));
                    out.send(from, Message::Ack { seq: s.seq });
                }
            }
            _ => {}
        }
    }

    pub(super) fn acknowledged(&mut self, view: &mut View, by: &NodeName, seq: u64) {
        if seq == self.seq {
            self.unconfirmed.remove(by);
            view.request_tick();
        }
    }

    /// Suspends this node's timeout multiplier until a new or returning member has acknowledged it.
    pub(super) fn member_revived(&mut self, view: &View, node: NodeName) {
        if view.asks().multiplier > 1 && self.unconfirmed.insert(node) {
            self.confirmed = 1;
            self.next_request = view.now();
        }
    }
}
