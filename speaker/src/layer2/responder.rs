//! Probes, announces and answers for each eligible VIP. Hellos and interface changes are handled elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::reason::Reason;
use ipnet::IpNet;

use super::announcements::Announcements;
use super::apply::outgoing::Outgoing;
use super::apply::queue::{Outcome, Permit};
use super::apply::schedule::{Binding, Round};
use super::context::{Context, Settings};
use super::desired::{Eligibility, Inputs, permitted, refresh};
use super::detection::ConflictDetection;
use super::detection::probe::Verdict;
use super::diff::Interfaces;
use super::external_ips::ExternalIpChecks;
use super::frame::Frame;
use super::frame::arp::Mac;
use super::hello::Topology;
use super::lan::Lan;
use super::meter::Meter;
use crate::clock;
use crate::ownership::interface::{Update, View};
use crate::ownership::machine::Moved;
use crate::ownership::message::NodeName;
use crate::serving::{self, LocalNode};
use crate::snapshot::{Conflict, Counters};
use crate::state::State;

/// The maximum number of frames from one queue in a step of the loop: a heartbeat must not wait for those of ten thousand VIPs.
const MAX_FRAMES_PER_STEP: usize = 512;

/// The ARP and NDP responder for the VIPs on this node's LANs.
#[derive(Debug)]
pub(crate) struct Responder {
    /// Whether to probe the LAN for IP conflicts. See [`Settings::probes`].
    probes: bool,
    meter: Meter,
    /// Where this node could announce each VIP, or why it cannot.
    desired: BTreeMap<IpAddr, Eligibility>,
    announcements: Announcements,
    detection: ConflictDetection,
    external_ips: ExternalIpChecks,
    /// When to announce all VIPs again, as requested by the ownership protocol.
    reannounce_at: Option<Duration>,
    /// Gratuitous ARP and NDP were postponed, because this node had not yet received any packet.
    postponed: bool,
    counters: Counters,
}

