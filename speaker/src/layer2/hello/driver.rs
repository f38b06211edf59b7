//! Drives [`Discovery`] with the interfaces of the host and their sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::hand_back;
use ferrolb_host::{Link, Mac};
use ipnet::IpNet;

use super::discovery::{Discovery, Output};
use super::frame::{Hello, Kind, Sealer};
use super::interface::LocalLink;
use super::lans::neighbours;
use super::link_state::Update;
use super::report::{History, Report};
use super::topology::Topology;
use crate::layer2::apply::schedule::Binding;
use crate::layer2::lan::Lan;
use crate::layer2::link::choose::{leads_to_lan, without_carrier};
use crate::member_report::{MemberReport, Reports};
use crate::ownership::directory::Directory;
use crate::ownership::interface::View;
use crate::ownership::message::NodeName;
use crate::ownership::wire::keys::Keys;
use crate::stale::Stale;

/// The maximum number of gateways probed on each interface.
const MAX_GATEWAYS: usize = 2;
/// The maximum number of bridge ports hooked for direct forwarding. An nftables chain has room for 255 devices.
const MAX_BRIDGE_PORTS: usize = 64;

/// A hello (LAN discovery) frame of another member.
#[derive(Debug)]
pub(in crate::layer2) struct ReceivedHello {
    pub member: NodeName,
    pub mac: Mac,
    /// The sender's control-plane health report. Empty unless the sender runs `ferrolb control-plane` and could take the control-plane VIP.
    pub payload: Vec<u8>,
    /// The VIP that the sender confirms it announces.
    pub announces: Option<IpAddr>,
    /// The VIP for which the frame's sender asks whether this node still announces it. A node asks only when it misses the owner's
    /// heartbeats.
    pub asks_for: Option<IpAddr>,
}

/// Runs LAN discovery for this node: exchanges hello frames and interface reports with the other nodes.
#[derive(Debug)]
pub(in crate::layer2) struct Hellos {
    me: NodeName,
    own_address: Option<IpAddr>,
    discovery: Discovery,
    sealer: Sealer,
    /// Encoded interface reports waiting to be sent, with their recipients.
    updates: Vec<(NodeName, Vec<u8>)>,
    reports: History,
    lans_wanted_since: Option<Duration>,
    lans: Option<Arc<Lans>>,
    member_report: MemberReport,
    hand_back: hand_back::Report,
    hand_back_view: Option<Arc<hand_back::View>>,
}

impl Hellos {
    /// Creates the LAN discovery driver. `round` is the interval between hello frames, and `seed` a random number that was never used
    /// before.
    pub(in crate::layer2) fn new(me: NodeName, round: Duration, seed: u64) -> Self {
        Self {
            discovery: Discovery::new(me.clone(), round, seed),
            sealer: Sealer::new(me.clone(), seed),
            me,
            own_address: None,
            updates: Vec::new(),
            reports: History::default(),
            lans_wanted_since: None,
            lans: None,
            member_report: MemberReport::default(),
            hand_back: hand_back::Report::Absent,
            hand_back_view: None,
        }
    }

    pub(in crate::layer2) fn set_members(&mut self, members: &Directory) {
        self.own_address = members.own_address();
        self.sealer.set_members(members.all().keys());
        self.discovery.set_members(members.all().keys());
    }

    /// Refreshes from `ownership` which members' agents are responding, and which are briefly away.
    pub(in crate::layer2) fn members_changed(&mut self, ownership: View<'_>) {
        self.discovery.set_alive(&ownership.alive());
        self.discovery.set_live(|member| ownership.is_live(member));
    }

    pub(in crate::layer2) fn set_steering(&mut self, steering: super::OwnSteering) {
        self.discovery.set_steering(steering);
    }

