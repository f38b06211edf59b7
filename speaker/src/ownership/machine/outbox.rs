//! The state machine's output: this step's actions, and the updates that the next tick sends. Updates are batched so that many fit
//! into one datagram.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::event::Action;
use super::split::{eligible_entries, split};
use super::view::View;
use crate::ownership::message::{
    ClaimEntry, ELIGIBLE_PART, EligibleChange, MemberEntry, Message, NodeName, State, Status,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    actions: Vec<Action>,
    /// The sequence number of the last `State` message built for other nodes.
    seq: u64,
    broadcasts: Broadcasts,
}

#[derive(Clone, Debug, Default)]
struct Broadcasts {
    /// Members whose status change must be sent to everyone.
    notices: BTreeMap<NodeName, MemberEntry>,
    /// VIPs whose claim must be sent to everyone.
    claims: BTreeSet<IpAddr>,
    /// For each node that sent an outdated ownership claim, the VIPs whose current owner must be sent to it.
    corrections: BTreeMap<NodeName, BTreeSet<IpAddr>>,
    /// The nodes that must be sent this node's status, the VIPs that it owns and the VIPs that it may announce.
    introductions: BTreeSet<NodeName>,
    /// The pending change to the list of VIPs that this node may announce.
    list_change: Option<EligibleChange>,
    /// This node's whole list of eligible VIPs must be sent.
    whole_list: bool,
}

/// Messages and other actions that the VIP ownership state machine emits at once, without batching.
impl Outbox {
    pub(super) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(super) fn send(&mut self, to: &NodeName, message: Message) {
        self.send_to_each(vec![to.clone()], message);
    }

    /// Sends `message` to each node in `to`, which may be empty.
    pub(super) fn send_to_each(&mut self, to: Vec<NodeName>, message: Message) {
        if !to.is_empty() {
            self.push(Action::Send { to, message });
        }
    }

    /// Tells a member its status and incarnation in this node's view, so that it can refute them.
    pub(super) fn send_status(&mut self, view: &View, to: &NodeName, you: (Status, u64)) {
        let state = State {
            you: Some(you),
            ..view.empty_state()
        };
        self.send(to, Message::State(state));
    }

    /// Sends this node's whole table of members and VIP ownership claims (rules 11 and 23 in docs/design/protocol.md). `want` asks for the
    /// receiver's table in return.
    pub(super) fn send_table(&mut self, view: &View, to: &NodeName, want: bool) {
        let members = view.members();
        let known = || {
            let all = members.iter().filter(|(_, m)| m.status != Status::Unknown);
            all.map(|(n, _)| n)
        };
        let mut parts = split(State {
            full: true,
            seq: self.next_seq(),
            members: known()
                .filter_map(|n| members.entry(n, view.now()))
                .collect(),
            claims: settled_claims(view, view.claims().addresses()),
            eligible: eligible_entries(members, known()),
            ..view.empty_state()
        });
        // Request the receiver's ownership table only in the last datagram, so that the receiver has merged the others first.
        if let Some(last) = parts.last_mut() {
            last.want = want;
        }
        for part in parts {
            self.send(to, Message::State(part));
        }
    }

    pub(super) fn next_seq(&mut self) -> u64 {
        self.seq += 1;
        self.seq
    }

    /// Moves this step's actions into `out`.
    pub(super) fn drain_into(&mut self, out: &mut Vec<Action>) {
        out.append(&mut self.actions);
    }

    fn send_in_parts(&mut self, to: &[NodeName], state: State) {
        for part in split(state) {
            self.send_to_each(to.to_vec(), Message::State(part));
        }
    }
}

/// Updates for other nodes that are queued until the next flush, so that many fit in one datagram.
impl Outbox {
    /// Queues a broadcast of this member's current status.
    pub(super) fn broadcast_member(&mut self, view: &View, node: &NodeName) {
        if let Some(entry) = view.members().entry(node, view.now()) {
            self.broadcasts.notices.insert(node.clone(), entry);
        }
    }

    pub(super) fn broadcast_claim(&mut self, addr: IpAddr) {
        self.broadcasts.claims.insert(addr);
    }

