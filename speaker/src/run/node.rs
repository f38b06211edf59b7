//! Joins the parts of the speaker. Every event for the ownership state machine goes through [`Node::step`], which hands the resulting
//! update to layer 2, and layer 2's evidence back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::change::Batch;
use ferrolb_api::delta::{self, Delta};
use ferrolb_api::forwarding::KeptFlows;
use ferrolb_api::reason::Reason;
use ferrolb_host::{HostSnapshot, LinkChange};
use tokio::sync::{mpsc, watch};

use super::bgp::BgpFeed;
use super::config::{Check, Orders, SpeakerConfig, SpeakerWiring, Stop};
use super::eligibility::EligibilityGate;
use super::hand_back::HandBackFeed;
use super::intake::Intake;
use super::local_addresses::LocalAddresses;
use super::maintenance::Maintenance;
use super::problem_log::ProblemLog;
use super::reports::MemberReports;
use super::spread::Spreader;
use super::{HOUSEKEEPING_INTERVAL, view};
use crate::clock;
use crate::layer2::loopback_vip::LoopbackVip;
use crate::layer2::{Context, Impact, Layer2, Settings, SocketEvent};
use crate::ownership::Event;
use crate::ownership::driver::{Ownership, Received};
use crate::ownership::interface::{Evidence, Update};
use crate::ownership::machine::Moved;
use crate::ownership::message::{Message, NodeName};
use crate::ownership::wire::key::{Key, random_u64};
use crate::peers::{Input, Prober};
use crate::ranking::Ranking;
use crate::serving::{LocalNode, health_ports};
use crate::snapshot::{Address, Snapshot};
use crate::stale::{Dirty, Stale};
use crate::state::State;

/// The maximum number of VIPs evaluated in one loop step, so that thousands of VIPs do not delay a heartbeat.
const MAX_DECISIONS_PER_STEP: usize = 256;
/// The time between two hello (LAN discovery) frames on an interface, in heartbeats.
const HELLO_INTERVAL_HEARTBEATS: u32 = 10;
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// All state of the speaker's main loop.
#[derive(Debug)]
pub(super) struct Node {
    config: SpeakerConfig,
    ownership: Ownership,
    layer2: Layer2,
    bgp: BgpFeed,
    prober: Option<Prober>,
    reports: MemberReports,
    /// The interface for member traffic is up.
    has_carrier: bool,
    hand_back: Option<HandBackFeed>,
    loopback: Option<watch::Sender<LoopbackVip>>,
    checks: Option<mpsc::Sender<Check>>,
    kept: watch::Receiver<Option<KeptFlows>>,
    routers: watch::Receiver<u64>,
    state: State,
    stale: Stale,
    intake: Intake,
    gate: EligibilityGate,
    maintenance: Maintenance,
    local: LocalAddresses,
    problems: ProblemLog,
    /// The longest delay of the speaker's main loop so far.
    latest: Duration,
}

fn local_node<'a>(config: &'a SpeakerConfig, gate: &'a EligibilityGate) -> LocalNode<'a> {
    LocalNode {
        name: &config.node,
        listed: config.listed,
        ignore_exclusion: config.ignore_exclusion,
        programmed: gate.programmed(),
    }
}

