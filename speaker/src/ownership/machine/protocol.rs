//! Dispatches each event to the state machine's components, and handles this node's joins, pauses and restarts.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::addresses::Addresses;
use super::detector::{self, IndirectProbes};
use super::event::{Action, Clock, Event, Tally, Weights};
use super::heartbeats::Heartbeats;
use super::join::Join;
use super::latecomers::Latecomers;
use super::leap::{self, Leap, Leaps};
use super::local_health::LocalHealth;
use super::outbox::Outbox;
use super::pause::Pause;
use super::preferences::Preferences;
use super::receive_check::ReceiveCheck;
use super::send_check::SendCheck;
use super::view::View;
use super::{eligibility, membership, votes};
use crate::ownership::claim::Claim;
use crate::ownership::member::MemberView;
use crate::ownership::member::hash::{self, Rng};
use crate::ownership::message::{Asks, Heartbeat, MAX_WATCHERS, Message, NodeName, State, Status};
use crate::ownership::timers::Timers;

/// One node's state machine for member liveness and VIP ownership.
#[derive(Clone, Debug)]
pub struct Machine {
    view: View,
    out: Outbox,
    rng: Rng,
    heartbeats: Heartbeats,
    indirect_probes: IndirectProbes,
    join: Join,
    pause: Pause,
    local_health: LocalHealth,
    receive_check: ReceiveCheck,
    send_check: SendCheck,
    addresses: Addresses,
    preferences: Preferences,
    latecomers: Latecomers,
    /// VIPs without flows, which the next tick may give to members that started late.
    idle: Vec<IpAddr>,
    leaps: Leaps,
    false_deaths: u64,
    started: Duration,
    next_sweep: Duration,
    stopped: bool,
}

impl Machine {
    /// Creates the ownership state machine. `known` holds all nodes that exist; `seed` feeds its randomness. The incarnation number is the
    /// wall clock. If the clock went back since the agent's last run, other members report this and the machine picks a higher number.
    pub fn new(
        config: Timers,
        me: NodeName,
        known: &BTreeSet<NodeName>,
        seed: u64,
        clock: Clock,
    ) -> Self {
        Self {
            rng: Rng::new(seed ^ hash::bytes(me.as_str().as_bytes())),
            view: View::new(config, me, known, clock),
            out: Outbox::default(),
            heartbeats: Heartbeats::new(clock.now),
            indirect_probes: IndirectProbes::default(),
            join: Join::new(clock.now),
            pause: Pause::default(),
            local_health: LocalHealth::default(),
            receive_check: ReceiveCheck::new(clock.now),
            send_check: SendCheck::default(),
            addresses: Addresses::default(),
            preferences: Preferences::default(),
            latecomers: Latecomers::default(),
            idle: Vec::new(),
            leaps: Leaps::default(),
            false_deaths: 0,
            started: clock.now,
            next_sweep: clock.now,
            stopped: false,
        }
    }

    /// Handles one event and pushes the resulting actions onto `out`.
    pub fn step(&mut self, event: Event, clock: Clock, out: &mut Vec<Action>) {
        if self.stopped {
            return;
        }
        if event.is_passive() {
            return self.handle(event);
        }
        self.view.advance(clock);
        let late = self.check_pause();
        // A tick normally implies an empty receive queue, but not the tick that detects a process pause: messages arrived during the pause.
        if !late && matches!(event, Event::Tick) {
            self.pause.queue_is_read();
        }
        if event.proves_reception() && self.receive_check.received(&mut self.view, &mut self.out) {
            detector::forgive_silence(&mut self.view);
            self.join.wait_again(clock.now);
        }
        if let Some(event) = self.receive_check.defer(event) {
            self.handle(event);
            for node in self.view.take_revived() {
                self.local_health.member_revived(&self.view, node);
            }
            if self.view.take_changed() {
                self.out.push(Action::Changed);
            }
        }
        self.out.drain_into(out);
    }

    /// Brings forward the failover from a member whose agent is away and whose kernel no longer forwards correctly. See rule 15 in
    /// docs/design/protocol.md.
    fn shorten_hold(&mut self, node: &NodeName) {
        let until = self.view.now() + self.view.timers().declare;
        if let Some(m) = self
            .view
            .local_state_mut(node)
            .filter(|m| m.status == Status::Held)
        {
            m.hold_until = m.hold_until.min(until);
        }
    }

