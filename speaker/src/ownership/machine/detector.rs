//! The failure detector, after SWIM: a silent member is pinged, others are asked to ping it too, and then it is declared dead (rules 7, 9
//! and 16 in docs/design/protocol.md). The silence of each member is kept in the table of members.

use std::time::Duration;

use super::event::Action;
use super::membership;
use super::outbox::Outbox;
use super::view::View;
use crate::ownership::member::hash::Rng;
use crate::ownership::member::table::Member;
use crate::ownership::member::watch::Verdict;
use crate::ownership::message::{MAX_WATCHERS, Message, NodeName, Status};

/// How many random members are asked to ping a silent member, in addition to the other receivers of its heartbeats.
const RANDOM_HELPERS: usize = 3;

/// The most indirect probes that a node runs for others at one time.
const MAX_INDIRECT_PROBES: usize = 256;

/// The probes that this node runs because others asked it to: SWIM's ping-req.
#[derive(Clone, Debug, Default)]
pub(super) struct IndirectProbes(Vec<IndirectProbe>);

/// A ping of `member` on behalf of `asker`. Failure is reported at `until`, unless `member` responds first.
#[derive(Clone, Debug)]
struct IndirectProbe {
    asker: NodeName,
    member: NodeName,
    until: Duration,
}

impl IndirectProbes {
    pub(super) fn start(
        &mut self,
        view: &View,
        out: &mut Outbox,
        asker: &NodeName,
        member: NodeName,
    ) {
        if member == *view.me() {
            return answer(out, asker, &member, true);
        }
        let Some(m) = view.members().get(&member) else {
            return;
        };
        let is_same = |p: &IndirectProbe| p.asker == *asker && p.member == member;
        if self.0.len() >= MAX_INDIRECT_PROBES || self.0.iter().any(is_same) {
            return;
        }
        ping(out, &member, m);
        self.0.push(IndirectProbe {
            asker: asker.clone(),
            until: view.now() + view.timers().verdict * m.multiplier(),
            member,
        });
    }

    /// Reports to every node that asked about `member` that the member has responded.
    pub(super) fn heard(&mut self, out: &mut Outbox, member: &NodeName) {
        for probe in self.0.extract_if(.., |p| p.member == *member) {
            answer(out, &probe.asker, member, true);
        }
    }

    /// Ends the indirect probes that have timed out, and reports each failure to the requesting node.
    pub(super) fn expire(&mut self, out: &mut Outbox, now: Duration) {
        for probe in self.0.extract_if(.., |p| p.until <= now) {
            answer(out, &probe.asker, &probe.member, false);
        }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.0.iter().map(|p| p.until).min()
    }

    /// Extends every probe's deadline to at least `until`.
    pub(super) fn prolong(&mut self, until: Duration) {
        for probe in &mut self.0 {
            probe.until = probe.until.max(until);
        }
    }
}

fn answer(out: &mut Outbox, asker: &NodeName, member: &NodeName, heard: bool) {
    let member = member.clone();
    out.send(asker, Message::Answer { member, heard });
}

/// Pings a member's agent, or its kernel if the agent is briefly away (`Held`).
fn ping(out: &mut Outbox, name: &NodeName, member: &Member) {
    match member.status {
        Status::Held => out.push(Action::KernelPing(name.clone())),
        _ => out.send(name, Message::Ping),
    }
}

/// When the failure detector must next evaluate or ping a member.
pub(super) fn due(view: &View) -> Option<Duration> {
    let mine = view.asks().multiplier;
    let due = |m: &Member| {
        let is_held = m.status == Status::Held;
        let judged = judge(view, m, mine).map(|verdict| match verdict {
            Verdict::Wait(until) => until,
            _ => view.now(),
        });
        let pinged = m.watch.kernel_ping_due().filter(|_| is_held);
        [hold_end(view, m), pinged, judged]
    };
    view.live_others().flat_map(|(_, m)| due(m)).flatten().min()
}

/// Decides whether to wait for a node, suspect it or declare it dead. `None` if this node does not monitor its heartbeats.
fn judge(view: &View, m: &Member, mine: u8) -> Option<Verdict> {
    m.watch
        .judge(view.timers(), m.multiplier_with(mine), view.now())
}