impl Node {
    /// Creates the speaker's empty state. Frames from the LAN go to `frames`, and from there to [`Node::frame`].
    pub(super) fn new(
        config: SpeakerConfig,
        wiring: &mut SpeakerWiring,
        links: HostSnapshot,
        frames: mpsc::Sender<SocketEvent>,
    ) -> io::Result<Self> {
        let me = NodeName::from(config.node.as_str());
        let settings = Settings {
            me: me.clone(),
            hello_interval: config.timers.heartbeat * HELLO_INTERVAL_HEARTBEATS,
            seed: random_u64()?,
            probes: config.probes,
            pace: config.pace,
            arp_limit: config.arp_limit,
            port: config.port,
            exclude: config.exclude.clone(),
            linger: config.leave_addresses.then_some(config.timers.hold),
            on_loopback: wiring.loopback.is_some(),
            meter: config.meter.clone(),
        };
        let inherited = settings
            .lingering(&links)
            .map(|(address, _)| address)
            .chain(config.inherited.iter().copied())
            .collect();
        let (verdicts, hand_back) = (wiring.verdicts.take(), wiring.hand_back.take());
        let was_member = verdicts.iter().any(|v| !v.borrow().kernels.is_empty());
        let is_control_plane = wiring.loopback.is_some();
        let (timers, peers) = (config.timers.clone(), wiring.peers.peers.clone());
        let prober = (!is_control_plane).then(|| Prober::new(me.clone(), timers, peers, verdicts));
        let mut node = Self {
            ownership: Ownership::new(me, config.port, config.key.clone(), config.timers.clone())?,
            layer2: Layer2::new(settings, links, frames),
            bgp: BgpFeed::new(wiring),
            prober,
            reports: MemberReports::new(std::fs::read(BOOT_ID).ok()),
            has_carrier: true,
            hand_back: hand_back.map(|ends| HandBackFeed::new(ends, config.timers.declare)),
            loopback: wiring.loopback.clone(),
            checks: wiring.checks.clone(),
            kept: wiring.kept.clone(),
            routers: wiring.routers.clone(),
            state: State::new(&config.node, config.class.clone())
                .with_external_ips(config.external_ips),
            stale: Stale {
                eligibility: Dirty::All,
                addresses: BTreeSet::new(),
                snapshot: true,
            },
            intake: Intake::default(),
            gate: EligibilityGate::default(),
            maintenance: Maintenance::default(),
            local: LocalAddresses::default(),
            problems: ProblemLog::default(),
            latest: Duration::ZERO,
            config,
        };
        node.read_local_addresses();
        node.step(Event::Inherited(inherited));
        node.submit(was_member.then_some(Event::WasMember));
        node.submit(is_control_plane.then_some(Event::FinalFailovers));
        Ok(node)
    }

    /// Sets the routers with which this node has a BGP session.
    pub(super) fn set_routers(&mut self, routers: BTreeSet<IpAddr>) {
        self.reports.set_routers(routers);
    }

    /// Passes evidence of node or pod liveness to the prober.
    pub(super) fn record(&mut self, input: Input<'_>) {
        if let Some(prober) = &mut self.prober {
            prober.record(input, clock::now());
        }
    }

    /// Handles an ICMP echo reply from a node or a pod.
    pub(super) fn echo_reply(&mut self, from: IpAddr) {
        self.record(Input::EchoReply(from));
        if let Some(member) = self.ownership.view().members().member_at(from).cloned() {
            self.ownership.heard(&member);
            self.step(Event::KernelAnswered(member));
        }
    }

    /// Updates the liveness of other nodes and their pods, and passes the result to the node ranking.
    fn renew_peers(&mut self) {
        let (now, mut is_news) = (clock::now(), false);
        if let Some(reports) = self.layer2.take_member_reports() {
            self.record(Input::Reports(&reports));
            self.bgp.set_reports(&reports);
            self.reports.set_others(reports);
        }
        self.record(Input::Contact(self.layer2.last_answer()));
        if let Some(prober) = &mut self.prober {
            if !self.intake.is_busy() {
                prober.resample(&self.state, now);
            }
            is_news =
                prober.step(&mut self.ownership, now) && self.reports.set_peers(prober.table());
            if prober.take_lan_probe(now) {
                self.layer2.probe_hosts(now);
            }
        }
        if !self.intake.is_busy() {
            let peers = self.prober.as_ref().map(Prober::table);
            let hand_back = self.layer2.hand_back_view().map(AsRef::as_ref);
            is_news |= self
                .reports
                .set_conditions(&self.state, self.has_carrier, peers, hand_back);
        }
        if is_news {
            self.stale.eligibility.add_all();
        }
    }

    /// Handles endpoint changes for VIPs whose owner cannot react, because its agent is away or unreachable.
    fn follow_endpoints(&mut self) {
        let changed = self.reports.take_changed(&mut self.state);
        let outdated = &changed | &self.reports.take_outdated(&self.state);
        self.submit((!outdated.is_empty()).then_some(Event::EndpointsChanged(outdated)));
        // If any node is unreachable, announce the changed VIPs again: the router may still send them to an owner across the partition that
        // has just lost its last endpoint.
        let mut members = self.ownership.view().members().all().keys();
        if !changed.is_empty() && members.any(|member| !self.ownership.machine().is_live(member)) {
            for address in changed {
                self.layer2.repeat(address, clock::now());
            }
        }
    }