    /// When the next `Event::Tick` is due, on the same clock as `Clock::now`. Due immediately if a decision is pending.
    pub fn next_wakeup(&self) -> Duration {
        let view = &self.view;
        if self.stopped {
            return Duration::MAX;
        }
        if view.needs_tick() {
            return view.now();
        }
        let times = [
            detector::due(view),
            self.indirect_probes.due(),
            self.join_deadline(),
            self.join
                .request_due(view)
                .filter(|_| !self.cannot_receive()),
            self.local_health.due(),
            self.receive_check.due(view),
            self.addresses.due(view),
        ];
        let times = times.into_iter().flatten();
        times.fold(self.heartbeats.due(), Duration::min)
    }

    fn handle(&mut self, event: Event) {
        let (view, out) = (&mut self.view, &mut self.out);
        match event {
            Event::Tick => self.tick(),
            Event::Received { from, message } if self.pause.is_queue_stale() => {
                self.local_health.receive_stale(view, out, &from, message);
            }
            Event::Received { from, message } => self.receive(&from, message),
            Event::Refused(node) => membership::port_closed(view, out, &node),
            Event::KernelAnswered(node) => {
                if detector::kernel_answered(view, &node) {
                    self.indirect_probes.heard(out, &node);
                }
            }
            Event::Eligible(set) => eligibility::replace_own(view, out, &set),
            Event::EligibleMoved(moved) => eligibility::change_own(view, out, moved),
            Event::Addresses(moved) => self.addresses.update(view, out, moved),
            Event::Known(all) => view.set_members(&all),
            Event::Preferred(changed) => self.preferences.update(view, changed),
            Event::Drain(relief) => {
                let asks = view.asks();
                membership::ask(view, out, Asks { relief, ..asks });
            }
            Event::Balance(balance) => {
                let asks = view.asks();
                membership::ask(view, out, Asks { balance, ..asks });
            }
            Event::Overheard => {}
            Event::Inherited(addresses) => self.join.inherit(view, addresses),
            Event::Plugged(has_carrier) => self.addresses.carrier_changed(view, has_carrier),
            Event::OwnerAnswered(node) => detector::owner_answered(view, out, &node),
            Event::Nobody => self.receive_check.reset_timer(view.now()),
            Event::FinalFailovers => view.make_failovers_final(),
            Event::WasMember => self.join.set_was_member(),
            Event::EndpointsChanged(vips) => {
                for vip in &vips {
                    if let Some(owner) = self.owner(vip).map(|claim| claim.node.clone()) {
                        self.shorten_hold(&owner);
                    }
                }
            }
            Event::RulesFlushed(node) => self.shorten_hold(&node),
            Event::Idle(vips) => {
                self.idle = vips;
                view.request_tick();
            }
            Event::SpreadComplete => self.latecomers.forget_arrived(),
            Event::Stop => {
                self.stopped = true;
                membership::say_goodbye(view, out);
            }
        }
    }

    fn tick(&mut self) {
        if self.pause.is_reading() {
            // After a pause, decide nothing until the receive queue is read, but keep sending heartbeats.
            self.send_heartbeat();
            return self.view.ticked(true);
        }
        self.sweep();
        if self.receive_check.tick(&self.view, &mut self.out) {
            self.restart();
            self.receive_check.fail(&mut self.view, &mut self.out);
        }
        if self.cannot_send() || self.cannot_receive() {
            detector::forgive_silence(&mut self.view);
        } else {
            detector::tick(&mut self.view, &mut self.out, &mut self.rng);
        }
        self.indirect_probes.expire(&mut self.out, self.view.now());
        if self.join_deadline().is_some_and(|at| at <= self.view.now()) {
            self.settle();
        } else if !self.cannot_receive() {
            self.join
                .request_table(&self.view, &mut self.out, &mut self.rng);
        }
        let (view, out) = (&mut self.view, &mut self.out);
        if view.take_peers_changed() {
            self.heartbeats.choose_watchers(view, out);
            detector::watch_assigned(view);
            self.addresses.peers_changed();
        }
        let work_is_left = self.addresses.tick(view, out, &self.preferences);
        self.latecomers.tick(view);
        let idle = std::mem::take(&mut self.idle);
        if !idle.is_empty() && view.hears_majority() && !view.is_partitioned() {
            self.addresses
                .spread(view, out, &self.preferences, &self.latecomers, idle);
        }
        self.local_health.tick(view, out);
        out.flush(view);
        // Send the heartbeat after the queued updates. Its state digest covers them, so receivers would otherwise see a false mismatch.
        self.send_heartbeat();
        self.view.ticked(work_is_left);
    }