/// When a node whose agent is away (`Held`) is declared dead. If this node does not monitor that node, it waits longer, so that the
/// monitoring nodes decide first.
fn hold_end(view: &View, m: &Member) -> Option<Duration> {
    (m.status == Status::Held).then(|| {
        if m.watch.is_active() {
            m.hold_until
        } else {
            m.hold_until + view.timers().suspect
        }
    })
}

/// Pings the silent members that this node monitors, and declares them dead when their timeouts expire. See rule 7 in
/// docs/design/protocol.md.
pub(super) fn tick(view: &mut View, out: &mut Outbox, rng: &mut Rng) {
    let (now, every) = (view.now(), view.timers().heartbeat);
    let mine = view.asks().multiplier;
    let [mut dead, mut late, mut silent, mut lan_probes] = [const { Vec::new() }; 4];
    for (name, m) in view.live_others() {
        if hold_end(view, m).is_some_and(|at| at <= now) {
            dead.push(name.clone());
        } else if let Some(verdict) = judge(view, m, mine) {
            match verdict {
                Verdict::Suspect => silent.push(name.clone()),
                Verdict::Hold if view.waits_for_down() => late.push(name.clone()),
                Verdict::Hold | Verdict::Declare => dead.push(name.clone()),
                Verdict::Wait(_) => {}
            }
            // Keep probing the silent node's VIP on the LAN: a firewall may be dropping only its UDP messages, and one probe may be lost.
            if m.status == Status::Alive && m.watch.is_lan_probe_due(now) {
                lan_probes.push(name.clone());
            }
        }
    }
    for name in silent {
        suspect(view, out, rng, &name);
        choose_lan_target(view, &name);
        lan_probes.push(name);
    }
    for name in lan_probes {
        let member = view.local_state_mut(&name);
        if let Some(addr) = member.and_then(|m| m.watch.probe_on_lan(now + every)) {
            out.push(Action::AskOwner(name, addr));
        }
    }
    for name in late {
        let time = view.timers().down();
        membership::begin_hold(view, out, &name, time);
    }
    declare(view, out, &dead);
    for (name, m) in view.all_local_state_mut() {
        let is_agent_silent = m.status == Status::Held || m.watch.is_suspected();
        if is_agent_silent && m.watch.ping_kernel(now, every) {
            out.push(Action::KernelPing(name.clone()));
        }
    }
}

/// Pings a silent member and asks the other receivers of its heartbeats and some random members to do the same.
fn suspect(view: &mut View, out: &mut Outbox, rng: &mut Rng, node: &NodeName) {
    let others = view.peers().into_iter().filter(|n| n != node);
    let Some(m) = view.local_state_mut(node) else {
        return;
    };
    let (mut helpers, others): (Vec<_>, Vec<_>) = others.partition(|n| m.watch.has_watcher(n));
    helpers.extend(rng.sample(others, RANDOM_HELPERS));
    ping(out, node, m);
    m.watch.suspect(helpers.clone());
    let member = node.clone();
    out.send_to_each(helpers, Message::Suspect { member });
}

/// Chooses the VIP with which to probe a suspected node on the LAN. Rotates through the node's VIPs, because its kernel may answer for one
/// of them without an agent. Prefers a VIP that this node could announce too, since other VIPs may be on another LAN.
fn choose_lan_target(view: &mut View, node: &NodeName) {
    let last = view.members().get(node).and_then(|m| m.watch.lan_target());
    let claimed = || view.claims().after(node, last).copied();
    let eligible = || claimed().filter(|addr| view.is_eligible(node, addr));
    let here = eligible().find(|addr| view.is_eligible(view.me(), addr));
    let next = here.or_else(|| eligible().next());
    if let Some(m) = view.local_state_mut(node) {
        m.watch.set_lan_target(next);
    }
}

fn declare(view: &mut View, out: &mut Outbox, dead: &[NodeName]) {
    let mut members = dead.iter().filter_map(|n| view.members().get(n));
    let mass_silence = members.any(|m| m.watch.has_silent_helper());
    for name in dead {
        let incarnation = view.members().get(name).map_or(0, |m| m.incarnation);
        membership::declare_dead(view, name, incarnation);
        out.broadcast_member(view, name);
    }
    if mass_silence {
        watch_all(view, out);
    }
}