    fn compare_reports(&mut self, now: Duration) {
        if self.stale.eligibility.is_empty() {
            self.layer2.set_member_report(self.reports.own());
        }
        if self.reports.compare(
            self.ownership.machine(),
            self.bgp.is_starting(&self.state),
            now,
        ) {
            self.stale.eligibility.add_all();
        }
    }

    fn limit_arp(&mut self) {
        let Some(limit) = self.config.arp_limit else {
            return;
        };
        let links = self.layer2.links();
        let subnets = Vec::from_iter(links.iter().flat_map(|link| links.subnets(link.index)));
        let needs_arp = |ip: IpAddr| ip.is_ipv4() && subnets.iter().any(|net| net.contains(&ip));
        self.ownership.limit_arp(limit, needs_arp);
    }

    fn publish_owners(&self, addresses: impl Iterator<Item = IpAddr>) {
        if let Some(hand_back) = &self.hand_back {
            hand_back.send_owners(addresses, &self.state, self.ownership.machine());
        }
    }

    fn renew_hand_back(&mut self) {
        let flushes = self.hand_back.as_ref().map(HandBackFeed::flushes);
        self.submit(flushes.unwrap_or_default());
        let Some(hand_back) = &mut self.hand_back else {
            return;
        };
        let machine = self.ownership.machine();
        self.layer2.set_hand_back(hand_back.report());
        if self.intake.is_busy() {
            return;
        }
        hand_back.send_view(
            self.layer2
                .hand_back_view()
                .filter(|_| machine.is_settled()),
        );
        if hand_back.ends_wait(machine, clock::now()) {
            self.stale.eligibility.add_all();
        }
    }

    /// Passes an event to the ownership state machine, and the result to the announcers.
    pub(super) fn step(&mut self, event: Event) {
        let update = self.ownership.step(event);
        self.follow(update);
    }

    fn follow(&mut self, update: Update) {
        let evidence = self.with_layer2(|layer2, cx| layer2.follow(&update, cx));
        if update.settled_changed {
            self.stale.addresses.extend(self.state.addresses());
            self.publish_owners(self.state.addresses());
        }
        self.publish_owners(update.reassigned.iter().chain(&update.moved).copied());
        self.stale.addresses.extend(update.reassigned);
        self.stale.addresses.extend(update.moved);
        self.submit(evidence);
    }

    fn submit(&mut self, events: impl IntoIterator<Item: Into<Event>>) {
        for event in events {
            self.step(event.into());
        }
    }