    fn send_heartbeat(&mut self) {
        let (view, out) = (&self.view, &mut self.out);
        let claims = self.join.claims_digest(view);
        let may_be_deaf = self.receive_check.is_unanswered(view);
        self.heartbeats
            .tick(view, out, &mut self.rng, claims, may_be_deaf);
    }

    /// Housekeeping, with every tenth heartbeat.
    fn sweep(&mut self) {
        let (view, out) = (&mut self.view, &mut self.out);
        let now = view.now();
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + view.timers().heartbeat * 10;
        if self.leaps.forget(now) {
            view.mark_changed();
        }
        let before = now.saturating_sub(view.timers().forget);
        view.claims_mut().forget_early(before);
        eligibility::repeat_to_absent(view, out);
        if !view.has_own_list() && now >= self.started + view.timers().hold {
            // Other nodes leave this node's VIPs alone until it reports which VIPs it may announce. After `Timers::hold`, report an empty
            // list so that the VIPs fail over.
            eligibility::replace_own(view, out, &BTreeSet::new());
        }
    }
}

/// This node's state transitions: pause, resume, restart and join.
impl Machine {
    /// Detects a process pause, and resumes or restarts the protocol. Returns true if there was a pause. See rule 12 in
    /// docs/design/protocol.md.
    fn check_pause(&mut self) -> bool {
        let stall = self.pause.ran(self.view.now());
        if stall > self.view.timers().heartbeat * 2 {
            self.receive_check.slept(stall);
        }
        self.local_health.record(&self.view, stall);
        if stall <= self.view.timers().late {
            return false;
        }
        if self.local_health.covers(&self.view, stall) {
            self.resume(stall)
        } else {
            self.restart()
        }
        true
    }

    /// Resumes after a pause too short for a failover. This node first reads its receive queue, and does not count other members' silence
    /// during the pause.
    fn resume(&mut self, stall: Duration) {
        let (now, timers) = (self.view.now(), self.view.timers());
        self.pause.resume(timers, now);
        self.indirect_probes.prolong(now + timers.heartbeat);
        detector::slept(&mut self.view);
        self.addresses.slept(stall, now);
        self.join.slept(stall, now);
        self.heartbeats.make_due(now);
        self.view.request_tick();
    }

    /// Withdraws all VIPs and rejoins with a new incarnation number, because this node's view can no longer be trusted.
    fn restart(&mut self) {
        self.pause.restart();
        self.join.restart(&mut self.view);
        self.addresses.restart(&mut self.out);
        self.indirect_probes = IndirectProbes::default();
        self.out.clear_broadcasts();
        self.view.restart();
        self.heartbeats.make_due(self.view.now());
    }

    /// When a joining node proceeds without another member's ownership table. Deferred while the node cannot receive or send.
    fn join_deadline(&self) -> Option<Duration> {
        let at = self.join.deadline(&self.view);
        let at = at.filter(|_| !self.cannot_receive())?;
        let failed_until = self.send_check.failed_until(&self.view);
        Some(failed_until.map_or(at, |until| at.max(until)))
    }

    /// Completes this node's join, restores its old VIP ownership claims and notifies its peers.
    fn settle(&mut self) {
        let (view, out) = (&mut self.view, &mut self.out);
        view.settle();
        let me = view.me().clone();
        for claim in self.join.finish() {
            self.addresses.merge(view, out, &me, &claim);
        }
        for peer in view.peers() {
            out.introduce_to(&peer);
        }
    }
}