    /// Recomputes the layer-2 paths to other nodes, and returns true if [`Hellos::lans`] changed. After a restart, direct forwarding waits
    /// for all nodes' interface reports, because omitting a node would reset the connections that are forwarded to it. Hand-back keeps the
    /// neighbours in its existing table, so it waits only for running agents.
    pub(in crate::layer2) fn renew_lans(&mut self, now: Duration) -> bool {
        let waited = now.saturating_sub(*self.lans_wanted_since.get_or_insert(now));
        let is_complete = self.lans.is_some() || self.discovery.is_complete(waited);
        if !is_complete && !self.discovery.is_late(waited) {
            return false;
        }
        let lans = Arc::new(self.discovery.lans());
        let is_news = is_complete && self.lans.as_ref() != Some(&lans);
        if is_news {
            self.lans = Some(lans.clone());
        }
        let mut view = hand_back::View::default();
        view.lans = self.lans.clone().unwrap_or(lans);
        view.neighbours = neighbours(self.discovery.database());
        if self.hand_back_view.as_deref() != Some(&view) {
            self.hand_back_view = Some(view.into());
        }
        is_news
    }

    pub(in crate::layer2) fn set_hand_back(&mut self, report: hand_back::Report) {
        if report != self.hand_back {
            self.hand_back = report;
            self.discovery.database_mut().next_version();
        }
    }

    pub(in crate::layer2) fn set_member_report(&mut self, report: &MemberReport) {
        if *report != self.member_report {
            self.member_report = report.clone();
            self.discovery.database_mut().next_version();
        }
    }

    pub(in crate::layer2) fn member_reports(&self) -> Reports {
        self.discovery.database().reports()
    }

    /// The other members' interfaces and their state for hand-back (forwarding TCP connections to a VIP's previous owner). `None` until
    /// the running agents have had time to report their interfaces.
    pub(in crate::layer2) fn hand_back_view(&self) -> Option<&Arc<hand_back::View>> {
        self.hand_back_view.as_ref()
    }

    /// The layer-2 paths to the other members. `None`: not known yet.
    pub(in crate::layer2) fn lans(&self) -> Option<Arc<Lans>> {
        self.lans.clone()
    }

    /// Updates discovery with the host's current interfaces.
    pub(in crate::layer2) fn set_links(&mut self, lan: &Lan) {
        let open = lan.open_interfaces();
        let all = lan
            .links()
            .iter()
            .filter(|l| leads_to_lan(l, lan.exclude()));
        let links: Vec<_> = all.map(|link| local(link, lan, &open)).collect();
        let has_own = |index: &u32| self.own_address.is_some_and(|a| lan.has_address(*index, a));
        let primary = open.iter().copied().find(has_own);
        self.discovery.set_links(links, primary);
        let down = without_carrier(lan.links(), self.own_address);
        self.discovery.set_isolated(down.is_some());
    }

    /// Sends the hello (LAN discovery) frames and probes that are due. `is_used` says whether a subnet has Service IPs. Returns false if no
    /// work was due.
    pub(in crate::layer2) fn tick(
        &mut self,
        lan: &mut Lan,
        keys: &Keys,
        is_used: impl Fn(IpNet) -> bool,
        stale: &mut Stale,
        now: Duration,
    ) -> bool {
        if self.discovery.next_wakeup() > now {
            return false;
        }
        let (round, before) = (self.discovery.round(), self.topology().clone());
        for output in self.discovery.tick(now, &is_used) {
            match output {
                Output::Hello(to, hello) => self.request(&hello, to, lan, keys),
                Output::Resolve(interface, address) => {
                    resolve(lan, (address, interface));
                }
                Output::Update(member, update) => self.updates.push((
                    member,
                    update.encode_with(self.hand_back, Some(&self.member_report)),
                )),
            }
        }
        if before != *self.topology() {
            stale.eligibility.add_all();
        }
        if round != self.discovery.round() {
            stale.snapshot |= self.reports.push(self.discovery.report(is_used));
        }
        true
    }

    /// Whether LAN discovery has work for [`Hellos::tick`] that cannot wait for the next heartbeat.
    pub(in crate::layer2) fn is_urgent(&self) -> bool {
        self.discovery.next_wakeup().is_zero()
    }

