//! Everything that the loop owns, and how each kind of event changes it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta;
use ferrolb_api::pack::pack;

use super::around::{Carried, is_own};
use super::complaint::{Complaints, Connections};
use super::config::{Config, Orders};
use super::keys::Exchange;
use crate::desired::Answer;
use crate::digest::{Digest, Few};
use crate::layer2::apply::conflict::Conflicts;
use crate::layer2::apply::groups::Groups;
use crate::layer2::apply::neighbour::Neighbours;
use crate::layer2::apply::probe::{Probes, Verdict};
use crate::layer2::apply::real::Sockets;
use crate::layer2::apply::schedule::Schedule;
use crate::layer2::apply::stations::Stations;
use crate::layer2::diff::Announced;
use crate::layer2::frame::arp::Mac;
use crate::layer2::link::choose::leads_to_lan;
use crate::layer2::link::{Link, LinkChange, Links};
use crate::ownership::kernel_ping::KernelPing;
use crate::ownership::machine::{Action, Clock, Event, Machine, Moved};
use crate::ownership::message::NodeName;
use crate::ownership::portion::portion;
use crate::ownership::wire::key::random;
use crate::ownership::wire::session::Rejected;
use crate::ownership::wire::transport::Transport;
use crate::problem::{Problem, Unheard};
use crate::snapshot::{Counters, Reserved};
use crate::state::{Dirty, State};

/// The most changed objects that are taken in during one step of the loop: a heartbeat must not wait for a first list.
const MOST: usize = 256;
/// The most new addresses that the machine gets in one step.
const ARRIVING: usize = 1024;
/// The number of actions of one event for which a buffer is kept.
const USUAL: usize = 64;

/// What this node's proxy has programmed.
#[derive(Debug, Default)]
pub(super) struct Programmed {
    pub(super) addresses: BTreeSet<IpAddr>,
    /// Its first pass is over.
    pub(super) complete: bool,
}

/// The node.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) config: Config,
    pub(super) me: NodeName,
    pub(super) machine: Machine,
    /// Changes that have not been taken in yet. Nothing is decided from a part of a list.
    waiting: VecDeque<Change>,
    /// New addresses that the machine has not been given yet.
    arriving: BTreeSet<IpAddr>,
    /// How many addresses the maps had when they were last packed.
    packed: usize,
    pub(super) state: State,
    pub(super) links: Links,
    /// Lasting addresses of this node's interfaces, except those of Services.
    pub(super) carried: BTreeMap<IpAddr, Carried>,
    /// Addresses of Services on interfaces, as logged.
    pub(super) said_carried: BTreeSet<IpAddr>,
    /// Addresses that this node had before a Service got them.
    pub(super) own: BTreeSet<IpAddr>,
    /// Addresses of the LAN that no Service may have.
    pub(super) reserved: Arc<Reserved>,
    /// The first list is taken in.
    began: bool,
    pub(super) members: BTreeMap<NodeName, Option<IpAddr>>,
    /// What this node may announce.
    pub(super) desired: BTreeMap<IpAddr, Answer>,
    /// What it announces, and where.
    pub(super) announced: Announced,
    pub(super) conflicts: Conflicts,
    /// Addresses that another station claims too and that have not been logged yet, by station.
    pub(super) contested: Digest<Mac>,
    /// Addresses that a host turned out to have and that have not been logged yet, by host.
    pub(super) taken: Digest<Mac>,
    /// Addresses whose multicast group could not be joined and that have not been logged yet, by the kernel's error.
    pub(super) unjoined: Digest<String>,
    pub(super) neighbours: Neighbours,
    pub(super) stations: Stations,
    /// The status of each member that was last logged.
    pub(super) logged: BTreeMap<NodeName, crate::ownership::message::Status>,
    /// The member that was last asked on the LAN whether it still answers for an address.
    pub(super) asked_owner: BTreeMap<IpAddr, NodeName>,
    /// A frame or a datagram of somebody else has arrived since the start.
    pub(super) has_heard: bool,
    /// Announcements were due before this node had heard anything.
    pub(super) unsaid: bool,
    /// When everything is announced again, because others took this node for dead.
    pub(super) say_again: Option<Duration>,
    pub(super) probes: Probes,
    pub(super) complaints: Complaints<(Rejected, Option<NodeName>)>,
    /// Which members were logged as not hearing each other.
    pub(super) connections: Connections,
    /// The last complaint about the dropped datagrams of each member, and of one station that is no member, with its time.
    pub(super) deaf_to: BTreeMap<Option<NodeName>, (Problem, Duration)>,
    pub(super) counters: Counters,
    pub(super) problems: Vec<Problem>,
    pub(super) transport: Option<Transport>,
    /// `Some` while the key is exchanged.
    pub(super) exchange: Option<Exchange>,
    /// Members that are alive and have not been heard here for a while.
    pub(super) unheard_members: BTreeSet<NodeName>,
    /// Members that are alive and have not received anything from this node for a while.
    pub(super) missed_by: BTreeSet<NodeName>,
    /// Why the transport could not be opened.
    pub(super) unheard: Option<Unheard>,
    pub(super) ping: Option<KernelPing>,
    pub(super) changed: bool,
    /// The multiplier that was last logged.
    multiplier: u8,
    pub(super) bound: Option<SocketAddr>,
    pub(super) sockets: Sockets,
    pub(super) schedule: Schedule,
    pub(super) groups: Groups,
    pub(super) dirty: Dirty,
    /// Addresses that a status may show differently now.
    pub(super) touched: BTreeSet<IpAddr>,
    /// The kernel answers for addresses that this node does not announce.
    pub(super) answering: Option<Problem>,
    /// When to look for that again.
    pub(super) next_look: Duration,
    /// `None`: there is no proxy of ours.
    pub(super) programmed: Option<Programmed>,
    /// When the machine gets what this node may announce, although the LAN is still being asked about new addresses.
    pub(super) give_by: Option<Duration>,
    /// What an administrator asked of this machine.
    pub(super) orders: Orders,
    /// This node is about to stop, and first gives up what it announces.
    pub(super) hands_over: bool,
    /// The machine has what this node may announce; from then on it gets what changes.
    pub(super) permitted_given: bool,
    actions: Vec<Action>,
}