    /// Queues a broadcast of a change to this node's list of announceable VIPs. A large or second change sends the whole list instead.
    pub(super) fn broadcast_list_change(&mut self, change: EligibleChange) {
        let small = change.from > 0 && change.added.len() + change.removed.len() <= ELIGIBLE_PART;
        if small && self.broadcasts.list_change.is_none() && !self.broadcasts.whole_list {
            self.broadcasts.list_change = Some(change);
        } else {
            self.broadcasts.list_change = None;
            self.broadcasts.whole_list = true;
        }
    }

    pub(super) fn broadcast_list(&mut self) {
        self.broadcasts.whole_list = true;
    }

    /// Queues the winning VIP claim for a member that sent a losing one.
    pub(super) fn correct(&mut self, to: &NodeName, addr: IpAddr) {
        let addrs = self.broadcasts.corrections.entry(to.clone()).or_default();
        addrs.insert(addr);
    }

    pub(super) fn introduce_to(&mut self, node: &NodeName) {
        self.broadcasts.introductions.insert(node.clone());
    }

    /// Queues this node's status, claims and eligibility for all known nodes, alive or not, so that they learn of a new incarnation.
    pub(super) fn introduce_to_all(&mut self, view: &View) {
        let all = view.members().iter().map(|(n, _)| n);
        let others = all.filter(|n| *n != view.me());
        self.broadcasts.introductions.extend(others.cloned());
    }

    pub(super) fn clear_broadcasts(&mut self) {
        self.broadcasts = Broadcasts::default();
    }

    /// Sends all batched updates.
    pub(super) fn flush(&mut self, view: &View) {
        let broadcasts = std::mem::take(&mut self.broadcasts);
        let whole_list = broadcasts.whole_list.then_some(view.me());
        let state = State {
            members: broadcasts.notices.into_values().collect(),
            claims: settled_claims(view, &broadcasts.claims),
            eligible: eligible_entries(view.members(), whole_list),
            changes: broadcasts.list_change.into_iter().collect(),
            ..view.empty_state()
        };
        self.send_broadcast(view, state);
        self.send_introductions(view, broadcasts.introductions);
        for (to, addrs) in broadcasts.corrections {
            let state = State {
                claims: claims(view, &addrs),
                ..view.empty_state()
            };
            self.send_in_parts(&[to], state);
        }
    }

    /// Sends `state` to all alive members, and to any other member whose status it reports.
    fn send_broadcast(&mut self, view: &View, state: State) {
        if state == view.empty_state() {
            return;
        }
        let mut to = view.peers();
        let concerned = state.members.iter().map(|entry| &entry.node);
        let absent = concerned.filter(|n| !to.contains(n) && *n != view.me());
        let absent: Vec<NodeName> = absent.cloned().collect();
        to.extend(absent);
        self.send_in_parts(&to, state);
    }

    fn send_introductions(&mut self, view: &View, to: BTreeSet<NodeName>) {
        if to.is_empty() {
            return;
        }
        let list = view.has_own_list().then_some(view.me());
        let state = State {
            members: view.own_entry().into_iter().collect(),
            claims: settled_claims(view, view.claims().of(view.me())),
            eligible: eligible_entries(view.members(), list),
            ..view.empty_state()
        };
        let mut others = Vec::new();
        for node in to {
            match view.members().get(&node) {
                // If the receiver is considered dead, include that status so that it can refute it: a dead node loses every VIP ownership
                // conflict.
                Some(m) if m.status == Status::Dead => {
                    let mut state = state.clone();
                    state.you = Some((m.status, m.incarnation));
                    self.send_in_parts(&[node], state);
                }
                _ => others.push(node),
            }
        }
        self.send_in_parts(&others, state);
    }
}

fn claims<'a>(view: &View, addrs: impl IntoIterator<Item = &'a IpAddr>) -> Vec<ClaimEntry> {
    let entry = |addr: &IpAddr| view.claims().claim(addr).map(|c| c.entry(*addr));
    addrs.into_iter().filter_map(entry).collect()
}

/// The ownership claims to these VIPs, or none while this node is still joining.
fn settled_claims<'a>(view: &View, addrs: impl IntoIterator<Item = &'a IpAddr>) -> Vec<ClaimEntry> {
    if view.is_settled() {
        claims(view, addrs)
    } else {
        Vec::new()
    }
}
