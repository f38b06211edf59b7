//! The LAN discovery state machine. Takes frames, link-state updates and the time; produces messages to send and the [`Topology`]. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::forwarding::Lans;
use ferrolb_host::Mac;
use ipnet::IpNet;

use super::database::{Database, OwnSteering};
use super::frame::{Hello, Kind};
use super::interface::{Interface, LocalLink, Round, round_robin};
use super::lans::lans;
use super::link_state::{Adjacency, Update};
use super::report::{Report, report};
use super::topology::{Topology, topology};
use crate::ownership::message::NodeName;

/// The maximum number of broadcast hello (LAN discovery) frames per LAN and interval. In a larger cluster, the rest are unicast.
const MAX_BROADCASTS_PER_ROUND: usize = 32;
/// For how many hello intervals a reply to a hello (LAN discovery) frame is accepted.
const REPLY_TIMEOUT_ROUNDS: u32 = 2;
/// A neighbouring node counts as stopped if none of its hello (LAN discovery) frames arrives for this many broadcast intervals.
const STOPPED_AFTER_PERIODS: u64 = 3;
/// If LAN discovery frames are filtered, other nodes are searched for by ARP or NDP instead, once per this many discovery broadcasts.
const SEARCH_INTERVAL_PERIODS: u64 = 10;

/// A frame or interface report for the driver to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// Send this hello (LAN discovery) frame to this MAC address, on the interface that the frame names.
    Hello(Mac, Hello),
    /// An ARP or NDP request on this interface.
    Resolve(u32, IpAddr),
    Update(NodeName, Update),
}

/// The result of processing a hello (LAN discovery) frame.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Received {
    /// The reply to a received hello (LAN discovery) frame. Send a reply that names a VIP only if this node announces the VIP there.
    pub reply: Option<Hello>,
    /// The VIP that the hello's sender confirms it announces.
    pub announces: Option<IpAddr>,
}

#[derive(Debug)]
pub(super) struct Discovery {
    me: NodeName,
    interval: Duration,
    /// Added to the clock in a hello's anti-replay token, so that the tokens of two processes differ.
    token_offset: u64,
    round: u64,
    next_round: Duration,
    interfaces: BTreeMap<u32, Interface>,
    /// The index of the interface that carries node-to-node UDP traffic.
    primary: Option<u32>,
    /// This node's interface for node-to-node UDP traffic has no carrier.
    is_isolated: bool,
    database: Database,
    topology: Topology,
    /// Something has changed since the topology was computed.
    is_stale: bool,
    /// The broadcast discovery requests answered in this interval. Each is answered once, so that a replay cannot flood its sender.
    answered: BTreeSet<(u32, NodeName, u32)>,
}

impl Discovery {
    /// Creates the discovery state. `interval` is the time between hellos, and `seed` a random number.
    pub(super) fn new(me: NodeName, interval: Duration, seed: u64) -> Self {
        Self {
            me,
            interval,
            token_offset: seed,
            round: 0,
            next_round: Duration::ZERO,
            interfaces: BTreeMap::new(),
            primary: None,
            is_isolated: false,
            database: Database::new(seed),
            topology: Topology::default(),
            is_stale: true,
            answered: BTreeSet::new(),
        }
    }

    pub(super) fn set_links(&mut self, links: Vec<LocalLink>, primary: Option<u32>) {
        let known = self.interfaces.values().map(Interface::link);
        if known.eq(&links) && primary == self.primary {
            return;
        }
        let mut before = std::mem::take(&mut self.interfaces);
        for link in links {
            let (index, mut interface) =
                (link.index, before.remove(&link.index).unwrap_or_default());
            interface.set_link(link);
            self.interfaces.insert(index, interface);
        }
        for interface in self.interfaces.values_mut() {
            interface
                .siblings_mut()
                .retain(|index| !before.contains_key(&index));
        }
        self.primary = primary;
        self.is_stale = true;
    }

