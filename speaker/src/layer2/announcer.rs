//! The main loop's interface to layer 2. Dispatches each ownership [`Update`], frame and interface change to the layer-2 components, and
//! returns their [`Evidence`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::forwarding::Lans;
use ferrolb_api::hand_back;
use ferrolb_api::ownership::Owner;
use ferrolb_host::{HostSnapshot, LinkChange};
use tokio::sync::mpsc;

use super::apply::linger::{self, LeftoverRemoval};
use super::apply::sockets::{SocketEvent, Sockets};
use super::context::{Context, Settings};
use super::frame::Frame;
use super::hello::OwnSteering;
use super::hello::{Hellos, Topology};
use super::lan::{Impact, Lan};
use super::link::choose::without_carrier;
use super::liveness::{Liveness, check_reception, handle_owner_check, has_carrier};
use super::responder::Responder;
use super::strict_arp::StrictArpCheck;
use crate::clock;
use crate::member_report::{MemberReport, Reports};
use crate::ownership::directory::Directory;
use crate::ownership::interface::{Evidence, Update, View};
use crate::ownership::machine::Moved;
use crate::ownership::message::NodeName;
use crate::problem::Problem;
use crate::serving::LocalNode;
use crate::snapshot::{Counters, Note};
use crate::stale::Stale;
use crate::state::State;

/// Announces VIPs with ARP and NDP.
#[derive(Debug)]
pub(crate) struct Layer2 {
    settings: Settings,
    lan: Lan,
    responder: Responder,
    hellos: Hellos,
    liveness: Liveness,
    strict_arp: StrictArpCheck,
    leftovers: LeftoverRemoval,
    /// The other members' reports on how well they can serve traffic. `None`: unchanged since last taken.
    new_reports: Option<Reports>,
    /// When a host last answered by ARP or NDP.
    last_answer: Duration,
    /// The latest control-plane health report from each node whose UDP messages are lost, taken from its hello (LAN discovery) frames.
    payloads: BTreeMap<NodeName, Vec<u8>>,
}

impl Layer2 {
    /// Creates the announcer. Frames received on the LAN are sent to `frames`.
    pub(crate) fn new(
        settings: Settings,
        links: HostSnapshot,
        frames: mpsc::Sender<SocketEvent>,
    ) -> Self {
        Self {
            lan: Lan::new(
                links,
                settings.exclude.clone(),
                Sockets::new(frames),
                settings.arp_limit,
            ),
            responder: Responder::new(&settings),
            hellos: Hellos::new(settings.me.clone(), settings.hello_interval, settings.seed),
            liveness: Liveness::default(),
            strict_arp: StrictArpCheck::default(),
            leftovers: LeftoverRemoval::default(),
            new_reports: None,
            last_answer: Duration::ZERO,
            payloads: BTreeMap::new(),
            settings,
        }
    }

    /// Recomputes this node's eligibility for these VIPs. Returns the VIPs for which eligibility was gained or lost.
    pub(crate) fn refresh(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        node: LocalNode<'_>,
        cx: &mut Context<'_>,
    ) -> Moved {
        self.responder
            .refresh(addresses, node, self.hellos.topology(), &mut self.lan, cx)
    }

    /// Announces and withdraws VIPs as `update` decides, and runs the liveness checks that it requests.
    pub(crate) fn follow(&mut self, update: &Update, cx: &mut Context<'_>) -> Option<Evidence> {
        for (member, address) in &update.check_owners {
            let on = self.responder.eligible_on(*address).cloned();
            let on = on.unwrap_or_else(|| self.lan.open_interfaces().into());
            let senders = (&mut self.lan, &mut self.hellos);
            self.liveness
                .check_owner((member, *address), &on, senders, cx.ownership, clock::now());
        }
        self.responder.follow(update, cx);
        if !update.check_reception {
            return None;
        }
        check_reception(
            &mut self.lan,
            &self.hellos,
            &self.responder,
            cx.ownership,
            clock::now(),
        )
    }

