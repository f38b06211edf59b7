//! Merges what members say about themselves and about each other into the view.
//!
//! Merging is commutative. Replies contain only state that the sender is provably missing.

use std::time::Duration;

use super::outbox::Outbox;
use super::view::View;
use crate::ownership::message::{Asks, Heartbeat, MemberEntry, Message, NodeName, Status};

/// Handles a message without an incarnation number (as in SWIM), which proves only that its sender is alive.
pub(super) fn sign_of_life(view: &mut View, out: &mut Outbox, from: &NodeName) {
    if view.members().is_alive(from) {
        view.heard_from(from)
    } else {
        notify(view, out, from)
    }
}

/// Sends a member its status in this node's view, so that the member can refute a wrong status.
pub(super) fn notify(view: &mut View, out: &mut Outbox, to: &NodeName) {
    let (now, gap) = (view.now(), view.timers().heartbeat / 2);
    let Some(m) = view.local_state_mut(to) else {
        return;
    };
    if !m.contact.may_notify(now, gap) {
        return;
    }
    // If a node answers LAN probes but its UDP messages are lost, send it the status `Unknown`, from which it learns of the loss.
    let status = if m.contact.is_lan_only() {
        Status::Unknown
    } else {
        m.status
    };
    let you = (status, m.incarnation);
    out.send_status(view, to, you);
}

/// Records the sender's incarnation and state from a message. Returns false if that incarnation is outdated, stopped or declared dead.
pub(super) fn observe(
    view: &mut View,
    out: &mut Outbox,
    from: &NodeName,
    (incarnation, settled, asks): (u64, bool, Asks),
) -> bool {
    let now = view.now();
    let Some(m) = view.members().get(from) else {
        return false;
    };
    let (was, same) = (m.status, m.incarnation == incarnation);
    if incarnation < m.incarnation || (same && was > Status::Alive) {
        notify(view, out, from);
        return false;
    }
    let asks = asks.and(if same { m.asks } else { Asks::default() });
    let news = (settled && !m.settled) || asks != m.asks;
    if !same || was != Status::Alive || news {
        view.change_member(from, |m| {
            m.settled = settled || (same && m.settled);
            m.asks = asks;
            m.incarnation = incarnation;
            m.status = Status::Alive;
            if was == Status::Dead {
                m.rejoined = Some(now);
            }
        });
        if was != Status::Alive {
            out.introduce_to(from);
        }
    }
    view.heard_from(from);
    if let Some(m) = view.local_state_mut(from) {
        m.contact.learned_multiplier();
    }
    true
}

/// Records which members monitor a heartbeat's sender, and exchanges ownership tables if the digests keep differing (rule 23 in
/// docs/design/protocol.md).
pub(super) fn heartbeat(view: &mut View, out: &mut Outbox, from: &NodeName, h: Heartbeat) {
    let (now, gap) = (view.now(), view.timers().transfer_gap);
    let same = h.members == view.members().digest() && h.claims == view.claims().digest();
    let comparable = h.settled && view.is_settled();
    let names_me = h.watchers.contains(view.me());
    let Some(m) = view.local_state_mut(from) else {
        return;
    };
    m.watch.set_watchers(h.watchers, names_me);
    if comparable && m.anti_entropy.compare(same, now, gap) {
        out.send_table(view, from, true);
    }
}

/// Answers a member's request for this node's ownership table. A node that is still joining sends only its own state.
pub(super) fn table_requested(view: &mut View, out: &mut Outbox, from: &NodeName) {
    if !view.is_settled() {
        out.introduce_to(from);
        view.request_tick();
        return;
    }
    let (now, gap) = (view.now(), view.timers().transfer_gap);
    let member = view.local_state_mut(from);
    if member.is_some_and(|m| m.anti_entropy.grant_request(now, gap)) {
        out.send_table(view, from, false);
    }
}

/// Merges the entry that `from` sent about a third member.
pub(super) fn merge(view: &mut View, out: &mut Outbox, from: &NodeName, e: &MemberEntry) {
    let Some(m) = view.members().get(&e.node) else {
        return;
    };
    let newer = e.incarnation > m.incarnation;
    let same = e.incarnation == m.incarnation;
    let asks = e.asks.and(if same { m.asks } else { Asks::default() });
    let grows = e.status > m.status || (e.settled && !m.settled) || asks != m.asks;
    if e.status == Status::Unknown || !(newer || (same && grows)) {
        return;
    }
    let (was, now) = (m.status, view.now());
    if e.status == Status::Dead && m.live() && has_just_rejoined(view, from) {
        // The sender has just returned from a partition, so distrust its report that a live node is dead. Let that node refute the report.
        out.send_status(view, &e.node, (Status::Dead, e.incarnation));
        return;
    }
    match e.status {
        Status::Dead => declare_dead(view, &e.node, e.incarnation),
        Status::Held if newer || was < Status::Held => {
            hold(view, &e.node, e.incarnation, e.hold_ms)
        }
        _ => {
            let status = if newer { e.status } else { was.max(e.status) };
            view.change_member(&e.node, |m| {
                m.status = status;
                m.settled = e.settled || (same && m.settled);
                m.asks = asks;
                m.incarnation = e.incarnation;
                if was != Status::Alive {
                    m.watch.count_silence_from(now);
                }
                if was == Status::Dead && status < was {
                    m.rejoined = Some(now);
                }
            });
        }
    }
    if e.settled {
        view.change_member(&e.node, |m| m.settled = true);
    }
}