    fn with_layer2<R>(&mut self, call: impl FnOnce(&mut Layer2, &mut Context<'_>) -> R) -> R {
        let mut context = Context {
            ownership: self.ownership.view(),
            state: &self.state,
            stale: &mut self.stale,
        };
        call(&mut self.layer2, &mut context)
    }

    /// Recomputes stale state, ticks the ownership state machine if due, and sends the pending LAN frames.
    pub(super) fn decide(&mut self) {
        for (member, payload) in self.with_layer2(Layer2::discover) {
            self.ownership.send_link_states(&member, payload);
        }
        self.with_layer2(Layer2::probe);
        for (address, answerer) in self.layer2.take_answerers() {
            let dirty = &mut self.stale.eligibility;
            self.state.set_answerer(address, answerer, dirty);
        }
        self.apply_pending();
        self.renew_peers();
        self.follow_endpoints();
        if !self.intake.is_busy() {
            self.renew_eligibility();
        }
        let now = clock::now();
        self.compare_reports(now);
        if self.ownership.machine().next_wakeup() <= now {
            self.step(Event::Tick);
        }
        self.renew_hand_back();
        self.make_local(false);
        self.with_layer2(|layer2, cx| layer2.announce(now, cx));
        if self.ownership.take_changed() {
            self.stale.snapshot = true;
            self.bgp.mark_stale();
            self.reports.members_changed();
            if let Some(prober) = &mut self.prober {
                prober.members_changed();
            }
            self.with_layer2(Layer2::members_changed);
        }
        if !self.intake.is_busy() && self.stale.eligibility.is_empty() {
            let (local, machine) = (
                local_node(&self.config, &self.gate),
                self.ownership.machine(),
            );
            self.bgp.set_lans(self.layer2.lans().as_deref());
            let is_pending = self.gate.is_proxy_starting() || self.reports.may_yield_soon();
            self.bgp.send(&self.state, local, machine, is_pending);
        }
        self.with_layer2(Layer2::remove_leftovers);
    }

    /// When [`Node::decide`] has work to do.
    pub(super) fn next_wakeup(&self) -> Duration {
        if self.intake.is_busy() || self.has_undecided() {
            return Duration::ZERO;
        }
        let machine = self.ownership.machine().next_wakeup();
        let others = [
            self.layer2.next_wakeup(),
            self.prober.as_ref().and_then(Prober::next_wakeup),
            self.reports.unserved().deadline(),
        ];
        others.into_iter().flatten().fold(machine, Duration::min)
    }

    /// The work that is due about once a second.
    pub(super) fn housekeep(&mut self) {
        self.open_sockets();
        if self.gate.programmed().is_none() && self.loopback.is_none() {
            self.with_layer2(Layer2::check_strict_arp);
        }
        self.limit_arp();
        self.ownership.housekeep();
        self.renew_steering();
        self.with_layer2(Layer2::members_changed);
        self.renew_balance();
        self.make_local(true);
        if self.loopback.is_none()
            && self
                .local
                .see_control_planes(self.layer2.links(), clock::now())
        {
            self.stale.snapshot |= self.local.reserve(&self.state);
        }
    }

    /// Keeps the control-plane VIP on the loopback interface exactly while this node announces it. After a crash, the VIP lasts until the
    /// other nodes would fail it over.
    fn make_local(&self, renews: bool) {
        self.hold_for(
            self.config.timers.crash_hold + HOUSEKEEPING_INTERVAL,
            renews,
        );
    }

    fn hold_for(&self, lifetime: Duration, renews: bool) {
        let Some(loopback) = &self.loopback else {
            return;
        };
        let is_here = self.announces_any();
        let state = LoopbackVip::desired(self.ownership.machine(), is_here, lifetime);
        if *loopback.borrow() != state || renews && is_here {
            loopback.send_replace(state);
        }
    }

    fn open_sockets(&mut self) {
        let mut problems = self.layer2.open_sockets(&mut self.stale);
        problems.extend(self.ownership.open_sockets());
        self.stale.snapshot |= self.problems.set_sockets(problems);
    }

    /// Queues object changes for the next steps to apply.
    pub(super) fn batch(&mut self, batch: Batch) {
        self.intake.push(batch);
    }

    /// Applies a chunk of object changes, or passes a chunk of new VIPs to the state machine.
    fn apply_pending(&mut self) {
        let mut moved = Moved {
            added: self.intake.next_addresses(),
            ..Moved::default()
        };
        if moved.is_empty() {
            let dirty = &mut self.stale.eligibility;
            let Some(applied) = self.intake.apply(&mut self.state, dirty) else {
                return;
            };
            let pools_may_differ = applied.any && *dirty == Dirty::All;
            if applied.moved.is_empty() && !pools_may_differ {
                return;
            }
            self.local.services_changed(&applied.moved, applied.first);
            self.stale.snapshot |= self.local.reserve(&self.state);
            moved.added = self.intake.next_addresses();
            moved.removed = applied.moved.removed;
        }
        for &address in &moved.removed {
            self.stale.addresses.insert(address);
            self.layer2.forget(address);
        }
        if !moved.is_empty() {
            self.publish_owners(moved.added.iter().chain(&moved.removed).copied());
            self.step(Event::Addresses(moved));
        }
    }

    fn has_undecided(&self) -> bool {
        !self.stale.eligibility.is_empty() && !self.maintenance.is_handing_over()
    }

    /// Re-evaluates a chunk of the dirty VIPs, and passes this node's eligibility to the state machine.
    fn renew_eligibility(&mut self) {
        if !self.has_undecided() {
            return;
        }
        let all = || {
            let decided = self
                .layer2
                .responder()
                .decided()
                .map(|(address, _)| address);
            decided.chain(self.state.addresses()).collect()
        };
        let addresses = self.stale.eligibility.take(MAX_DECISIONS_PER_STEP, all);
        for &address in &addresses {
            self.begin_health_check(address);
        }
        self.stale.addresses.extend(&addresses);
        self.stale.snapshot = true;
        self.renew_drain();
        self.reports.decide(&addresses, &self.state);
        self.rank(&addresses);
        let local = local_node(&self.config, &self.gate);
        let mut context = Context {
            ownership: self.ownership.view(),
            state: &self.state,
            stale: &mut self.stale,
        };
        let moved = self.layer2.refresh(&addresses, local, &mut context);
        if self
            .hand_back
            .as_ref()
            .is_some_and(HandBackFeed::is_awaited)
        {
            return;
        }
        let eligible = || {
            let decided = self.layer2.responder().decided();
            decided.filter_map(|(a, may)| may.then_some(a)).collect()
        };
        let (is_probing, undecided) = (
            || self.layer2.responder().is_probing(),
            &self.stale.eligibility,
        );
        let now = clock::now();
        if let Some(event) = self.gate.pass(moved, eligible, is_probing, undecided, now) {
            self.step(event);
        }
    }

    /// Ranks the nodes for these VIPs, and passes the result to BGP and the ownership state machine.
    fn rank(&mut self, addresses: &BTreeSet<IpAddr>) {
        let members = self.ownership.view().members();
        let mut ranking = Ranking::new(
            &self.state,
            self.layer2.topology(),
            self.reports.unserved(),
            members.all().keys(),
        )
        .with_cordons(self.reports.cordons().clone());
        self.bgp.mark_stale();
        // Skip BGP during the proxy's first sync: every VIP is re-evaluated when that sync ends.
        if !self.gate.is_proxy_starting() {
            let local = local_node(&self.config, &self.gate);
            let unserved = self.reports.long_unserved();
            self.bgp
                .decide(addresses, &self.state, local, unserved, members);
        }
        let all = addresses.iter().map(|a| (*a, ranking.of(*a)));
        let machine = self.ownership.machine();
        let changed: BTreeMap<_, _> = all
            .filter(|(address, weights)| weights.as_ref() != machine.weights(address))
            .collect();
        if !changed.is_empty() {
            self.step(Event::Preferred(changed));
        }
    }

    /// Delays announcing a VIP that has got its first local endpoint, until the health check of the external proxy has finished.
    fn begin_health_check(&mut self, address: IpAddr) {
        if let Some(checks) = &self.checks
            && let Some(own) = self.ownership.view().members().own_address()
            && (self.layer2.responder().ineligible(address) == Some(Reason::NoLocalEndpoint)
                || self.bgp.lacks_endpoint(address))
        {
            let ports = health_ports(&self.state, &self.config.node, address).into_iter();
            let ports: Vec<_> = ports.map(|port| (own, port).into()).collect();
            if !ports.is_empty() && checks.try_send(Check { address, ports }).is_ok() {
                self.state.begin_health_check(address);
            }
        }
    }

    /// Marks the external service proxy's health check for `address` as finished.
    pub(super) fn end_health_check(&mut self, address: IpAddr) {
        self.state
            .end_health_check(address, &mut self.stale.eligibility);
    }

    /// Applies changes to the proxy's programmed IPs.
    pub(super) fn set_programmed(&mut self, told: &delta::Receiver<IpAddr, ()>) {
        self.gate.set_programmed(told, &mut self.stale.eligibility);
        self.renew_steering();
    }

    fn renew_steering(&mut self) {
        let steering = self.gate.steering(self.config.can_steer);
        let (kept, routers) = (*self.kept.borrow(), *self.routers.borrow());
        self.layer2
            .set_steering((steering, self.config.forwarding, kept, routers));
    }

    /// Updates the member list in ownership, layer 2 and the object state.
    pub(super) fn set_members(&mut self, members: &BTreeMap<String, Option<IpAddr>>) {
        let update = self.ownership.set_members(members);
        self.follow(update);
        let members = self.ownership.view().members();
        self.layer2.set_members(members);
        let all = members.all().iter();
        let listening = all.filter_map(|(name, ip)| Some(((*ip)?, name.to_string())));
        self.state
            .set_members(listening.collect(), &mut self.stale.eligibility);
        self.has_carrier = self.layer2.has_carrier(self.ownership.view());
    }

    /// Starts rotating the shared key that encrypts node-to-node messages to `key`.
    pub(super) fn set_key(&mut self, key: Key) {
        self.ownership.set_key(key);
    }

    /// Applies or cancels a drain or rebalance request.
    pub(super) fn set_orders(&mut self, orders: Orders) {
        self.stale.snapshot |= self.maintenance.set_orders(orders);
        self.bgp.mark_stale();
        self.renew_drain();
        self.renew_balance();
    }

    fn renew_drain(&mut self) {
        let (node, machine) = (self.state.own_node(), self.ownership.machine());
        self.submit(self.maintenance.drain(node, machine));
        let is_drained = self.ownership.machine().is_draining();
        if self.bgp.set_drained(is_drained, &self.state) {
            self.stale.eligibility.add_all();
        }
    }

    fn renew_balance(&mut self) {
        let (node, machine) = (self.state.own_node(), self.ownership.machine());
        self.submit(self.maintenance.balance(node, machine));
    }

    /// Offers VIPs to members that have started late, if that is due.
    pub(super) fn spread(&mut self, spreader: &mut Spreader) {
        let machine = self.ownership.machine();
        self.submit(spreader.tick(machine, &self.state, &self.config.timers, clock::now()));
    }

    /// Handles a received frame or another packet socket event.
    pub(super) fn frame(&mut self, event: SocketEvent) {
        let now = clock::now();
        match event {
            SocketEvent::Frame(on, frame) => {
                for evidence in self.with_layer2(|layer2, cx| layer2.observe(on, &frame, now, cx)) {
                    self.submit(evidence);
                }
                let evidence = self.with_layer2(|layer2, cx| layer2.respond(on, &frame, now, cx));
                self.submit(evidence);
            }
            SocketEvent::Hello(on, frame) => {
                if let Some((member, all)) =
                    self.with_layer2(|layer2, cx| layer2.hello(on, &frame, now, cx))
                {
                    self.ownership.heard(&member);
                    all.into_iter().for_each(|evidence| self.submit(evidence));
                }
            }
            SocketEvent::Closed(on) => self.layer2.socket_closed(on, &mut self.stale),
        }
    }

    /// Applies an interface change.
    pub(super) fn link(&mut self, change: LinkChange) {
        let had_carrier = self.layer2.has_carrier(self.ownership.view());
        match self.layer2.link_changed(change) {
            Impact::None => {}
            Impact::LocalAddresses => self.read_local_addresses(),
            Impact::Announcements => {
                self.stale.eligibility.add_all();
                self.read_local_addresses();
                self.open_sockets();
            }
        }
        let has_carrier = self.layer2.has_carrier(self.ownership.view());
        self.has_carrier = has_carrier;
        self.stale.snapshot |= has_carrier != had_carrier;
        self.submit((has_carrier != had_carrier).then_some(Evidence::Carrier(has_carrier)));
    }

    fn read_local_addresses(&mut self) {
        let (links, exclude) = (self.layer2.links(), &self.config.exclude);
        self.local
            .read(links, exclude, &mut self.state, &mut self.stale);
    }

    /// The ownership protocol driver, so that the main loop can wait on its sockets.
    pub(super) fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Handles up to `max` UDP datagrams from other nodes. Opaque payloads, such as IP allocation state, go to `deliver`.
    pub(super) fn receive(&mut self, max: usize, mut deliver: impl FnMut(NodeName, Vec<u8>)) {
        while let Some((from, payload)) = self.layer2.next_payload() {
            deliver(from, payload);
        }
        for _ in 0..max {
            match self.ownership.receive() {
                Some(Received::Event(event)) => {
                    if let Event::Received {
                        from,
                        message: Message::Pong,
                    } = &event
                    {
                        self.record(Input::Pong(from));
                    }
                    self.step(event);
                    // A received message alone does not prove two-way connectivity. Having synced the VIP owners does, because a node that
                    // cannot send never completes that sync.
                    if self.ownership.machine().is_settled() {
                        self.record(Input::Contact(clock::now()));
                    }
                }
                Some(Received::Payload(from, payload)) => deliver(from, payload),
                Some(Received::LinkStates(from, payload)) => {
                    self.layer2.link_states(from, &payload)
                }
                Some(Received::Dropped) => {}
                None => return,
            }
        }
    }

    /// Sends a payload to another member.
    pub(super) fn send_payload(&mut self, to: &NodeName, payload: Vec<u8>) {
        // For a control-plane VIP, every node gets the same payload, so also send it in the hello (LAN discovery) frames.
        if self.loopback.is_some() {
            self.layer2.set_payload(&payload, self.ownership.view());
        }
        self.ownership.send_payload(to, payload);
    }

    /// Starts handing this node's VIPs over before a stop. Returns the handover deadline, or `None` if there is no handover.
    pub(super) fn hand_over(&mut self, why: Stop, now: Duration) -> Option<Duration> {
        if !self.announces_any() {
            return None;
        }
        let (node, machine) = (self.state.own_node(), self.ownership.machine());
        let lingers = self.config.leave_addresses;
        let event = self.maintenance.hand_over(why, lingers, node, machine)?;
        self.step(event);
        Some(now + self.config.timers.grace * 2)
    }

    pub(super) fn announces_any(&self) -> bool {
        self.layer2.responder().announced() > 0
    }

    /// Assigns the announced VIPs to their interfaces, so that the kernel answers for them, and only then notifies other nodes of the stop.
    pub(super) async fn stop(&mut self) {
        self.layer2.stop(self.ownership.view(), &self.state).await;
        self.hold_for(self.config.timers.hold, true);
        self.step(Event::Stop);
    }

    /// Records the main loop's worst latency. `since` is when the loop should have woken, or when its step began.
    pub(super) fn record_latency(&mut self, since: Duration) {
        self.latest = self.latest.max(clock::now().saturating_sub(since));
    }

    /// Whether object changes are still being applied. Nothing is reported from a partial list.
    pub(super) fn is_applying_changes(&self) -> bool {
        self.intake.is_busy()
    }

    /// The state that must be re-evaluated or reported again.
    pub(super) fn stale(&self) -> &Stale {
        &self.stale
    }

    /// Begins a status report: logs which members came and went, and returns the VIPs whose status may have changed.
    pub(super) fn begin_report(&mut self) -> BTreeSet<IpAddr> {
        self.ownership.log_members();
        std::mem::take(&mut self.stale.addresses)
    }

    /// Builds the current status without the VIPs, and clears its stale flag.
    pub(super) fn snapshot(&mut self) -> Snapshot {
        self.stale.snapshot = false;
        let mut snapshot = self.ownership.snapshot(self.layer2.counters());
        for member in &mut snapshot.members {
            member.draining |= self
                .reports
                .cordons()
                .contains_key(&NodeName::from(member.name.as_str()));
        }
        let mut problems = self.problems.sockets().to_vec();
        problems.extend(self.layer2.carrier_problem(self.ownership.view().members()));
        problems.append(&mut snapshot.problems);
        problems.extend(self.local.report(&self.state, self.ownership.view()));
        problems.extend(self.layer2.problems().cloned());
        problems.extend(self.maintenance.problem(&self.config.node));
        for problem in self.problems.select_new(&problems, clock::now()) {
            tracing::warn!("{}: {problem}", problem.object());
        }
        snapshot.counters.latest = u64::try_from(self.latest.as_micros()).unwrap_or(u64::MAX);
        Snapshot {
            problems,
            notes: self.layer2.notes(),
            announced: self.layer2.responder().announced(),
            reserved: self.local.reserved(),
            lans: self.layer2.lans(),
            ..snapshot
        }
    }

    /// The current status of each of these VIPs, or `None` for a VIP that no Service has.
    pub(super) fn addresses(&self, addresses: BTreeSet<IpAddr>) -> Delta<IpAddr, Arc<Address>> {
        let (ownership, layer2, state) = (&self.ownership, &self.layer2, &self.state);
        let current = |address: IpAddr| {
            layer2.responder().update_meter(address, state);
            let view = || view::address(address, ownership, layer2, state);
            (address, state.has(address).then(view).map(Arc::new))
        };
        addresses.into_iter().map(current).collect()
    }
}

#[cfg(test)]
mod tests;
