//! A grant notifies a node of the VIPs assigned to it. The grant is sent to that node first, and resent until acknowledged. See rule 3 in
//! docs/design/protocol.md.

use std::collections::BTreeMap;
use std::time::Duration;

use super::outbox::Outbox;
use super::split::split;
use super::view::View;
use crate::ownership::message::{ClaimEntry, Message, NodeName, State};

/// The maximum number of times that a VIP assignment is sent to the new owner. After that, the state digests in heartbeats reveal the loss
/// and trigger a full sync.
const MAX_GRANT_TRIES: u8 = 25;

/// The VIP assignments sent to new owners, by the `seq` of the message that must be acknowledged.
#[derive(Clone, Debug, Default)]
pub(super) struct Grants(BTreeMap<u64, Grant>);

#[derive(Clone, Debug)]
struct Grant {
    to: NodeName,
    claims: Vec<ClaimEntry>,
    resend: Duration,
    tries: u8,
}

impl Grant {
    fn send(&mut self, view: &View, out: &mut Outbox, seq: u64) {
        self.tries += 1;
        self.resend = view.now() + view.timers().grant_resend;
        let state = State {
            seq,
            ack: true,
            claims: self.claims.clone(),
            ..view.empty_state()
        };
        out.send(&self.to, Message::State(state));
    }
}

impl Grants {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn send(
        &mut self,
        view: &View,
        out: &mut Outbox,
        to: &NodeName,
        claims: Vec<ClaimEntry>,
    ) {
        // Each datagram of a VIP assignment is acknowledged separately.
        for part in split(State {
            claims,
            ..State::default()
        }) {
            let seq = out.next_seq();
            let mut grant = Grant {
                to: to.clone(),
                claims: part.claims,
                resend: Duration::ZERO,
                tries: 0,
            };
            grant.send(view, out, seq);
            self.0.insert(seq, grant);
        }
    }

    /// Stops resending the VIP assignment that a member has acknowledged, and returns its claims.
    pub(super) fn acknowledged(&mut self, by: &NodeName, seq: u64) -> Vec<ClaimEntry> {
        let grants = self.0.extract_if(seq..=seq, |_, grant| grant.to == *by);
        grants.flat_map(|(_, grant)| grant.claims).collect()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.0.values().map(|grant| grant.resend).min()
    }

    /// Resends the unacknowledged VIP assignments that are due and still valid.
    pub(super) fn resend(&mut self, view: &View, out: &mut Outbox) {
        self.0.retain(|seq, grant| {
            if grant.resend > view.now() {
                return true;
            }
            grant.claims.retain(|claim| view.holds(claim));
            let is_useful = view.members().is_alive(&grant.to) && !grant.claims.is_empty();
            if !is_useful || grant.tries >= MAX_GRANT_TRIES {
                return false;
            }
            grant.send(view, out, *seq);
            true
        });
    }
}