/// Handling of received messages. Replies that need no decision are sent at once; decisions wait for the tick.
impl Machine {
    fn receive(&mut self, from: &NodeName, message: Message) {
        let (view, out) = (&mut self.view, &mut self.out);
        if view.members().get(from).is_none() {
            return;
        }
        let (message, leap) = leap::remove_out_of_range(from, message, view.wall());
        if leap.is_some_and(|leap| self.leaps.note(leap, view.now())) {
            view.mark_changed();
        }
        let Some(message) = message.filter(|_| from != view.me()) else {
            return;
        };
        self.indirect_probes.heard(out, from);
        if !matches!(
            message,
            Message::Heartbeat(_) | Message::State(_) | Message::Goodbye { .. }
        ) {
            membership::sign_of_life(view, out, from);
        }
        match message {
            Message::Heartbeat(heartbeat) => self.receive_heartbeat(from, heartbeat),
            Message::State(state) => self.receive_state(from, &state),
            Message::Goodbye {
                incarnation,
                hold_ms,
            } => membership::goodbye(view, from, incarnation, hold_ms),
            Message::Ping => self.heartbeats.pinged(out, from),
            Message::Pong => self.reached_member(),
            Message::Unwatch => detector::unwatch(view, from),
            Message::Suspect { member } => self.indirect_probes.start(view, out, from, member),
            Message::Answer { member, heard } => {
                detector::helper_answered(view, from, &member, heard);
            }
            Message::Ack { seq } => {
                self.addresses.acknowledged(view, out, from, seq);
                self.local_health.acknowledged(view, from, seq);
            }
            Message::Opaque(_) | Message::LinkStates(_) => {}
        }
    }

    fn receive_heartbeat(&mut self, from: &NodeName, mut h: Heartbeat) {
        let sender = (h.incarnation, h.settled, h.asks);
        if !membership::observe(&mut self.view, &mut self.out, from, sender) {
            return;
        }
        h.watchers.truncate(MAX_WATCHERS);
        if h.watchers.contains(self.view.me()) {
            self.reached_member();
        }
        self.join.compare(&self.view, from, &h);
        membership::heartbeat(&mut self.view, &mut self.out, from, h);
    }

    fn receive_state(&mut self, from: &NodeName, s: &State) {
        let sender = (s.incarnation, s.settled, s.asks);
        let is_current = membership::observe(&mut self.view, &mut self.out, from, sender);
        if let Some((status, incarnation)) = s.you {
            self.receive_own_status(from, status, incarnation);
        }
        if !is_current {
            return;
        }
        for entry in &s.members {
            if entry.node != *self.view.me() {
                membership::merge(&mut self.view, &mut self.out, from, entry);
            } else if entry.incarnation > self.view.incarnation() || entry.status > Status::Alive {
                self.receive_own_status(from, entry.status, entry.incarnation);
            }
        }
        let (view, out) = (&mut self.view, &mut self.out);
        for part in &s.eligible {
            eligibility::merge_part(view, out, part);
        }
        for change in &s.changes {
            eligibility::merge_change(view, change);
        }
        for claim in s.claims.iter().filter(|_| s.settled) {
            self.addresses.merge(view, out, from, claim);
        }
        if s.ack && (!s.vote || votes::agrees(view, &s.claims)) {
            out.send(from, Message::Ack { seq: s.seq });
        }
        if s.full && s.settled && self.join.receive_part(from, s) {
            // The other node answered the request for its VIP ownership table, which proves that this node can send.
            self.send_check = SendCheck::default();
            for (_, m) in view.all_local_state_mut() {
                m.contact.learned_multiplier();
            }
            self.settle();
        }
        if s.want {
            membership::table_requested(&mut self.view, &mut self.out, from);
        }
    }

    /// Handles this node's status in another member's view. Refutes the status (rule 8 in docs/design/protocol.md) if it reports the
    /// current incarnation as `Dead` or `Held`, or names a later incarnation.
    fn receive_own_status(&mut self, from: &NodeName, status: Status, incarnation: u64) {
        let (now, silence) = (self.view.now(), self.view.timers().silence);
        if status == Status::Unknown
            && incarnation == self.view.incarnation()
            && let Some(m) = self.view.local_state_mut(from)
        {
            m.contact.reported_loss(now, silence);
        }
        let is_dead = status == Status::Dead;
        let has_slept = self.view.is_settled() && self.pause.is_recent(now);
        if is_dead && incarnation >= self.view.incarnation() && has_slept {
            self.restart();
        }
        let (view, out) = (&mut self.view, &mut self.out);
        let mine = view.incarnation();
        if incarnation > mine || (incarnation == mine && status > Status::Alive) {
            self.false_deaths += u64::from(is_dead && view.is_settled());
            membership::refute(view, out, incarnation);
        } else if incarnation < mine || status == Status::Unknown {
            out.introduce_to(from);
            view.request_tick();
            if is_dead
                && self
                    .send_check
                    .handle_death_notice(view, out, &mut self.rng, from)
            {
                self.send_failed();
            }
        }
    }