impl Node {
    /// A node that knows nothing yet.
    pub(super) fn new(
        config: Config,
        links: Links,
        sockets: Sockets,
        clock: Clock,
    ) -> io::Result<Self> {
        let me = NodeName::from(config.node.as_str());
        let seed = u64::from_be_bytes(random::<8>()?);
        let machine = Machine::new(
            config.timers.clone(),
            me.clone(),
            &BTreeSet::from([me.clone()]),
            seed,
            clock,
        );
        let mut node = Self {
            waiting: VecDeque::new(),
            arriving: BTreeSet::new(),
            packed: 0,
            state: State::new(&config.node, config.class.clone()),
            schedule: Schedule::new(config.pace),
            config,
            me,
            machine,
            links,
            carried: BTreeMap::new(),
            said_carried: BTreeSet::new(),
            own: BTreeSet::new(),
            reserved: Arc::default(),
            began: false,
            members: BTreeMap::new(),
            desired: BTreeMap::new(),
            announced: Announced::new(),
            conflicts: Conflicts::default(),
            contested: Digest::default(),
            taken: Digest::default(),
            unjoined: Digest::default(),
            neighbours: Neighbours::default(),
            stations: Stations::default(),
            logged: BTreeMap::new(),
            asked_owner: BTreeMap::new(),
            has_heard: false,
            unsaid: false,
            say_again: None,
            probes: Probes::default(),
            complaints: Complaints::default(),
            connections: Connections::default(),
            deaf_to: BTreeMap::new(),
            counters: Counters::default(),
            problems: Vec::new(),
            transport: None,
            exchange: None,
            unheard_members: BTreeSet::new(),
            missed_by: BTreeSet::new(),
            unheard: None,
            ping: None,
            changed: true,
            multiplier: 1,
            bound: None,
            sockets,
            groups: Groups::default(),
            dirty: Dirty::All,
            touched: BTreeSet::new(),
            answering: None,
            next_look: Duration::ZERO,
            programmed: None,
            give_by: None,
            orders: Orders::default(),
            hands_over: false,
            permitted_given: false,
            actions: Vec::new(),
        };
        node.surroundings();
        Ok(node)
    }

    /// Receives changed objects, which the next steps take in.
    pub(super) fn batch(&mut self, batch: Batch) {
        self.waiting.extend(batch.changes);
    }