fn has_just_rejoined(view: &View, node: &NodeName) -> bool {
    let rejoined = view.members().get(node).and_then(|m| m.rejoined);
    rejoined.is_some_and(|at| view.now().saturating_sub(at) < view.timers().rumour)
}

/// Marks a member as dead and forgets its list of announceable VIPs.
pub(super) fn declare_dead(view: &mut View, node: &NodeName, incarnation: u64) {
    view.change_member(node, |m| {
        m.incarnation = incarnation;
        m.status = Status::Dead;
        m.watch.stop();
        m.contact.died();
    });
    view.change_list(node, |list| Some(list.clear().into_iter().collect()));
}

/// Refutes a wrong status for this node by broadcasting an incarnation number above `incarnation`. See rule 8 in docs/design/protocol.md.
pub(super) fn refute(view: &mut View, out: &mut Outbox, incarnation: u64) {
    view.change_me(|m| m.incarnation = incarnation.saturating_add(1));
    let until = view.now() + view.timers().suspect;
    for (_, m) in view.all_local_state_mut() {
        // Nodes that considered this node dead sent it no heartbeats, so give them time before declaring them dead.
        m.watch.defer_death(until);
    }
    out.introduce_to_all(view);
    view.request_tick();
}

/// Updates and broadcasts this node's requests for longer liveness timeouts, a drain or a rebalance.
pub(super) fn ask(view: &mut View, out: &mut Outbox, new: Asks) {
    let old = view.asks();
    if old == new {
        return;
    }
    view.change_me(|m| {
        m.asks = new;
        if old.and(new) != new {
            // Other nodes merge drain, rebalance and timeout requests by taking the maximum, so cancelling one needs a new incarnation
            // number.
            m.incarnation = m.incarnation.saturating_add(1);
        }
    });
    out.broadcast_member(view, view.me());
}

/// Notifies the alive members that this agent is stopping. Sent twice, in case one datagram is lost. See rule 15 in
/// docs/design/protocol.md.
pub(super) fn say_goodbye(view: &View, out: &mut Outbox) {
    let message = Message::Goodbye {
        incarnation: view.incarnation(),
        hold_ms: millis(view.timers().hold),
    };
    out.send_to_each(view.peers(), message.clone());
    out.send_to_each(view.peers(), message);
}

/// Handles a node's shutdown notice: the node keeps its VIPs for `hold_ms`. Applies even if its agent is already known to be away, because
/// an ICMP "port unreachable" may be read before the notice.
pub(super) fn goodbye(view: &mut View, from: &NodeName, incarnation: u64, hold_ms: u32) {
    let known = view.members().get(from).map(|m| (m.incarnation, m.status));
    if known.is_some_and(|known| known <= (incarnation, Status::Held)) {
        hold(view, from, incarnation, hold_ms);
    }
}

/// Treats "port unreachable" as a stopped agent. If a message from the agent has just arrived, the ICMP error may be older than the
/// message, so the state machine waits for the next error.
pub(super) fn port_closed(view: &mut View, out: &mut Outbox, node: &NodeName) {
    let Some(m) = view.members().get(node) else {
        return;
    };
    let is_recent = |at| view.now().saturating_sub(at) < view.timers().heartbeat / 2;
    let just_heard = m.contact.last_heard().is_some_and(is_recent);
    if m.status != Status::Alive || node == view.me() || just_heard {
        return;
    }
    let time = view.timers().crash_hold;
    begin_hold(view, out, node, time);
}

/// Lets a member whose agent crashed or stalled keep its VIPs for `time`, and notifies all members.
pub(super) fn begin_hold(view: &mut View, out: &mut Outbox, node: &NodeName, time: Duration) {
    let incarnation = view.members().get(node).map_or(0, |m| m.incarnation);
    hold(view, node, incarnation, millis(time));
    out.broadcast_member(view, node);
}

/// Lets a node whose agent is away keep its VIPs for up to `hold_ms`, as long as its kernel answers pings.
fn hold(view: &mut View, node: &NodeName, incarnation: u64, hold_ms: u32) {
    let now = view.now();
    let longest = view.timers().hold.max(view.timers().down());
    let until = now + Duration::from_millis(hold_ms.into()).min(longest);
    view.change_member(node, |m| {
        m.incarnation = incarnation;
        m.status = Status::Held;
        m.hold_until = until;
        m.held = Some(until);
        m.watch.begin_hold(now);
    });
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}