    pub(super) fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
    }

    pub(super) fn set_members<'a>(&mut self, members: impl Iterator<Item = &'a NodeName>) {
        let others: BTreeSet<&NodeName> = members.filter(|name| **name != self.me).collect();
        self.database.set_members(&others);
        for interface in self.interfaces.values_mut() {
            let neighbours = interface.neighbours_mut();
            neighbours.retain_members(|name| others.contains(name));
        }
        self.is_stale = true;
    }

    /// Sets the members whose agents are alive and reachable.
    pub(super) fn set_alive(&mut self, alive: &BTreeSet<NodeName>) {
        self.is_stale |= self.database.set_alive(alive);
    }

    /// Sets the members whose agents are responding or briefly away.
    pub(super) fn set_live(&mut self, is_live: impl Fn(&NodeName) -> bool) {
        self.is_stale |= self.database.set_live(is_live);
    }

    pub(super) fn set_steering(&mut self, steering: OwnSteering) {
        self.is_stale |= self.database.set_steering(steering);
    }

    pub(super) fn database(&self) -> &Database {
        &self.database
    }

    /// Mutable access to the stored interface reports of all nodes. The next tick recomputes the LAN topology.
    pub(super) fn database_mut(&mut self) -> &mut Database {
        self.is_stale = true;
        &mut self.database
    }

    /// Whether the interface reports of all live members have been applied.
    pub(super) fn is_complete(&self, waited: Duration) -> bool {
        !self.is_stale && self.database.is_complete(self.is_late(waited))
    }

    /// Whether every running agent has had time to send its interface report. A lost report is resent within one hello interval.
    pub(super) fn is_late(&self, waited: Duration) -> bool {
        waited > self.interval + self.interval / 10
    }

    pub(super) fn lans(&self) -> Lans {
        lans(
            &self.interfaces,
            self.primary,
            &self.topology,
            &self.database,
        )
    }

    /// Records a member's interface reports, and returns an acknowledgement if requested.
    pub(super) fn update(&mut self, from: &NodeName, update: Update) -> Option<Update> {
        self.is_stale = true;
        for adjacency in &update.adjacencies {
            if let Some(its) = update.links.iter().find(|link| link.index == adjacency.on)
                && let Some(own) = self.interfaces.get_mut(&adjacency.index)
                && own.link().mac == adjacency.mac
            {
                own.neighbours_mut()
                    .add_former((from.clone(), its.index), its.mac);
            }
        }
        let answer = self.database.receive(from, update)?;
        Some(self.with_adjacencies(from, answer))
    }

    fn with_adjacencies(&self, to: &NodeName, mut update: Update) -> Update {
        for (&on, interface) in &self.interfaces {
            let its = interface.neighbours().adjacent(to).into_iter();
            let its = its.map(|(index, mac)| Adjacency { on, index, mac });
            update.adjacencies.extend(its);
        }
        update
    }

    /// Processes a hello (LAN discovery) frame that arrived on interface `on` from a member or from this node.
    pub(super) fn hello(
        &mut self,
        on: u32,
        from: &NodeName,
        hello: &Hello,
        now: Duration,
    ) -> Received {
        let age = self.token(now).wrapping_sub(hello.token);
        let is_timely = Duration::from_millis(age) <= self.interval * REPLY_TIMEOUT_ROUNDS;
        let is_reply = hello.kind == Kind::Reply;
        let is_own = *from == self.me;
        let sibling = self.interfaces.get(&hello.interface).map(Interface::link);
        let is_sibling = sibling.is_some_and(|link| link.mac == hello.mac && link.index != on);
        if is_own && !is_sibling || (is_own || is_reply) && !is_timely {
            return Received::default();
        }
        let Some(interface) = self.interfaces.get_mut(&on) else {
            return Received::default();
        };
        self.is_stale |= if is_own {
            interface
                .siblings_mut()
                .heard(hello.interface, true, self.round)
        } else {
            interface.neighbours_mut().hello(from, hello, self.round)
        };
        self.is_stale |= is_reply && !self.database.reaches_members(on);
        let replies = match &hello.kind {
            Kind::RequestToAll => self.answered.insert((on, from.clone(), hello.interface)),
            Kind::Request(member) => *member == self.me,
            Kind::Reply => false,
        };
        // If this node has lost carrier on its node-to-node interface and the asking node has not, do not confirm that this node announces
        // the VIP. The asking node then takes the VIP over.
        let gives_way = hello.address.is_some() && self.is_isolated && !hello.is_isolated;
        let reply = (replies && !gives_way).then(|| Hello {
            kind: Kind::Reply,
            interface: on,
            mac: interface.link().mac,
            is_isolated: self.is_isolated,
            ..hello.clone()
        });
        Received {
            reply,
            announces: hello.address.filter(|_| is_reply),
        }
    }

    /// Records a reply to this node's ARP or NDP request.
    pub(super) fn resolved(&mut self, on: u32, address: IpAddr, mac: Mac) {
        if let Some(interface) = self.interfaces.get_mut(&on) {
            self.is_stale |= interface.resolved(address, mac, &self.database, self.round);
            self.is_stale |= !self.database.reaches_members(on);
        }
    }

    /// Records an ARP or NDP request received from one of this node's own MAC addresses.
    pub(super) fn record_own_request(&mut self, on: u32, mac: Mac) {
        let mut senders = self.interfaces.iter().filter(|(_, i)| i.link().mac == mac);
        // VLANs of one device share a MAC address, so ignore the frame unless exactly one interface matches.
        if let (Some((&from, _)), None) = (senders.next(), senders.next())
            && let Some(interface) = self.interfaces.get_mut(&on).filter(|_| from != on)
        {
            self.is_stale |= interface.siblings_mut().heard(from, false, self.round);
        }
    }

    /// Records a non-member host that sent a frame from its own IP, so that it can be probed later.
    pub(super) fn record_station(&mut self, on: u32, station: IpAddr, now: Duration) {
        if let Some(interface) = self.interfaces.get_mut(&on) {
            interface.record_station(station, now);
        }
    }

    /// Returns the hosts recently seen on an interface, and the interface's gateways.
    pub(super) fn hosts(&self, on: u32, now: Duration) -> (Vec<IpAddr>, Vec<IpAddr>) {
        let of = |i: &Interface| (i.stations(now).collect(), i.link().gateways.clone());
        self.interfaces.get(&on).map(of).unwrap_or_default()
    }

    /// When [`Discovery::tick`] has work to do.
    pub(super) fn next_wakeup(&self) -> Duration {
        if self.is_stale {
            Duration::ZERO
        } else {
            self.next_round
        }
    }

    /// Starts a LAN discovery interval if one is due, and applies pending changes. `is_used` says whether a subnet has Service IPs.
    pub(super) fn tick(&mut self, now: Duration, is_used: impl Fn(IpNet) -> bool) -> Vec<Output> {
        let (is_new_round, mut out) = (now >= self.next_round, Vec::new());
        self.is_stale = false;
        if is_new_round {
            self.round += 1;
            self.next_round = now + self.interval;
            self.answered.clear();
        }
        let round = Round {
            number: self.round,
            period: self.period(),
            now,
        };
        let (token, all) = (self.token(now), &self.database);
        let has_listeners = all.member_count() > 0 || self.interfaces.len() > 1;
        let mut own = Vec::new();
        for (&index, interface) in &mut self.interfaces {
            if is_new_round && round.number.is_multiple_of(round.period) {
                interface.age(all, round);
            }
            own.extend(interface.judge(all, round.number, is_new_round));
            if has_listeners && (is_new_round || interface.is_new()) {
                let questions = interface.ask(&self.me, all, round);
                let hello = |(to, kind)| {
                    Output::Hello(to, request(interface, kind, token, self.is_isolated))
                };
                out.extend(questions.hello.map(hello));
                out.extend(questions.resolve.iter().map(|a| Output::Resolve(index, *a)));
            }
        }
        if is_new_round {
            self.probe_siblings(&is_used, &mut out);
        }
        self.database.set_own(own);
        for (member, update) in self.database.due(round.number) {
            let update = self.with_adjacencies(&member, update);
            out.push(Output::Update(member, update));
        }
        let topology = topology(
            &self.me,
            &self.interfaces,
            self.primary,
            &self.database,
            self.oldest_round(),
        );
        let has_new_subnets = topology.subnets != self.topology.subnets;
        self.topology = topology;
        let searches = round.period * SEARCH_INTERVAL_PERIODS;
        if has_new_subnets || is_new_round && round.number.is_multiple_of(searches) {
            self.search(round.number / searches, is_used, &mut out);
        }
        out
    }

    fn probe_siblings(&self, is_used: impl Fn(IpNet) -> bool, out: &mut Vec<Output>) {
        for (&index, interface) in &self.interfaces {
            let all = self.interfaces.values();
            let asked = all.filter_map(|other| interface.probe_target_for(other, &is_used));
            out.extend(asked.map(|address| Output::Resolve(index, address)));
        }
    }

    /// Resolves one member's IP in each VIP subnet that no local interface is known to reach, because hello (LAN discovery) frames may be
    /// filtered.
    fn search(&self, turn: u64, is_used: impl Fn(IpNet) -> bool, out: &mut Vec<Output>) {
        let is_found = |net: &IpNet| self.topology.lans.values().any(|lan| lan.contains(net));
        let subnets = self.topology.subnets.keys();
        for net in subnets.filter(|net| !is_found(net) && is_used(**net)) {
            let up = self.database.links().filter(|remote| remote.is_up);
            let all = up.flat_map(|remote| &remote.link.addresses);
            let within: Vec<IpAddr> = all.filter(|a| a.trunc() == *net).map(IpNet::addr).collect();
            let Some(address) = round_robin(&within, turn) else {
                continue;
            };
            let open = self.interfaces.iter().filter(|(_, i)| i.link().is_open);
            out.extend(open.map(|(index, _)| Output::Resolve(*index, address)));
        }
    }

    pub(super) fn topology(&self) -> &Topology {
        &self.topology
    }

    fn period(&self) -> u64 {
        (self.database.member_count() + 1).div_ceil(MAX_BROADCASTS_PER_ROUND) as u64
    }

    /// The number of the oldest discovery interval that counts as recent. A neighbour whose last hello frame is older counts as stopped.
    fn oldest_round(&self) -> u64 {
        self.round
            .saturating_sub(STOPPED_AFTER_PERIODS * self.period())
    }

    fn token(&self, now: Duration) -> u64 {
        self.token_offset.wrapping_add(now.as_millis() as u64)
    }

    /// Builds a hello (LAN discovery) frame that asks whether `member` announces the VIP. `None` if the member's hellos do not arrive on
    /// interface `on`.
    pub(super) fn probe_owner(
        &self,
        on: u32,
        member: &NodeName,
        address: IpAddr,
        now: Duration,
    ) -> Option<Hello> {
        let interface = self
            .interfaces
            .get(&on)
            .filter(|_| self.sends_hellos(on, member))?;
        let kind = Kind::Request(member.clone());
        Some(Hello {
            address: Some(address),
            ..request(interface, kind, self.token(now), self.is_isolated)
        })
    }

    /// Decides a VIP conflict with the node at `mac` by carrier on the node-to-node interface. `Some(true)`: only this node has lost
    /// carrier, and gives the VIP up. `Some(false)`: only the other node has. `None`: carrier does not decide.
    pub(super) fn yields_to(&self, on: u32, mac: Mac) -> Option<bool> {
        let its = self.interfaces.get(&on)?.neighbours().is_isolated(mac)?;
        (its != self.is_isolated && !self.has_stopped(on, mac)).then_some(self.is_isolated)
    }

    /// Whether an open interface leads to a subnet with VIPs (`is_used`), or receives other nodes' hello (LAN discovery) frames.
    pub(super) fn has_lan(&self, is_used: impl Fn(IpNet) -> bool) -> bool {
        let mut open = self.interfaces.iter().filter(|(_, i)| i.link().is_open);
        open.any(|(index, interface)| {
            let mut subnets = self.topology.lans.get(index).into_iter().flatten();
            interface.neighbours().any_sends_hellos() || subnets.any(|net| is_used(*net))
        }) || self.topology.standbys.iter().any(|(_, net)| is_used(*net))
    }

    /// Whether a member's hello (LAN discovery) frames arrive on an interface, or did until it fell silent.
    pub(super) fn sends_hellos(&self, on: u32, member: &NodeName) -> bool {
        let interface = self.interfaces.get(&on);
        interface.is_some_and(|i| i.neighbours().member_sends_hellos(member))
    }

    /// The MAC addresses of the other members.
    pub(super) fn macs(&self) -> BTreeMap<Mac, NodeName> {
        let told = self.database.links().map(|r| (r.link.mac, r.member));
        let heard = self.interfaces.values().flat_map(|i| i.neighbours().macs());
        told.chain(heard).map(|(mac, m)| (mac, m.clone())).collect()
    }

    /// Whether the hello (LAN discovery) frames from this MAC address have ceased. Then an ARP or NDP reply in its name comes from the
    /// cache of a switch.
    pub(super) fn has_stopped(&self, on: u32, mac: Mac) -> bool {
        let heard = self
            .interfaces
            .get(&on)
            .and_then(|i| i.neighbours().last_hello(mac));
        heard.is_some_and(|at| at < self.oldest_round())
    }

    /// The problems and notes for the interfaces that may carry VIPs.
    pub(super) fn report(&self, is_used: impl Fn(IpNet) -> bool) -> Report {
        let open = self.interfaces.iter().filter(|(_, i)| i.link().is_open);
        let all = open.map(|(index, interface)| {
            let lan = self.topology.lans.get(index);
            (
                interface,
                lan.is_none_or(|nets| nets.iter().any(|net| is_used(*net))),
            )
        });
        report(all, &self.database, self.round)
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }
}

fn request(interface: &Interface, kind: Kind, token: u64, is_isolated: bool) -> Hello {
    Hello {
        kind,
        interface: interface.link().index,
        mac: interface.link().mac,
        token,
        address: None,
        is_isolated,
    }
}