/// Pings and monitors all members with a shortened timeout, because many may be down or this node may be cut off. Otherwise the failures
/// would be found only a few at a time. See rule 9 in docs/design/protocol.md.
fn watch_all(view: &mut View, out: &mut Outbox) {
    let from = view.now().saturating_sub(view.timers().verdict);
    let mut to = view.peers();
    to.retain(|n| view.local_state_mut(n).is_some_and(|m| m.watch.start(from)));
    out.send_to_each(to, Message::Ping);
}

/// Starts monitoring the members that should send their heartbeats to this node after a membership change.
pub(super) fn watch_assigned(view: &mut View) {
    let assigned: Vec<NodeName> = view
        .live_others()
        .filter(|(n, m)| !m.watch.is_active() && view.members().is_watcher(view.me(), n, m.hash))
        .map(|(n, _)| n.clone())
        .collect();
    let now = view.now();
    for name in assigned {
        if let Some(m) = view.local_state_mut(&name) {
            m.watch.start(now);
        }
    }
}

/// Stops watching a member that now sends its heartbeats elsewhere.
pub(super) fn unwatch(view: &mut View, node: &NodeName) {
    if let Some(m) = view.local_state_mut(node) {
        m.watch.stop();
    }
}

/// Records the report of `helper` on whether it reached a suspected member.
pub(super) fn helper_answered(view: &mut View, helper: &NodeName, member: &NodeName, heard: bool) {
    let now = view.now();
    if let Some(m) = view.local_state_mut(member)
        && m.watch.count_answer(helper, heard)
        && heard
    {
        m.watch.reset(now);
        m.contact.heard_indirectly(now);
    }
}

/// Records a ping reply from a member's kernel. Returns whether the reply counts as a heartbeat: only while the member's agent is away.
pub(super) fn kernel_answered(view: &mut View, node: &NodeName) -> bool {
    let now = view.now();
    let Some(m) = view.local_state_mut(node) else {
        return false;
    };
    let is_held = m.status == Status::Held;
    if is_held {
        m.watch.reset(now);
    } else if !m.contact.is_lan_only() {
        m.watch.kernel_answered();
    }
    is_held
}

/// A member that is silent here still answers for its VIP on the LAN. So it is alive, and a packet filter or another key keeps its messages
/// away. Its VIPs are not taken. See rule 16 in docs/design/protocol.md.
pub(super) fn owner_answered(view: &mut View, out: &mut Outbox, node: &NodeName) {
    // A node that receives no messages keeps probing all members on the LAN. The more there are, the less often it probes each.
    let lan_only = view
        .members()
        .iter()
        .filter(|(_, m)| m.contact.is_lan_only());
    let many = lan_only.count().saturating_sub(MAX_WATCHERS);
    let from = view.now() + view.timers().heartbeat * u32::try_from(many).unwrap_or(u32::MAX);
    let is_silent = |m: &&mut Member| m.status == Status::Alive && m.watch.is_suspected();
    let Some(m) = view.local_state_mut(node).filter(is_silent) else {
        return;
    };
    m.watch.reset(from);
    if view.seen_on_lan(node) {
        // The node answers on the LAN, but its messages are lost. A packet filter may be blocking every node, so monitor them all.
        watch_all(view, out);
    }
    membership::notify(view, out, node);
}

/// Restarts the heartbeat timeout of every other node. Missing heartbeats prove nothing while this node cannot receive or send.
pub(super) fn forgive_silence(view: &mut View) {
    let now = view.now();
    for (_, m) in view.all_local_state_mut() {
        m.watch.reset(now);
    }
}

/// Gives other members time to answer after this node was paused, before any is declared dead.
pub(super) fn slept(view: &mut View) {
    let spared = view.now() + view.timers().heartbeat;
    let held = view.now() + view.timers().suspect;
    for (_, m) in view.all_local_state_mut() {
        m.watch.defer_death(spared);
        m.hold_until = m.hold_until.max(held);
    }
}