    /// Extracts liveness evidence from a frame. Pass the evidence to ownership before calling [`Layer2::respond`], because it may
    /// change the response.
    pub(crate) fn observe(
        &mut self,
        interface: u32,
        frame: &Frame,
        now: Duration,
        cx: &mut Context<'_>,
    ) -> [Option<Evidence>; 2] {
        let mut answered = None;
        if let Some((address, mac)) = frame.claims() {
            let member =
                self.responder
                    .detection_mut()
                    .identify(address, mac, &mut cx.stale.eligibility);
            match member {
                _ if self.lan.links().owns(mac) => {
                    if frame.is_question() {
                        self.hellos.record_own_request(interface, mac);
                    }
                    return [None, None];
                }
                // If the node's authenticated hello frames arrive here, ignore ARP as proof that it is alive: a switch may answer ARP on
                // its behalf.
                Some(member) if self.hellos.sends_hellos(interface, member) => {}
                Some(member) => answered = self.liveness.handle_member_claim(member, address),
                None if cx.state.has(address) => {}
                None => self.hellos.record_station((address, interface), now),
            }
            if frame.is_answer() && !cx.state.has(address) {
                self.last_answer = now;
                self.hellos.resolved((address, interface), mac);
            }
        }
        let traffic = self
            .liveness
            .received(interface, &self.lan, cx.ownership, now);
        [traffic, answered]
    }

    /// Processes a hello (LAN discovery) frame and replies to it. Returns the sender and liveness evidence, if the sender is another
    /// member.
    pub(crate) fn hello(
        &mut self,
        interface: u32,
        frame: &[u8],
        now: Duration,
        cx: &mut Context<'_>,
    ) -> Option<(NodeName, [Option<Evidence>; 2])> {
        let announces = |address| {
            cx.ownership.defends(address)
                && self
                    .responder
                    .answers((address, interface), cx.ownership, now)
        };
        let (lan, keys) = (&mut self.lan, cx.ownership.keys());
        let heard = self
            .hellos
            .receive((interface, frame), lan, keys, announces, now)?;
        if !heard.payload.is_empty() {
            let is_apart = cx.ownership.is_apart_from(&heard.member);
            // Check whether the frame's sender is a better owner for the control-plane VIP. The VIP's owner always checks this itself,
            // because the leader node, which normally moves VIPs, may be unreachable.
            if is_apart || self.responder.announced() > 0 {
                self.responder.compare_with(heard.mac, interface, now, cx);
            }
            if is_apart {
                self.payloads.insert(heard.member.clone(), heard.payload);
            }
        }
        let answered = heard
            .announces
            .and_then(|address| self.liveness.handle_member_claim(&heard.member, address));
        let traffic = self
            .liveness
            .received(interface, &self.lan, cx.ownership, now);
        let asked =
            || handle_owner_check(heard.asks_for?, &self.lan, &self.responder, cx.ownership);
        let evidence = [traffic.or_else(asked), answered];
        Some((heard.member, evidence))
    }

    /// Sets the control-plane health report that this node's hello (LAN discovery) frames carry. A good report can make another node give
    /// up the control-plane VIP, so none is sent while this node could not take the VIP over.
    pub(crate) fn set_payload(&mut self, payload: &[u8], ownership: View<'_>) {
        let is_able = ownership.is_settled() && self.responder.could_announce();
        self.hellos.set_payload(if is_able { payload } else { &[] });
    }

    pub(crate) fn next_payload(&mut self) -> Option<(NodeName, Vec<u8>)> {
        self.payloads.pop_first()
    }

    /// Records a member's encoded interface reports.
    pub(crate) fn link_states(&mut self, from: NodeName, payload: &[u8]) {
        self.hellos.update(from, payload);
    }

    /// Passes the current set of live nodes to LAN discovery.
    pub(crate) fn members_changed(&mut self, cx: &mut Context<'_>) {
        self.hellos.members_changed(cx.ownership);
    }

    /// Sets whether this node accepts packets sent by direct forwarding, and its default forwarding method.
    pub(crate) fn set_steering(&mut self, steering: OwnSteering) {
        self.hellos.set_steering(steering);
    }

    pub(crate) fn set_member_report(&mut self, report: &MemberReport) {
        self.hellos.set_member_report(report);
    }

    pub(crate) fn take_member_reports(&mut self) -> Option<Reports> {
        self.new_reports.take()
    }

    /// Announces a VIP again, if this node has it.
    pub(crate) fn repeat(&mut self, address: IpAddr, now: Duration) {
        self.responder.announcements_mut().repeat(address, now);
    }

    /// Probes the gateways and recently seen LAN hosts by ARP or NDP. A reply advances [`Self::last_answer`].
    pub(crate) fn probe_hosts(&mut self, now: Duration) {
        for interface in self.lan.open_interfaces() {
            self.hellos.probe_hosts(interface, &mut self.lan, now);
        }
    }

    pub(crate) fn last_answer(&self) -> Duration {
        self.last_answer
    }

    /// Sets this node's report to other nodes on hand-back, which forwards existing TCP connections to a VIP's previous owner.
    pub(crate) fn set_hand_back(&mut self, report: hand_back::Report) {
        self.hellos.set_hand_back(report);
    }