    /// Rejoins the cluster after finding that this node cannot send. Nodes that seemed dead become unknown, because this node's pings never
    /// reached them. See rule 14 in docs/design/protocol.md.
    fn send_failed(&mut self) {
        if !self.view.is_settled() {
            return;
        }
        self.restart();
        let absent = self.view.members().iter().filter(|(_, m)| !m.live());
        for name in absent.map(|(n, _)| n.clone()).collect::<Vec<_>>() {
            self.view
                .change_member(&name, |m| m.status = Status::Unknown);
        }
    }

    fn reached_member(&mut self) {
        if self.send_check.reached_member() {
            self.join.wait_again(self.view.now());
        }
    }
}

/// Spreading VIPs to members that have started late. See rule 30 in docs/design/protocol.md.
impl Machine {
    /// The time since the last late-starting member became available. `None`: there is no such member.
    pub(crate) fn latecomers_available_for(&self) -> Option<Duration> {
        self.latecomers.available_for(&self.view)
    }

    /// The VIPs of this node that could move to a member that started late.
    pub(crate) fn surplus(&self) -> impl Iterator<Item = IpAddr> {
        let taker = self.latecomers.takers(&self.view, &self.preferences);
        let own = self.view.claims().of(self.me()).copied();
        own.filter(move |addr| taker(addr).is_some())
    }
}

/// Queries about members and VIP owners.
impl Machine {
    /// Whether to answer an ARP request (or a neighbour solicitation) for `addr` that arrives now (rule 12 in docs/design/protocol.md).
    pub fn may_answer(&self, addr: &IpAddr, now: Duration) -> bool {
        self.on_time(now) && self.announces(addr)
    }

    /// Whether the main loop ran recently and this node takes part in VIP ownership. After a process pause, false until all queued messages
    /// are read or, if the pause counts as a restart, until the resync is over.
    pub fn on_time(&self, now: Duration) -> bool {
        self.is_settled() && self.pause.is_on_time(self.view.timers(), now)
    }

    /// Whether this node announces the VIP, disregarding any process pause.
    pub fn announces(&self, addr: &IpAddr) -> bool {
        self.addresses.announces(addr)
    }

    /// Whether this node would give the VIP up if an unreachable node announced it too. True if no majority has confirmed this node as the
    /// owner, and this node reaches no majority now.
    pub fn yields(&self, addr: &IpAddr) -> bool {
        let own = self.owner(addr).filter(|c| c.node == *self.me());
        !self.live_majority() && own.is_some_and(|c| c.provisional)
    }

    /// The winning ownership claim to a VIP, among those that this node has seen.
    pub fn owner(&self, addr: &IpAddr) -> Option<&Claim> {
        self.view.claims().claim(addr)
    }

    /// The winning ownership claim to a VIP, if the claiming node is known to announce it. A claim outlives its node's failure or loss of
    /// eligibility until another node can take the VIP.
    pub fn announcer(&self, addr: &IpAddr) -> Option<&Claim> {
        self.owner(addr).filter(|c| {
            if c.node == *self.me() {
                self.announces(addr)
            } else {
                self.view.can_keep(&c.node, addr)
            }
        })
    }

    /// The VIPs for which [`Machine::announcer`] may have changed since the last call. Excludes this node's own starts and stops, which
    /// [`Action::Announce`] and [`Action::Withdraw`] report.
    pub fn take_touched(&mut self) -> BTreeSet<IpAddr> {
        self.view.claims_mut().take_touched()
    }

    /// The winning ownership claim for each VIP.
    pub fn owners(&self) -> impl Iterator<Item = (&IpAddr, &Claim)> {
        self.view.claims().iter()
    }

