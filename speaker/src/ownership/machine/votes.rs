//! A claim to an unowned VIP is provisional until more than half of the known nodes have agreed to it. See rule 4 in
//! docs/design/protocol.md.
//!
//! The claimant announces the VIP at once and then requests votes. A confirmed claim wins over a provisional one, whatever their epochs. So
//! when a partition heals, the VIPs stay where the majority has them, and where no side had a majority, they return to the owner from
//! before.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::Backoff;

use super::outbox::Outbox;
use super::split::split;
use super::view::View;
use crate::ownership::claim::rules::Claim;
use crate::ownership::message::{ClaimEntry, Message, NodeName, State};

/// The longest delay between retransmissions of a vote request.
const MAX_VOTE_BACKOFF: Duration = Duration::from_secs(5);

/// This node's VIP ownership claims that await confirmation by a majority.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes {
    /// The VIPs for which no vote has been requested yet.
    queued: BTreeSet<IpAddr>,
    /// The open vote requests, by message `seq`.
    open: BTreeMap<u64, VoteRequest>,
    /// No majority vote on VIP ownership is requested before this time, so that former owners have time to return after a network outage.
    suspended_until: Duration,
}

#[derive(Clone, Debug)]
struct VoteRequest {
    claims: Vec<ClaimEntry>,
    agreed: BTreeSet<NodeName>,
    resend: Duration,
    backoff: Backoff,
}

impl Votes {
    /// Queues this node's claim to a VIP for confirmation by a majority.
    pub(super) fn queue(&mut self, addr: IpAddr) {
        self.queued.insert(addr);
    }

    /// Requeues all open vote requests after a membership change, because they may now find a majority.
    pub(super) fn requeue_all(&mut self) {
        let open = std::mem::take(&mut self.open).into_values();
        let claims = open.flat_map(|request| request.claims);
        self.queued.extend(claims.map(|claim| claim.addr));
    }

    /// Records a member's vote for the claims in request `seq`.
    pub(super) fn acknowledged(&mut self, view: &mut View, by: &NodeName, seq: u64) {
        if let Some(request) = self.open.get_mut(&seq) {
            request.agreed.insert(by.clone());
            view.request_tick();
        }
    }

    /// When the next vote request is sent or resent.
    pub(super) fn due(&self, view: &View) -> Option<Duration> {
        let queued = (!self.queued.is_empty()).then_some(self.suspended_until);
        let open = self.open.values().map(|request| request.resend);
        let first = queued.into_iter().chain(open).min();
        first.filter(|_| view.is_settled() && view.hears_majority())
    }

    /// Requests votes on this node's provisional VIP ownership claims, and confirms those that have a majority.
    pub(super) fn tick(&mut self, view: &mut View, out: &mut Outbox) {
        if !view.hears_majority() {
            self.suspended_until = view.now() + view.timers().grace;
        }
        if self.due(view).is_some_and(|at| at <= view.now()) {
            self.open_requests(view, out);
        }
        self.confirm(view, out);
        self.send(view, out);
    }

    fn open_requests(&mut self, view: &View, out: &mut Outbox) {
        let open = self.open.values().flat_map(|request| &request.claims);
        let open: BTreeMap<IpAddr, u64> = open.map(|c| (c.addr, c.epoch)).collect();
        let claims: Vec<ClaimEntry> = std::mem::take(&mut self.queued)
            .into_iter()
            .filter_map(|addr| Some(view.claims().claim(&addr)?.entry(addr)))
            .filter(|c| c.node == *view.me() && c.provisional)
            .filter(|c| open.get(&c.addr) != Some(&c.epoch))
            .collect();
        if claims.is_empty() {
            return;
        }
        for part in split(State {
            claims,
            ..State::default()
        }) {
            let request = VoteRequest {
                claims: part.claims,
                agreed: BTreeSet::new(),
                resend: view.now(),
                backoff: Backoff::new(view.timers().heartbeat, MAX_VOTE_BACKOFF),
            };
            self.open.insert(out.next_seq(), request);
        }
    }

    /// Confirms the VIP ownership claims to which more than half of the known nodes have agreed, this one included.
    fn confirm(&mut self, view: &mut View, out: &mut Outbox) {
        let known = view.members().known();
        let won = |_: &u64, request: &mut VoteRequest| (request.agreed.len() + 1) * 2 > known;
        for entry in self.open.extract_if(.., won).flat_map(|(_, r)| r.claims) {
            let slot = view.claims().get(&entry.addr);
            let Some(slot) = slot.filter(|_| view.holds(&entry)) else {
                continue;
            };
            let claim = Claim {
                epoch: view.next_epoch(slot.highest),
                provisional: false,
                node: entry.node,
            };
            view.claims_mut().set(entry.addr, Some(claim));
            out.broadcast_claim(entry.addr);
        }
    }

    fn send(&mut self, view: &View, out: &mut Outbox) {
        self.open.retain(|seq, request| {
            if request.resend > view.now() {
                return true;
            }
            request.resend = view.now() + request.backoff.next(0);
            request.claims.retain(|claim| view.holds(claim));
            if request.claims.is_empty() {
                return false;
            }
            let mut to = view.peers();
            to.retain(|node| !request.agreed.contains(node));
            let state = State {
                seq: *seq,
                ack: true,
                vote: true,
                claims: request.claims.clone(),
                ..view.empty_state()
            };
            out.send_to_each(to, Message::State(state));
            true
        });
    }
}

/// Whether this node votes to confirm these VIP ownership claims: each must equal the winning claim stored here. A claim to a VIP unknown
/// here is accepted, because nodes may have different Services.
pub(super) fn agrees(view: &View, claims: &[ClaimEntry]) -> bool {
    let same = |c: &ClaimEntry| view.claims().get(&c.addr).is_none() || view.holds(c);
    view.is_settled() && claims.iter().all(same)
}