impl Responder {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            probes: settings.probes,
            meter: settings.meter.clone(),
            desired: BTreeMap::new(),
            announcements: Announcements::new(settings.pace),
            detection: ConflictDetection::new(settings.port),
            external_ips: ExternalIpChecks::new(settings.arp_limit),
            reannounce_at: None,
            postponed: false,
            counters: Counters::default(),
        }
    }

    /// Recomputes this node's eligibility for these VIPs, and probes the new ones. Returns the VIPs for which eligibility was gained
    /// or lost.
    pub(super) fn refresh(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        node: LocalNode<'_>,
        topology: &Topology,
        lan: &mut Lan,
        cx: &mut Context<'_>,
    ) -> Moved {
        for &address in addresses {
            // Skip IP conflict probes for a VIP that has an owner, or that this node announced before a restart: that VIP was already
            // probed.
            let is_held =
                || cx.ownership.owner(address).is_some() || lan.links().is_leftover(address);
            let may_skip = || !self.probes || is_held();
            self.detection.skip_probe(address, may_skip);
        }
        let open = lan.open_interfaces();
        let inputs = Inputs {
            node,
            links: lan.links(),
            patterns: lan.exclude(),
            probes: self.detection.probes(),
            open: &open,
            topology,
        };
        let changed = refresh(&mut self.desired, cx.state, inputs, addresses);
        let unchecked = addresses
            .iter()
            .copied()
            .filter(|a| !inputs.probes.is_probing(*a));
        let unchecked = unchecked.filter(|a| self.ineligible(*a) == Some(Reason::AddressUnchecked));
        let probes = unchecked.filter_map(|a| Some((a, permitted(cx.state, inputs, a).ok()?)));
        let (probes, own) = (probes.collect(), cx.ownership.members().own_address());
        self.detection.begin_probes(probes, lan, own, clock::now());
        self.update_announcements(&changed.answers, cx);
        changed.permitted
    }

    /// Announces and withdraws VIPs according to an ownership update.
    pub(super) fn follow(&mut self, update: &Update, cx: &mut Context<'_>) {
        self.reannounce_at = update.reannounce_at.or(self.reannounce_at);
        self.detection
            .reassigned(&update.reassigned, cx.ownership, &mut cx.stale.eligibility);
        self.update_announcements(&update.moved, cx);
    }

    fn update_announcements(&mut self, addresses: &BTreeSet<IpAddr>, cx: &mut Context<'_>) {
        if !addresses.is_empty() {
            let changed =
                self.announcements
                    .update(addresses, &self.desired, cx.ownership, clock::now());
            let is_checked = |a: &&IpAddr| self.probes && cx.state.is_external_ip(**a);
            for &address in changed.iter().filter(is_checked) {
                if let Some(&on) = self
                    .announcements
                    .interfaces(address)
                    .and_then(|on| on.first())
                {
                    self.external_ips.taken_over((address, on), clock::now());
                }
            }
            cx.stale.addresses.extend(changed);
        }
    }

    /// Handles another host's claim to a VIP. Returns whether this node yields the VIP.
    pub(super) fn claimed(
        &mut self,
        binding: Binding,
        mac: Mac,
        gives_way: Option<bool>,
        now: Duration,
        cx: &mut Context<'_>,
    ) -> bool {
        if self.checks_external_ip(binding, mac, now, cx) {
            return false;
        }
        let (address, _) = binding;
        let ours = self.announcements.interfaces(address);
        let yields = self
            .detection
            .claimed(binding, mac, gives_way, ours, cx.ownership, now);
        if yields {
            self.desired.insert(address, Err(Reason::MemberUnheard));
            cx.stale.eligibility.add([address]);
        }
        yields
    }

    /// For each VIP on this interface, checks whether to give it up to a higher-ranked node that has offered to take over.
    pub(super) fn compare_with(
        &mut self,
        mac: Mac,
        interface: u32,
        now: Duration,
        cx: &mut Context<'_>,
    ) {
        for (&address, desired) in &self.desired {
            let binding = (address, interface);
            let is_its_lan = match desired {
                Ok(on) => on.contains(&interface),
                Err(Reason::MemberUnheard) => self.detection.probes().is_probing_on(binding),
                Err(_) => false,
            };
            if is_its_lan && self.detection.compare_with(mac, binding, cx.ownership, now) {
                cx.stale.eligibility.add([address]);
            }
        }
    }

    /// Records that another host sent ARP or NDP for an externalIP. Returns false if ordinary IP conflict handling must run instead: the IP
    /// is not an externalIP, or the sender is its elected announcer or an unreachable node.
    fn checks_external_ip(
        &mut self,
        (address, interface): (IpAddr, u32),
        mac: Mac,
        now: Duration,
        cx: &Context<'_>,
    ) -> bool {
        if !cx.state.is_external_ip(address) {
            return false;
        }
        let by = match self.detection.member(mac) {
            Some(member) if cx.ownership.owner(address) == Some(member) => return false,
            Some(member) if !cx.ownership.hears_from(member) => return false,
            Some(member) => Owner::Node(member.to_string()),
            None => Owner::Host(LinkAddress(mac.0.to_vec())),
        };
        let may_announce = matches!(
            self.desired.get(&address),
            Some(Ok(_) | Err(Reason::AddressUnchecked))
        );
        if may_announce || self.external_ips.contains(address) {
            let is_ours = cx.ownership.announces(address);
            self.external_ips
                .claimed((address, interface), by, is_ours, now);
        }
        true
    }

    /// Takes the findings since the last call: the other host that answers for each externalIP, or `None` if no host does.
    pub(super) fn take_answerers(&mut self) -> BTreeMap<IpAddr, Option<Owner>> {
        self.external_ips.take_findings()
    }

    /// Answers an ARP or NDP request for a VIP that is announced on this interface.
    pub(super) fn answer(
        &mut self,
        interface: u32,
        question: &Frame,
        now: Duration,
        lan: &mut Lan,
        cx: &mut Context<'_>,
    ) {
        let (target, meter) = (question.target(), &self.meter);
        if !self.announcements.contains((target, interface)) {
            return;
        }
        if question.is_question() {
            meter.count(&target, |counts| counts.requests += 1);
        }
        if self.is_yielded(target) {
            return;
        }
        if cx.ownership.may_answer(target, now) {
            lan.answer(interface, question);
            self.send(1, lan, cx);
        } else {
            self.counters.withheld += 1;
        }
    }

    /// Sends up to `max` frames from each queue. Ownership is checked when a frame is sent, not when it is queued.
    fn send(&mut self, max: usize, lan: &mut Lan, cx: &mut Context<'_>) {
        let turns = lan.send(max, |(interface, outgoing), now| {
            let address = outgoing.address();
            let binding = (address, interface);
            let is_yielded =
                || matches!(self.desired.get(&address), Some(Err(Reason::MemberUnheard)));
            match outgoing {
                Outgoing::Question { .. } => Permit::Now,
                Outgoing::Probe { .. } if self.detection.probes().is_unsent(binding) => Permit::Now,
                Outgoing::Probe { .. } => Permit::Never,
                _ if !self.announcements.contains(binding) || is_yielded() => Permit::Never,
                _ if cx.ownership.may_answer(address, now) => Permit::Now,
                Outgoing::Answer(_) => Permit::Never,
                // After a process pause, announce nothing until VIP ownership is synchronised again.
                _ => Permit::Later,
            }
        });
        for turn in turns {
            let (outgoing, meter) = (turn.due.1, &self.meter);
            let (address, dirty) = (outgoing.address(), &mut cx.stale.eligibility);
            match (outgoing, &turn.outcome) {
                (Outgoing::Probe { .. }, _) => self.detection.probed(&turn, dirty, clock::now()),
                (Outgoing::Question { .. } | Outgoing::Check(_), _) => {}
                (Outgoing::Answer(_), Outcome::Sent) => {
                    self.counters.answered += 1;
                    meter.count(&address, |counts| counts.responses += 1);
                }
                (_, Outcome::Sent) => {
                    self.counters.gratuitous += 1;
                    meter.count(&address, |counts| counts.gratuitous += 1);
                }
                _ => {}
            }
        }
    }

    fn is_yielded(&self, address: IpAddr) -> bool {
        self.ineligible(address) == Some(Reason::MemberUnheard)
    }

    /// Whether this node would answer an ARP or NDP request for the VIP on this interface.
    pub(super) fn answers(&self, binding: Binding, ownership: View<'_>, now: Duration) -> bool {
        let (address, _) = binding;
        self.announcements.contains(binding)
            && !self.is_yielded(address)
            && ownership.may_answer(address, now)
    }

    /// Queues the IP conflict probes that are due.
    pub(super) fn probe(&mut self, lan: &mut Lan, cx: &mut Context<'_>) {
        let dirty = &mut cx.stale.eligibility;
        let lacks_endpoint = |member: &NodeName, address| {
            serving::endpoints(cx.state, member.as_str(), address) == Err(Reason::NoLocalEndpoint)
        };
        self.detection
            .probe(lan, cx.ownership, lacks_endpoint, dirty, clock::now());
        let is_external = |address| cx.state.is_external_ip(address);
        for (address, interface) in self.external_ips.due(clock::now(), is_external) {
            lan.probe(interface, address);
        }
    }

    /// Queues the announcements and defences that are due, and sends from the queues.
    pub(super) fn announce(
        &mut self,
        has_received: bool,
        now: Duration,
        lan: &mut Lan,
        cx: &mut Context<'_>,
    ) {
        if self.reannounce_at.take_if(|at| *at <= now).is_some() || self.postponed && has_received {
            self.postponed = false;
            self.announcements
                .restart(&lan.open_interfaces(), clock::now());
        }
        let mut due = self.announcements.due(now);
        let ours = |binding| self.announcements.contains(binding);
        let defences = self.detection.defend(ours, cx.ownership, cx.stale, now);
        due.extend(defences.into_iter().map(|binding| (binding, Round::First)));
        for ((address, interface), round) in due {
            // Postpone announcements until a packet has arrived: a node that cannot receive may have taken a VIP whose owner is still
            // alive.
            if !has_received && cx.ownership.members().has_peers() {
                self.postponed = true;
                continue;
            }
            if round == Round::Check && self.probes {
                lan.push(interface, Outgoing::Check(address));
            }
            lan.announce(interface, address, round);
        }
        self.send(MAX_FRAMES_PER_STEP, lan, cx);
    }

    /// When [`Responder::probe`] or [`Responder::announce`] has work to do.
    pub(super) fn next_wakeup(&self) -> Option<Duration> {
        let (rounds, probes) = (self.announcements.next(), self.detection.next());
        let all = [rounds, probes, self.external_ips.next(), self.reannounce_at];
        all.into_iter().flatten().min()
    }

    pub(super) fn announcements(&self) -> &Announcements {
        &self.announcements
    }

    pub(super) fn announcements_mut(&mut self) -> &mut Announcements {
        &mut self.announcements
    }

    pub(super) fn detection_mut(&mut self) -> &mut ConflictDetection {
        &mut self.detection
    }

    /// The interfaces on which this node could announce a VIP.
    pub(super) fn eligible_on(&self, address: IpAddr) -> Option<&Interfaces> {
        self.desired.get(&address)?.as_ref().ok()
    }

    /// Whether this node is eligible for any VIP, or would be if an unreachable member did not claim the VIP.
    pub(super) fn could_announce(&self) -> bool {
        let mut all = self.desired.values();
        all.any(|on| matches!(on, Ok(_) | Err(Reason::MemberUnheard)))
    }

    /// Whether a subnet contains any VIP.
    pub(super) fn is_used(&self, net: IpNet) -> bool {
        let mut within = self.desired.range(net.network()..=net.broadcast());
        within.next().is_some()
    }

    /// The VIPs whose eligibility has been computed, each with whether this node could announce it.
    pub(crate) fn decided(&self) -> impl Iterator<Item = (IpAddr, bool)> {
        self.desired.iter().map(|(a, on)| (*a, on.is_ok()))
    }

    /// Why this node cannot announce a VIP.
    pub(crate) fn ineligible(&self, address: IpAddr) -> Option<Reason> {
        self.desired.get(&address)?.as_ref().err().copied()
    }

    /// Whether the probe of any VIP has no result yet.
    pub(crate) fn is_probing(&self) -> bool {
        self.detection.probes().is_pending()
    }

    /// How many VIPs this node announces.
    pub(crate) fn announced(&self) -> usize {
        self.announcements.count()
    }

    /// The host that a probe found to have the VIP.
    pub(crate) fn host_with(&self, address: IpAddr) -> Option<Mac> {
        match self.detection.probes().verdict(address) {
            Verdict::Taken(mac) => Some(mac),
            _ => None,
        }
    }

    /// The other host or member that claims a VIP, if any.
    pub(crate) fn conflict(&self, address: IpAddr, ownership: View<'_>) -> Option<Conflict> {
        self.detection.conflict(address, ownership)
    }

    /// Creates or removes a VIP's ARP and NDP counters, and labels them with its Services.
    pub(crate) fn update_meter(&self, address: IpAddr, state: &State) {
        let announced = self.announcements.interfaces(address).is_some();
        let services = state.services(address).filter(|_| announced);
        let keys = services.map(|service| service.key.clone());
        self.meter.set(address, keys.collect());
    }

    /// The frame counters, including send failures and defences.
    pub(super) fn counters(&self, lan: &Lan) -> Counters {
        Counters {
            failed: lan.failed(),
            conflicts: self.detection.defences(),
            ..self.counters
        }
    }
}
