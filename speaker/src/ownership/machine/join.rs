//! How a node that has just started, or was paused, learns each VIP's owner before it takes part. See rules 11 and 28 in
//! docs/design/protocol.md.
//!
//! If all nodes were paused, no member has a current ownership table. Then each says in its heartbeats which claims it had before (their
//! digest). If all known nodes had the same, no VIP has moved, and they continue at once. An old heartbeat proves nothing, because it may
//! have waited in a queue. So a heartbeat counts only if its digest of the members is this node's: only a member that has heard this node
//! since it woke knows its new incarnation. Heartbeats go to three others, so this spares clusters of up to four nodes the wait.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::outbox::Outbox;
use super::view::View;
use crate::ownership::member::hash::Rng;
use crate::ownership::message::{ClaimEntry, Heartbeat, Message, NodeName, State};

/// The maximum number of datagrams in one transfer of the ownership table.
const MAX_TRANSFER_PARTS: u16 = 4096;

/// How many members a joining node asks for the ownership table at a time. More than one, because a member may be paused.
const TABLE_REQUEST_FANOUT: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Join {
    /// `Some` while this node is joining and has not learnt the VIP owners.
    attempt: Option<Attempt>,
    /// The VIP ownership claims from before this node began to rejoin the cluster. Restored only if no other node sends the current owners.
    old_claims: Vec<ClaimEntry>,
    /// The VIP claims of this node's previous agent. Kept even if a member sends its ownership table, but any live node's claim wins.
    inherited: Vec<ClaimEntry>,
    /// The agent has run on this node before, so the other nodes need no time to learn of the node.
    was_member: bool,
}

#[derive(Clone, Debug, Default)]
struct Attempt {
    since: Duration,
    after_pause: bool,
    next_request: Duration,
    /// The digest of the VIP ownership claims from before the process pause, if this node was synchronised then.
    old_digest: Option<u64>,
    /// The other nodes that are rejoining after a process pause, and that had recorded the same VIP owners as this node before the pause.
    agree: BTreeSet<NodeName>,
    /// The partly received ownership tables, by sender.
    transfers: BTreeMap<NodeName, Transfer>,
}

#[derive(Clone, Debug, Default)]
struct Transfer {
    seq: u64,
    parts: BTreeSet<u16>,
}

impl Attempt {
    fn new(now: Duration, after_pause: bool) -> Self {
        Self {
            since: now,
            after_pause,
            next_request: now,
            ..Self::default()
        }
    }

    /// Whether all nodes were paused with the same VIP ownership claims, so that no VIP has moved.
    fn all_slept(&self, view: &View) -> bool {
        let agrees = |n: &NodeName| n == view.me() || self.agree.contains(n);
        self.old_digest.is_some() && view.members().iter().all(|(n, _)| agrees(n))
    }
}