    /// Processes a hello (LAN discovery) frame and replies to it. `announces` says whether this node may answer for a VIP on this
    /// interface.
    pub(in crate::layer2) fn receive(
        &mut self,
        (interface, frame): (u32, &[u8]),
        lan: &mut Lan,
        keys: &Keys,
        announces: impl FnOnce(IpAddr) -> bool,
        now: Duration,
    ) -> Option<ReceivedHello> {
        let (member, key, hello, payload) = self.sealer.open_with_payload(keys, frame)?;
        let received = self.discovery.hello(interface, &member, &hello, now);
        let reply = received.reply.filter(|r| r.address.is_none_or(announces));
        if let Some(frame) = reply.and_then(|r| self.sealer.seal(keys, key, hello.mac, &r)) {
            lan.send_hello(interface, &frame);
        }
        let announces = received.announces;
        let asks_for = hello
            .address
            .filter(|_| hello.kind == Kind::Request(self.me.clone()));
        (member != self.me).then_some(ReceivedHello {
            member,
            mac: hello.mac,
            payload,
            announces,
            asks_for,
        })
    }

    pub(in crate::layer2) fn set_payload(&mut self, payload: &[u8]) {
        self.sealer.set_payload(payload);
    }

    /// Sends a hello (LAN discovery) frame asking whether `member` still announces the VIP. Returns false if the member's hellos do not
    /// arrive on the interface.
    pub(in crate::layer2) fn probe_owner(
        &mut self,
        member: &NodeName,
        (address, interface): Binding,
        lan: &mut Lan,
        keys: &Keys,
        now: Duration,
    ) -> bool {
        let Some(hello) = self.discovery.probe_owner(interface, member, address, now) else {
            return false;
        };
        self.request(&hello, Mac::BROADCAST, lan, keys);
        true
    }

    /// Sends a hello (LAN discovery) frame once for each key, because a member may have any of them during key rotation.
    fn request(&mut self, hello: &Hello, to: Mac, lan: &mut Lan, keys: &Keys) {
        for frame in keys
            .ids()
            .filter_map(|key| self.sealer.seal(keys, key, to, hello))
        {
            lan.send_hello(hello.interface, &frame);
        }
    }

    /// Records a member's encoded interface reports, and queues an acknowledgement if requested.
    pub(in crate::layer2) fn update(&mut self, from: NodeName, payload: &[u8]) {
        match Update::decode_with(payload) {
            Ok((update, hand_back, report)) => {
                let version = update.version;
                let answer = self.discovery.update(&from, update);
                self.discovery
                    .database_mut()
                    .set_reports(&from, version, hand_back, report);
                if let Some(answer) = answer {
                    self.updates.push((
                        from,
                        answer.encode_with(self.hand_back, Some(&self.member_report)),
                    ));
                }
            }
            Err(e) => {
                tracing::debug!(member = %from, "cannot decode the member's link states: {e}")
            }
        }
    }

    /// The interface reports that must be sent to other members.
    pub(in crate::layer2) fn take_updates(&mut self) -> Vec<(NodeName, Vec<u8>)> {
        std::mem::take(&mut self.updates)
    }

    /// Records a reply to this node's ARP or NDP request.
    pub(in crate::layer2) fn resolved(&mut self, (address, interface): Binding, mac: Mac) {
        self.discovery.resolved(interface, address, mac);
    }

    /// Records an ARP or NDP request received from one of this node's own MAC addresses.
    pub(in crate::layer2) fn record_own_request(&mut self, interface: u32, mac: Mac) {
        self.discovery.record_own_request(interface, mac);
    }

    /// Records a non-member host that sent a frame from its own IP.
    pub(in crate::layer2) fn record_station(
        &mut self,
        (address, interface): Binding,
        now: Duration,
    ) {
        self.discovery.record_station(interface, address, now);
    }