    /// The other nodes' interfaces and their state for hand-back (forwarding TCP connections to a VIP's previous owner). `None`: not known
    /// yet.
    pub(crate) fn hand_back_view(&self) -> Option<&Arc<hand_back::View>> {
        self.hellos.hand_back_view()
    }

    /// The layer-2 paths to the other members. `None`: not known yet.
    pub(crate) fn lans(&self) -> Option<Arc<Lans>> {
        self.hellos.lans()
    }

    /// Sends the hello (LAN discovery) frames that are due. Returns this node's encoded interface reports, each with the node to send it
    /// to.
    pub(crate) fn discover(&mut self, cx: &mut Context<'_>) -> Vec<(NodeName, Vec<u8>)> {
        let (is_settled, lacks_lans) = (cx.ownership.is_settled(), self.hellos.lans().is_none());
        if is_settled && lacks_lans {
            // This node has just joined the cluster, and may have learnt of more live nodes while joining.
            self.members_changed(cx);
        }
        let is_used = |net| self.responder.is_used(net);
        let (lan, keys) = (&mut self.lan, cx.ownership.keys());
        let has_ticked = self.hellos.tick(lan, keys, is_used, cx.stale, clock::now());
        if is_settled && (has_ticked || lacks_lans) {
            cx.stale.snapshot |= self.hellos.renew_lans(clock::now());
        }
        if has_ticked {
            self.new_reports = Some(self.hellos.member_reports());
            self.responder
                .detection_mut()
                .set_macs(self.hellos.macs(), &mut cx.stale.eligibility);
        }
        self.hellos.take_updates()
    }

    /// Which interfaces lead to which LAN.
    pub(crate) fn topology(&self) -> &Topology {
        self.hellos.topology()
    }

    /// Status notes on where ARP is used as a fallback for hello (LAN discovery) frames.
    pub(crate) fn notes(&self) -> Vec<Note> {
        self.hellos.report().notes.clone()
    }

    /// Records another host's claim to a VIP, and answers an ARP or NDP request if ownership allows it.
    pub(crate) fn respond(
        &mut self,
        interface: u32,
        frame: &Frame,
        now: Duration,
        cx: &mut Context<'_>,
    ) -> Option<Evidence> {
        let is_cached = |mac| frame.is_answer() && self.hellos.has_stopped(interface, mac);
        let foreign = frame
            .claims()
            .filter(|(_, mac)| !self.lan.links().owns(*mac) && !is_cached(*mac));
        let yielded = foreign.filter(|&(address, mac)| {
            let gives_way = self.hellos.yields_to(interface, mac);
            self.responder
                .claimed((address, interface), mac, gives_way, now, cx)
        });
        self.responder
            .answer(interface, frame, now, &mut self.lan, cx);
        yielded.map(|(address, _)| Evidence::Yielded(address))
    }

    /// Takes the latest findings on which other host answers for each externalIP. See [`Responder::take_answerers`].
    pub(crate) fn take_answerers(&mut self) -> BTreeMap<IpAddr, Option<Owner>> {
        self.responder.take_answerers()
    }

    /// Queues the IP conflict probes that are due.
    pub(crate) fn probe(&mut self, cx: &mut Context<'_>) {
        self.responder.probe(&mut self.lan, cx);
    }

    /// Sends the announcements and queued frames that are due.
    pub(crate) fn announce(&mut self, now: Duration, cx: &mut Context<'_>) {
        let has_received = self.liveness.has_received(cx.ownership);
        self.responder
            .announce(has_received, now, &mut self.lan, cx);
    }