impl Join {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            attempt: Some(Attempt::new(now, false)),
            old_claims: Vec::new(),
            inherited: Vec::new(),
            was_member: false,
        }
    }

    pub(super) fn set_was_member(&mut self) {
        self.was_member = true;
    }

    /// Claims the VIPs that the previous agent left in the kernel. If all agents restart at once, no other record of the owners
    /// exists.
    pub(super) fn inherit(&mut self, view: &View, addresses: BTreeSet<IpAddr>) {
        let claim = |addr| ClaimEntry {
            addr,
            node: view.me().clone(),
            epoch: 1,
            provisional: true,
        };
        self.inherited.extend(addresses.into_iter().map(claim));
    }

    /// Starts rejoining the cluster. If this node was synchronised, its table of VIP ownership claims is set aside in `old_claims`.
    pub(super) fn restart(&mut self, view: &mut View) {
        let mut attempt = Attempt::new(view.now(), true);
        if self.attempt.is_none() {
            attempt.old_digest = Some(view.claims().digest());
            self.old_claims = view.claims_mut().drain();
        }
        self.attempt = Some(attempt);
    }

    /// Restarts a joining node's wait for the ownership table, because the node could not send or receive until now.
    pub(super) fn wait_again(&mut self, now: Duration) {
        if let Some(attempt) = &mut self.attempt {
            *attempt = Attempt::new(now, true);
        }
    }

    /// Excludes a process pause from the join timeout, and drops the old claims digest, because VIPs may have moved meanwhile.
    pub(super) fn slept(&mut self, stall: Duration, now: Duration) {
        if let Some(attempt) = &mut self.attempt {
            attempt.old_digest = None;
            attempt.since = (attempt.since + stall).min(now);
            attempt.next_request = now;
        }
    }

    /// Ends the join attempt. Returns the VIP ownership claims to restore: from before a pause, and from the previous agent.
    pub(super) fn finish(&mut self) -> Vec<ClaimEntry> {
        self.attempt = None;
        self.old_claims.append(&mut self.inherited);
        std::mem::take(&mut self.old_claims)
    }

    /// The digest of VIP owners to send in heartbeats. After a process pause it covers the owners from before the pause, so that nodes can
    /// detect that no VIP moved.
    pub(super) fn claims_digest(&self, view: &View) -> u64 {
        let old = self.attempt.as_ref().and_then(|a| a.old_digest);
        old.unwrap_or_else(|| view.claims().digest())
    }

    /// Records whether a heartbeat's sender was also paused, and had the same VIP ownership claims as this node.
    pub(super) fn compare(&mut self, view: &View, from: &NodeName, h: &Heartbeat) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        let same = !h.settled && h.members == view.members().digest();
        if same && attempt.old_digest == Some(h.claims) {
            attempt.agree.insert(from.clone());
        } else {
            attempt.agree.remove(from);
        }
    }

    /// When a joining node stops waiting for another node to send the current VIP owners, and proceeds with the owners that it knows.
    pub(super) fn deadline(&self, view: &View) -> Option<Duration> {
        let attempt = self.attempt.as_ref()?;
        if attempt.all_slept(view) {
            return Some(attempt.since);
        }
        let (timers, members) = (view.timers(), view.members());
        let heard = members
            .iter()
            .filter(|(n, m)| m.contact.last_heard().is_some() || *n == view.me())
            .count();
        let wait = if settled_peers(view).next().is_some() {
            timers.settle_alone
        } else if heard == members.known() {
            timers.settle_all
        } else if heard * 2 > members.known() {
            timers.settle_majority
        } else if self.was_member && !attempt.after_pause {
            // Wait for other nodes long enough that the kernel can retry a lost ARP request, which takes a second.
            timers.settle_majority + timers.suspect
        } else {
            timers.settle_alone
        };
        let more = if attempt.after_pause {
            timers.settle_paused
        } else {
            Duration::ZERO
        };
        Some(attempt.since + wait + more)
    }

    /// When a joining node next asks other nodes for the current VIP owners.
    pub(super) fn request_due(&self, view: &View) -> Option<Duration> {
        let attempt = self.attempt.as_ref()?;
        settled_peers(view).next().map(|_| attempt.next_request)
    }

    /// Requests the ownership table from a few synchronised members, if a request is due.
    pub(super) fn request_table(&mut self, view: &View, out: &mut Outbox, rng: &mut Rng) {
        let is_due = self.request_due(view).is_some_and(|at| at <= view.now());
        let Some(attempt) = self.attempt.as_mut().filter(|_| is_due) else {
            return;
        };
        attempt.next_request = view.now() + view.timers().transfer_gap;
        let to = rng.sample(settled_peers(view).cloned().collect(), TABLE_REQUEST_FANOUT);
        let state = State {
            want: true,
            ..view.empty_state()
        };
        out.send_to_each(to, Message::State(state));
    }

    /// Records a part of a member's ownership table, whose content is already merged. Returns true if this node waited for a table and has
    /// a whole one now.
    pub(super) fn receive_part(&mut self, from: &NodeName, state: &State) -> bool {
        let is_valid = state.part < state.parts && state.parts <= MAX_TRANSFER_PARTS;
        let Some(attempt) = self.attempt.as_mut().filter(|_| is_valid) else {
            return false;
        };
        let transfer = attempt.transfers.entry(from.clone()).or_default();
        if transfer.seq != state.seq {
            transfer.seq = state.seq;
            transfer.parts.clear();
        }
        transfer.parts.insert(state.part);
        let is_whole = transfer.parts.len() >= usize::from(state.parts);
        if is_whole {
            self.old_claims.clear();
        }
        is_whole
    }
}

/// The other synchronised nodes, whose ownership table this node can request.
fn settled_peers(view: &View) -> impl Iterator<Item = &NodeName> {
    let names = view.members().candidates().map(|(n, _)| n);
    names.filter(|n| *n != view.me())
}