    /// Whether changed objects have not been taken in yet.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.arriving.is_empty()
    }

    /// Takes in changed objects, at most so many at once.
    fn take_in(&mut self) {
        if !self.arriving.is_empty() {
            return self.give_addresses(BTreeSet::new());
        }
        let some = self.waiting.len().min(MOST);
        for change in self.waiting.drain(..some) {
            self.state.apply(change, &mut self.dirty);
        }
        if self.is_waiting() {
            self.state.pack(some, self.waiting.len() / MOST);
            return;
        }
        // A first list leaves a large one behind.
        self.waiting = VecDeque::new();
        let moved = self.state.complete();
        let began = std::mem::replace(&mut self.began, true);
        if !moved.is_empty() {
            // What a Service had before may have been put on the interface by mistake, or by another load balancer.
            let has = |a: &&IpAddr| began && self.carried.contains_key(*a);
            let own = moved.added.iter().filter(has).copied();
            self.own.extend(own);
            self.own.retain(|a| !moved.removed.contains(a));
            self.reserve();
            self.touched.extend(&moved.removed);
            moved.removed.iter().for_each(|a| self.probes.forget(*a));
            self.arriving = moved.added;
            self.give_addresses(moved.removed);
        } else if some > 0 && self.dirty == Dirty::All {
            // The pools may have changed.
            self.reserve();
        }
    }

    /// Gives the machine the addresses that went, and a portion of those that came.
    fn give_addresses(&mut self, removed: BTreeSet<IpAddr>) {
        let added = portion(&mut self.arriving, ARRIVING);
        self.event(Event::Addresses(Moved { added, removed }));
    }

    /// Gives back the memory that many new addresses left unused, unless there is other work.
    pub(super) fn pack(&mut self) {
        let size = self.desired.len() + self.announced.len();
        if size != self.packed && self.dirty.is_empty() && self.touched.is_empty() {
            let new = size.saturating_sub(std::mem::replace(&mut self.packed, size));
            pack(&mut self.desired, new);
            pack(&mut self.announced, new);
            self.schedule.pack(new);
        }
    }

    /// The list of members or their addresses changed. This node is always a member.
    pub(super) fn known(&mut self, members: &BTreeMap<String, Option<IpAddr>>) {
        let named = members.iter();
        let mut members: BTreeMap<NodeName, Option<IpAddr>> = named
            .map(|(name, ip)| (name.as_str().into(), *ip))
            .collect();
        members.entry(self.me.clone()).or_default();
        if members != self.members {
            self.event(Event::Known(members.keys().cloned().collect()));
            self.neighbours.set_members(&members);
            let listening = members
                .iter()
                .filter_map(|(n, ip)| Some(((*ip)?, n.to_string())));
            self.state.set_members(listening.collect(), &mut self.dirty);
            // A new node may speak before the list that names it arrives here.
            let joined = |from: &IpAddr| members.values().any(|at| *at == Some(*from));
            if let Some((Problem::Dropped { from, .. }, _)) = self.deaf_to.get(&None)
                && joined(from)
            {
                self.deaf_to.remove(&None);
                self.changed = true;
            }
            self.members = members;
            self.open_transport();
        }
    }

    /// Takes in what the proxy has programmed.
    pub(super) fn programmed(&mut self, told: &delta::Receiver<IpAddr, ()>) {
        let (changes, complete) = told.take_all();
        let programmed = self.programmed.get_or_insert_default();
        for (address, is) in changes {
            let changed = match is {
                Some(()) => programmed.addresses.insert(address),
                None => programmed.addresses.remove(&address),
            };
            self.dirty.add(changed.then_some(address));
        }
        if !std::mem::replace(&mut programmed.complete, complete) && complete {
            self.dirty = Dirty::All;
        }
    }

    /// An interface changed. The proxy's dummy, which has an address for every Service, does not matter here, and an interface that leads to
    /// a pod changes no announcement.
    pub(super) fn link(&mut self, change: LinkChange) {
        // Switches must learn the new way. Ports that lead to pods change nothing for them.
        if let LinkChange::Link(link) = &change
            && !self.config.exclude.excludes(&link.name)
        {
            self.announce_again(&self.links.rerouted(link));
        }
        // An interface loses its groups when IPv6 is taken off it, as by a small MTU, and gets a link-local address when it is back.
        if let LinkChange::Address(index, address) = &change
            && matches!(address.net.addr(), IpAddr::V6(ip) if ip.is_unicast_link_local())
        {
            for (error, address) in self.groups.renew(*index) {
                self.unjoined.add(error.to_string(), address);
            }
        }
        let index = match &change {
            LinkChange::Link(link) => Some(link.index),
            LinkChange::LinkGone(index)
            | LinkChange::Address(index, _)
            | LinkChange::AddressGone(index, _) => Some(*index),
            LinkChange::Gateway(_) | LinkChange::All(_) => None,
        };
        let is = |links: &Links, what: &dyn Fn(&Link) -> bool| {
            index.is_none_or(|index| links.get(index).is_some_and(what))
        };
        let leads = |links: &Links| is(links, &|link| leads_to_lan(link, &self.config.exclude));
        let led = leads(&self.links);
        let was_unplugged = self.is_unplugged();
        if !self.links.apply(change) {
            return;
        }
        if led || leads(&self.links) {
            self.dirty = Dirty::All;
            self.surroundings();
            self.open_sockets();
        } else if is(&self.links, &|link| is_own(&link.name)) {
            self.surroundings();
        }
        if self.is_unplugged() != was_unplugged {
            self.event(Event::Plugged(was_unplugged));
        }
    }

    /// Passes an event to the machine and carries out its actions.
    pub(super) fn event(&mut self, event: Event) {
        let mut actions = std::mem::take(&mut self.actions);
        let settled = self.machine.is_settled();
        let (clock, deaths) = (super::clock(), self.machine.tally().false_deaths);
        self.machine.step(event, clock, &mut actions);
        if self.machine.tally().false_deaths != deaths {
            // They have announced its addresses, at least to their part of the LAN. By then, those who lose have stopped.
            self.say_again = Some(clock.now + self.config.timers.tail);
        }
        if self.machine.is_settled() != settled {
            self.touched.extend(self.state.addresses());
        }
        let touched = self.machine.take_touched();
        for address in &touched {
            let left = matches!(self.probes.verdict(*address), Verdict::Member(_));
            if self.probes.asks(*address) && !left && self.machine.owner(address).is_some() {
                self.probes.settle(*address);
                self.dirty.add([*address]);
            }
        }
        self.touched.extend(touched);
        let (mut begun, mut ended) = (BTreeSet::new(), BTreeSet::new());
        let mut calls = false;
        for action in actions.drain(..) {
            match action {
                Action::Send { to, message } => {
                    if let Some(transport) = &mut self.transport {
                        for to in &to {
                            match self.machine.is_live(to) {
                                true => transport.send(to, &message),
                                false => transport.probe(to, &message),
                            }
                        }
                    }
                }
                Action::KernelPing(name) => {
                    if let (Some(ping), Some(Some(ip))) = (&self.ping, self.members.get(&name))
                        && let Err(e) = ping.ping(*ip)
                    {
                        tracing::debug!(member = %name, "an echo request was not sent: {e}");
                    }
                }
                Action::Announce(address) => {
                    ended.remove(&address);
                    begun.insert(address);
                }
                Action::Withdraw(address) => {
                    begun.remove(&address);
                    ended.insert(address);
                }
                Action::Call => calls = true,
                Action::AskOwner(node, address) => self.ask_owner(node, address),
                Action::Changed => self.changed = true,
            }
        }
        // A first list of addresses makes this buffer large once.
        actions.shrink_to(USUAL);
        self.actions = actions;
        for (all, what) in [(&begun, "announces"), (&ended, "withdraws")] {
            if !all.is_empty() {
                tracing::info!(addresses = %Few(all), "this node {what}");
            }
        }
        let moved: BTreeSet<IpAddr> = begun.union(&ended).copied().collect();
        self.touched.extend(&moved);
        self.announce(&moved);
        self.say_how_slow();
        if calls {
            self.call();
        }
    }

    /// Logs one line when this node starts to be late often, when that gets worse, and when it is over.
    fn say_how_slow(&mut self) {
        let before = std::mem::replace(&mut self.multiplier, self.machine.multiplier());
        if before == self.multiplier || (1 < self.multiplier && self.multiplier < before) {
            return;
        }
        match self.slow() {
            Some(problem) => tracing::warn!("{}: {problem}", problem.object()),
            None => tracing::info!(
                "this node has been on time for a minute, so the others use their usual timers for it again"
            ),
        }
    }

    /// The problem that this node is late often, if it is.
    pub(super) fn slow(&self) -> Option<Problem> {
        let multiplier = self.machine.multiplier();
        let failover = self.config.timers.declare_unanswered * u32::from(multiplier);
        (multiplier > 1).then(|| Problem::Slow {
            node: self.me.to_string(),
            multiplier,
            failover_ms: u64::try_from(failover.as_millis()).unwrap_or(u64::MAX),
        })
    }

    /// Recomputes what changed, and lets the machine decide if that is due.
    pub(super) fn decide(&mut self) {
        self.probe();
        self.take_in();
        if !self.is_waiting() {
            self.renew_eligibility();
        }
        let now = super::clock().now;
        if self.machine.next_wakeup() <= now {
            self.event(Event::Tick);
        }
        self.say_at_last(now);
        self.say(now);
    }

    /// Records how long the loop kept others waiting until now: since it should have woken, or since its step began.
    pub(super) fn late(&mut self, since: Duration) {
        let late = super::clock().now.saturating_sub(since).as_micros();
        let late = u64::try_from(late).unwrap_or(u64::MAX);
        self.counters.latest = self.counters.latest.max(late);
    }

    /// When [`Node::decide`] has work to do.
    pub(super) fn next_wakeup(&self) -> Duration {
        if self.is_waiting() || !(self.dirty.is_empty() || self.hands_over) {
            return Duration::ZERO;
        }
        let others = [
            self.schedule.next(),
            self.conflicts.next(),
            self.probes.next(),
            self.say_again,
        ];
        others
            .into_iter()
            .flatten()
            .fold(self.machine.next_wakeup(), Duration::min)
    }
}

#[cfg(test)]
mod tests;
