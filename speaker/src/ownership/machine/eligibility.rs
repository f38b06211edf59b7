//! The versioned lists of VIPs that each node may announce, both this node's own and the received ones. See rule 24 in
//! docs/design/protocol.md.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::event::Moved;
use super::outbox::Outbox;
use super::view::View;
use crate::ownership::claim::rules;
use crate::ownership::message::{ELIGIBLE_NODES, ELIGIBLE_PART, Eligible, EligibleChange, Status};

/// How many unreachable nodes are resent the list of VIPs that this node may announce. The first few by name are enough, because they
/// choose VIP owners.
const MAX_ABSENT_RECEIVERS: usize = 3;

/// Resends the list of VIPs that this node may announce to a few nodes that seem dead. After a one-way failure, those nodes still receive
/// this node's messages, and must learn that it has given up a VIP.
pub(super) fn repeat_to_absent(view: &View, out: &mut Outbox) {
    let is_given_up = |addr| !view.is_eligible(view.me(), addr);
    if view.is_minority() && view.claims().of(view.me()).any(is_given_up) {
        let absent = view.members().iter().filter(|(_, m)| !m.live());
        for (name, _) in absent.take(MAX_ABSENT_RECEIVERS) {
            out.introduce_to(name);
        }
    }
}

/// Replaces the set of VIPs that this node may announce, and publishes the change.
pub(super) fn replace_own(view: &mut View, out: &mut Outbox, set: &BTreeSet<IpAddr>) {
    view.own_list_arrived();
    let Some(mine) = view.own_list() else {
        return;
    };
    let moved = Moved::between(mine.addresses(), set);
    if mine.version() == 0 || !moved.is_empty() {
        publish(view, out, moved);
    }
}

/// Applies and publishes an incremental change to the VIPs that this node may announce.
pub(super) fn change_own(view: &mut View, out: &mut Outbox, mut moved: Moved) {
    let Some(mine) = view.own_list() else {
        return;
    };
    moved.added.retain(|a| !mine.contains(a));
    moved.removed.retain(|a| mine.contains(a));
    if !moved.is_empty() {
        publish(view, out, moved);
    }
}

fn publish(view: &mut View, out: &mut Outbox, moved: Moved) {
    let from = view.own_list().map_or(0, |list| list.version());
    let change = EligibleChange {
        node: view.me().clone(),
        from,
        to: rules::next_epoch(from, view.wall()),
        added: moved.added.into_iter().collect(),
        removed: moved.removed.into_iter().collect(),
    };
    view.change_list(&change.node, |list| Some(list.set(&change)));
    out.broadcast_list_change(change);
    view.request_tick();
    view.mark_changed();
}

/// Merges one received part of a list of announceable VIPs, for each node that shares the list.
pub(super) fn merge_part(view: &mut View, out: &mut Outbox, entry: &Eligible) {
    for (node, version) in entry.nodes.iter().take(ELIGIBLE_NODES) {
        if node == view.me() && view.has_own_list() {
            supersede(view, out, *version);
            continue;
        }
        let member = view.members().get(node);
        if member.is_none_or(|m| m.status == Status::Dead) {
            continue;
        }
        if view.change_list(node, |list| list.receive(*version, entry)) {
            // Until its first eligibility list arrived, the node was assumed eligible for all the VIPs that it claims.
            view.claims_mut().mark_node_claims_touched(node);
        }
    }
}

pub(super) fn merge_change(view: &mut View, change: &EligibleChange) {
    if change.added.len() + change.removed.len() <= ELIGIBLE_PART && change.node != *view.me() {
        view.change_list(&change.node, |list| list.change(change));
    }
}

/// Raises the version of this node's list of announceable VIPs above `version`, which another node remembers from before a restart.
fn supersede(view: &mut View, out: &mut Outbox, version: u64) {
    let me = view.me().clone();
    let was_newer = view.change_list(&me, |list| {
        (version > list.version())
            .then(|| list.replace(version.saturating_add(1), list.addresses().clone()))
    });
    if was_newer {
        out.broadcast_list();
        view.request_tick();
    }
}