    /// When [`Layer2::probe`] or [`Layer2::announce`] has work to do.
    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        let hellos = self.hellos.is_urgent().then_some(Duration::ZERO);
        let all = [self.responder.next_wakeup(), hellos, self.lan.next()];
        all.into_iter().flatten().min()
    }

    /// Removes the VIPs that the agent left on local interfaces before it restarted, if another node now announces them.
    pub(crate) fn remove_leftovers(&mut self, cx: &mut Context<'_>) {
        // Search for VIPs that the previous agent left on interfaces only if `stale.snapshot` is set: every change to a VIP's owner, an
        // interface's IPs or a Service sets that flag.
        self.leftovers.run(cx.stale.snapshot, || {
            self.settings
                .moved_leftovers(self.lan.links(), cx.ownership, cx.state)
        });
    }

    /// On shutdown, adds the announced VIPs to their interfaces if `linger` is set, and removes leftover VIPs that another node announces.
    pub(crate) async fn stop(&self, ownership: View<'_>, state: &State) {
        if let Some(hold) = self.settings.linger.filter(|_| !self.settings.on_loopback) {
            linger::leave_all(self.responder.announcements().bindings().collect(), hold).await;
        }
        // Wait for the removal of leftover VIPs here, because a background task would end with the process.
        linger::remove_all(
            self.settings
                .moved_leftovers(self.lan.links(), ownership, state),
        )
        .await;
    }

    /// Records a change to a network interface, and returns whether it affects the node's own IPs, VIP announcements or neither.
    pub(crate) fn link_changed(&mut self, change: LinkChange) -> Impact {
        match &change {
            // If a bond or bridge now uses another port, announce its VIPs again so that switches learn the new path. Ignore pod
            // interfaces.
            LinkChange::Link(link) if !self.lan.exclude().excludes(&link.name) => {
                let rerouted = self.lan.links().rerouted(link);
                self.responder
                    .announcements_mut()
                    .restart(&rerouted, clock::now());
            }
            // Rejoin the VIPs' multicast groups when an IPv6 link-local address appears: IPv6 may have been disabled on the interface, for
            // example by a small MTU, which drops its groups.
            LinkChange::Address(index, address) => {
                if matches!(address.net.addr(), IpAddr::V6(ip) if ip.is_unicast_link_local()) {
                    self.responder.announcements_mut().rejoin(*index);
                }
            }
            _ => {}
        }
        self.lan.apply(change)
    }

    /// Whether the interface for member traffic is up: [`Evidence::Carrier`].
    pub(crate) fn has_carrier(&self, ownership: View<'_>) -> bool {
        has_carrier(&self.lan, ownership)
    }

    /// A `NoCarrier` problem if the interface for member traffic is down and there are other members.
    pub(crate) fn carrier_problem(&self, members: &Directory) -> Option<Problem> {
        let down = without_carrier(self.lan.links(), members.own_address())?;
        let interface = down.name.clone();
        members
            .has_peers()
            .then_some(Problem::NoCarrier { interface })
    }

    /// Opens the missing packet sockets. Returns a problem for each interface on which that failed.
    pub(crate) fn open_sockets(&mut self, stale: &mut Stale) -> Vec<Problem> {
        let before = self.lan.open_interfaces();
        let (new, problems) = self.lan.open_sockets();
        if before != self.lan.open_interfaces() {
            stale.eligibility.add_all();
        }
        self.hellos.set_links(&self.lan);
        // Neighbours may have forgotten the VIPs announced on an interface that was down, or its MAC address may have changed.
        self.responder
            .announcements_mut()
            .restart(&new, clock::now());
        problems
    }

    /// Closes an interface's sockets after one has failed, and marks the eligibility of all VIPs as stale.
    pub(crate) fn socket_closed(&mut self, interface: u32, stale: &mut Stale) {
        self.lan.close(interface);
        self.hellos.set_links(&self.lan);
        stale.eligibility.add_all();
    }

    pub(crate) fn set_members(&mut self, members: &Directory) {
        self.responder.detection_mut().set_members(members);
        self.hellos.set_members(members);
    }

    /// Forgets a VIP that no Service has any more.
    pub(crate) fn forget(&mut self, address: IpAddr) {
        self.responder.detection_mut().forget(address);
    }

    /// Alongside another proxy, periodically checks whether the kernel answers ARP for that proxy's Service IPs.
    pub(crate) fn check_strict_arp(&mut self, cx: &mut Context<'_>) {
        cx.stale.snapshot |= self.strict_arp.run(&self.lan, cx.state, clock::now());
    }

    /// The problems found by the strict ARP check and by LAN discovery.
    pub(crate) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.hellos
            .report()
            .problems
            .iter()
            .chain(self.strict_arp.problem())
    }

    pub(crate) fn links(&self) -> &HostSnapshot {
        self.lan.links()
    }

    /// The names of the interfaces on which a VIP is announced.
    pub(crate) fn interface_names(&self, address: IpAddr) -> impl Iterator<Item = &String> {
        let on = self
            .responder
            .announcements()
            .interfaces(address)
            .into_iter();
        let links = on.flat_map(|on| on.iter());
        links.filter_map(|index| Some(&self.lan.links().get(*index)?.name))
    }

    pub(crate) fn counters(&self) -> Counters {
        self.responder.counters(&self.lan)
    }

    /// The responder, which holds the layer-2 state of each VIP.
    pub(crate) fn responder(&self) -> &Responder {
        &self.responder
    }
}