    /// Probes the gateways and recently seen hosts by ARP or NDP. Returns true only if a recently seen host was probed: a gateway that was
    /// never seen may be switched off.
    pub(in crate::layer2) fn probe_hosts(
        &self,
        interface: u32,
        lan: &mut Lan,
        now: Duration,
    ) -> bool {
        let (stations, gateways) = self.discovery.hosts(interface, now);
        for gateway in gateways.iter().filter(|g| !stations.contains(g)) {
            resolve(lan, (*gateway, interface));
        }
        let asked = stations.iter().filter(|s| resolve(lan, (**s, interface)));
        asked.count() > 0
    }

    /// Whether a member's hello (LAN discovery) frames arrive on an interface, or did until it fell silent.
    pub(in crate::layer2) fn sends_hellos(&self, interface: u32, member: &NodeName) -> bool {
        self.discovery.sends_hellos(interface, member)
    }

    /// Whether the hello (LAN discovery) frames from this MAC address have ceased.
    pub(in crate::layer2) fn has_stopped(&self, interface: u32, mac: Mac) -> bool {
        self.discovery.has_stopped(interface, mac)
    }

    /// Whether this node must give up a VIP that the node at `mac` also announces. `None` unless exactly one of the two has lost carrier on
    /// its node-to-node interface.
    pub(in crate::layer2) fn yields_to(&self, interface: u32, mac: Mac) -> Option<bool> {
        self.discovery.yields_to(interface, mac)
    }

    /// Whether an open interface leads to a subnet with VIPs (`is_used`), or receives other nodes' hello (LAN discovery) frames.
    pub(in crate::layer2) fn has_lan(&self, is_used: impl Fn(IpNet) -> bool) -> bool {
        self.discovery.has_lan(is_used)
    }

    /// The MAC addresses of the other members.
    pub(in crate::layer2) fn macs(&self) -> BTreeMap<Mac, NodeName> {
        self.discovery.macs()
    }

    pub(in crate::layer2) fn topology(&self) -> &Topology {
        self.discovery.topology()
    }

    pub(in crate::layer2) fn report(&self) -> &Report {
        self.reports.lasting()
    }
}

fn bridge_ports(link: &Link, lan: &Lan) -> Vec<(u32, String)> {
    if !link.is_bridge {
        return Vec::new();
    }
    let counts =
        |port: &&Link| port.master == Some(link.index) && !lan.exclude().excludes(&port.name);
    let ports = lan.links().iter().filter(counts).take(MAX_BRIDGE_PORTS);
    ports.map(|port| (port.index, port.name.clone())).collect()
}

fn local(link: &Link, lan: &Lan, open: &BTreeSet<u32>) -> LocalLink {
    let names_lan = |net: &IpNet| {
        let is_link_local = match net.addr() {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        !is_link_local && net.prefix_len() < net.max_prefix_len()
    };
    let mut subnets = BTreeSet::new();
    let all = lan.links().subnets(link.index).filter(names_lan);
    let addresses: Vec<IpNet> = all.filter(|net| subnets.insert(net.trunc())).collect();
    let within = |net: &IpNet| {
        lan.links()
            .gateways()
            .range(net.network()..=net.broadcast())
    };
    let gateways = addresses.iter().filter_map(|net| within(net).next());
    LocalLink {
        index: link.index,
        name: link.name.clone(),
        mac: link.mac.unwrap_or_default(),
        gateways: gateways.copied().take(MAX_GATEWAYS).collect(),
        addresses,
        ports: bridge_ports(link, lan),
        is_open: open.contains(&link.index),
    }
}

/// Queues an ARP or NDP request for a host. Returns false for an IPv6 host if the interface has no IPv6 source IP.
fn resolve(lan: &mut Lan, (address, interface): Binding) -> bool {
    let own = lan.links().addresses(interface).map(|a| a.net.addr());
    let own = own.filter(IpAddr::is_ipv6).last();
    (address.is_ipv4() || own.is_some()) && lan.resolve(interface, address, own)
}