    /// The VIPs that exist.
    #[cfg(test)]
    pub(crate) fn known_addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.view.claims().addresses()
    }

    /// The node preference weights last set for a VIP.
    pub fn weights(&self, addr: &IpAddr) -> Option<&Weights> {
        self.preferences.get(addr)
    }

    /// A snapshot of each known node, including this one, sorted by name.
    pub fn members(&self) -> Vec<MemberView> {
        let recently = self.view.now().saturating_sub(self.view.timers().silence);
        self.view.members().views(recently)
    }

    /// Whether `node` counts as reachable: its messages arrive, or its agent has just stopped and its kernel may still answer ARP and NDP
    /// for its VIPs.
    pub fn hears_from(&self, node: &NodeName) -> bool {
        let is_recent = |until| self.view.now() < until + self.view.timers().hold;
        let member = self.view.members().get(node);
        member.is_some_and(|m| m.is_reachable() || m.held.is_some_and(is_recent))
    }

    /// Whether the messages from or to this member are lost.
    pub(crate) fn is_apart_from(&self, node: &NodeName) -> bool {
        let member = self.view.members().get(node);
        member.is_some_and(|m| {
            !m.is_reachable() || m.contact.misses_me(self.timers(), self.view.now())
        })
    }

    pub(crate) fn timers(&self) -> &Timers {
        self.view.timers()
    }

    /// The other members whose agents run and whose messages arrive.
    pub(crate) fn alive(&self) -> impl Iterator<Item = &NodeName> {
        let others = self.view.live_others();
        others
            .filter_map(|(name, m)| (m.status == Status::Alive && m.is_reachable()).then_some(name))
    }

    /// Whether the member's agent is responding or only briefly away.
    pub(crate) fn is_live(&self, node: &NodeName) -> bool {
        self.view.members().live(node)
    }

    /// The leader, which chooses VIP owners: the live member with the lowest name among those that have learnt the current owners.
    pub fn placer(&self) -> Option<&NodeName> {
        self.view.placer()
    }

    /// Whether this node reaches more than half of the known nodes, counting itself and nodes whose agents are briefly away.
    pub fn live_majority(&self) -> bool {
        self.view.hears_majority()
    }

    /// Whether this node reaches fewer than half of the known nodes, itself included.
    pub fn is_minority(&self) -> bool {
        self.view.is_minority()
    }

    /// This node's name.
    pub fn me(&self) -> &NodeName {
        self.view.me()
    }

    /// Whether this node has learnt the other nodes' VIP ownership claims (rule 11 in docs/design/protocol.md). Until then it announces no
    /// VIP and chooses no owner.
    pub fn is_settled(&self) -> bool {
        self.view.is_settled()
    }

    /// Whether this node knows which VIPs it may announce, and has begun announcing the ones that it owns.
    pub(crate) fn has_started(&self) -> bool {
        self.is_settled() && self.view.has_own_list() && !self.view.needs_tick()
    }

    /// Whether this node is being drained.
    pub fn is_draining(&self) -> bool {
        self.view.asks().relief
    }

    /// Whether this node asks for an even spread of the VIPs.
    pub fn is_asking_for_balance(&self) -> bool {
        self.view.asks().balance
    }

    /// The factor by which other members should extend their liveness timeouts for this node: 1 unless this node often runs late.
    pub fn multiplier(&self) -> u8 {
        self.view.asks().multiplier
    }

    /// Whether this node has detected that it receives no network traffic (rule 13 in docs/design/protocol.md).
    pub fn cannot_receive(&self) -> bool {
        self.receive_check.has_failed()
    }

    /// Whether this node has detected that its messages do not reach other members (rule 14 in docs/design/protocol.md).
    pub fn cannot_send(&self) -> bool {
        self.send_check.failed_until(&self.view).is_some()
    }

    /// Whether nothing has arrived for a heartbeat interval, so that LAN frames should be reported as [`Event::Overheard`].
    pub fn listens(&self, now: Duration) -> bool {
        self.receive_check.silence(now) >= self.view.timers().heartbeat
    }

    /// Protocol counters from other members that were recently rejected as too high to ever be superseded.
    pub fn leaps(&self) -> impl Iterator<Item = &Leap> {
        self.leaps.iter()
    }

    /// How often this node or another was wrongly declared dead. Each time, another node may have announced this node's VIPs unnoticed, so
    /// an increase means that the VIPs must be announced again.
    pub(crate) fn refuted_deaths(&self) -> u64 {
        self.false_deaths + self.view.survivals()
    }

    /// This node's counts since startup of VIP failovers, planned VIP moves, and times that it was wrongly declared dead.
    pub fn tally(&self) -> Tally {
        Tally {
            false_deaths: self.false_deaths,
            ..self.addresses.takeovers()
        }
    }
}
