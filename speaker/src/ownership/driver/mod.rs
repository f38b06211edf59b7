//! Drives the ownership state machine with the real clock and the members' socket. It sends the machine's messages itself, and returns the
//! work for the announcers as an [`Update`].

mod absent;
mod drops;
mod health;
mod rotation;
mod socket;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;

use super::directory::Directory;
use super::interface::{Update, View};
use super::machine::{Action, Clock};
use super::message::{Message, NodeName};
use super::timers::Timers;
use super::wire::key::{Key, random};
use super::wire::transport::Heard;
use super::{Event, Machine};
use crate::log::Abridged;
use crate::problem::Problem;
use crate::snapshot::{Counters, Member, Snapshot};
use absent::AbsentMembers;
use drops::Drops;
use health::Health;
use rotation::KeyRotation;
use socket::MemberSocket;

/// The current boot time and wall-clock time.
pub fn clock() -> Clock {
    Clock {
        now: crate::clock::now(),
        wall: crate::clock::wall(),
    }
}

/// An input from the UDP socket on which nodes exchange heartbeats and VIP ownership messages.
#[derive(Debug)]
pub(crate) enum Received {
    /// An event for [`Ownership::step`].
    Event(Event),
    /// An opaque payload from another member, for components outside the speaker.
    Payload(NodeName, Vec<u8>),
    /// Another member's encoded interface reports, for layer 2.
    LinkStates(NodeName, Vec<u8>),
    /// A datagram that was dropped.
    Dropped,
}

/// This node's part in the ownership protocol.
#[derive(Debug)]
pub(crate) struct Ownership {
    machine: Machine,
    timers: Timers,
    members: Directory,
    socket: MemberSocket,
    rotation: Option<KeyRotation>,
    absent: AbsentMembers,
    drops: Drops,
    health: Health,
    /// Datagrams accepted from members.
    received: u64,
    /// The ownership status has changed since the last snapshot.
    changed: bool,
}

impl Ownership {
    /// Creates the ownership state for a node that knows no other member yet.
    pub(crate) fn new(me: NodeName, port: u16, key: Key, timers: Timers) -> io::Result<Self> {
        let seed = u64::from_be_bytes(random::<8>()?);
        let known = BTreeSet::from([me.clone()]);
        Ok(Self {
            machine: Machine::new(timers.clone(), me.clone(), &known, seed, clock()),
            health: Health::new(port, timers.declare_unanswered),
            timers,
            members: Directory::new(me, &BTreeMap::new()),
            socket: MemberSocket::new(port, key),
            rotation: None,
            absent: AbsentMembers::default(),
            drops: Drops::default(),
            received: 0,
            changed: false,
        })
    }

    /// A read-only view of ownership for announcers.
    pub(crate) fn view(&self) -> View<'_> {
        View::new(
            &self.machine,
            &self.members,
            self.socket.keys(),
            self.received > 0,
        )
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Passes an event to the state machine and sends the resulting messages to other members.
    pub(crate) fn step(&mut self, event: Event) -> Update {
        let (clock, settled) = (clock(), self.machine.is_settled());
        let refuted_deaths = self.machine.refuted_deaths();
        let mut actions = Vec::new();
        self.machine.step(event, clock, &mut actions);
        let refuted = self.machine.refuted_deaths() != refuted_deaths;
        let mut update = Update {
            reassigned: self.machine.take_touched(),
            settled_changed: self.machine.is_settled() != settled,
            // After a node was wrongly declared dead, announce all VIPs again. Wait for `timers.tail`, so that any node that took them has
            // stopped.
            reannounce_at: refuted.then(|| clock.now + self.timers.tail),
            ..Update::default()
        };
        let (mut begun, mut ended) = (BTreeSet::new(), BTreeSet::new());
        for action in actions {
            match action {
                Action::Send { to, message } => {
                    for to in &to {
                        self.send(to, &message, self.machine.is_live(to));
                    }
                }
                Action::KernelPing(member) => {
                    if let Some(address) = self.members.address(&member) {
                        self.ping(address);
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
                Action::Call => update.check_reception = true,
                Action::AskOwner(member, address) => update.check_owners.push((member, address)),
                Action::Changed => self.changed = true,
            }
        }
        for (all, what) in [(&begun, "announces"), (&ended, "withdraws")] {
            if !all.is_empty() {
                tracing::info!(addresses = %Abridged(all), "this node {what}");
            }
        }
        begun.append(&mut ended);
        update.moved = begun;
        self.health.log_multiplier(&self.machine);
        update
    }

    /// Sets the members and their IPs, and rebinds the socket if this node's IP changed.
    pub(crate) fn set_members(&mut self, members: &BTreeMap<String, Option<IpAddr>>) -> Update {
        let members = Directory::new(self.members.me().clone(), members);
        if members == self.members {
            return Update::default();
        }
        let update = self.step(Event::Known(members.all().keys().cloned().collect()));
        self.changed |= self.drops.forget_joined(&members);
        self.socket.bind(&members);
        self.members = members;
        update
    }

    /// Opens any closed sockets. Returns the problems that prevent communication with other members.
    pub(crate) fn open_sockets(&mut self) -> Vec<Problem> {
        let mut problems = self.socket.open(&self.members);
        problems.extend(self.members.problems());
        problems
    }

    /// Waits until [`Ownership::receive`] has something. Cancel safe.
    pub(crate) async fn readable(&self) {
        self.socket.readable().await;
    }

    /// Reads the next message or error from the node-to-node UDP socket, without blocking. `None` if nothing is queued.
    pub(crate) fn receive(&mut self) -> Option<Received> {
        Some(match self.socket.receive()? {
            Heard::Message(from, message) => {
                self.received += 1;
                self.heard(&from);
                self.changed |= self.drops.forget(&from);
                match message {
                    Message::Opaque(payload) => Received::Payload(from, payload),
                    Message::LinkStates(payload) => Received::LinkStates(from, payload),
                    message => Received::Event(Event::Received { from, message }),
                }
            }
            Heard::Refused(member) => Received::Event(Event::Refused(member)),
            Heard::Dropped(from, why) => {
                let now = crate::clock::now();
                self.changed |= self.drops.record(from, why, &self.members, now);
                Received::Dropped
            }
        })
    }

    /// Sends an ICMP echo request, and returns whether the socket accepted it.
    pub(crate) fn ping(&self, to: IpAddr) -> bool {
        self.socket.ping(to)
    }

    pub(crate) fn renew_ping_identifier(&mut self) {
        self.socket.renew_ping_identifier();
    }

    /// Sends a `Ping` message, which the member's agent answers with a `Pong`.
    pub(crate) fn ping_agent(&mut self, member: &NodeName) {
        self.send(member, &Message::Ping, false);
    }

    /// Waits for an echo reply, and returns its sender. Cancel safe.
    pub(crate) async fn pong(&self) -> IpAddr {
        self.socket.pong().await
    }

    /// Chooses which unresponsive nodes may be contacted now, so that the resulting ARP requests stay within `limit` per second.
    /// `needs_arp` says whether an IP is on a LAN of this node.
    pub(crate) fn limit_arp(&mut self, limit: NonZeroU32, needs_arp: impl Fn(IpAddr) -> bool) {
        let members = self.members.all().iter().filter_map(|(name, address)| {
            Some((
                address.filter(|a| needs_arp(*a))?,
                self.machine.is_live(name),
            ))
        });
        self.absent.renew(members, limit, crate::clock::now());
    }

    /// Records that a packet from `member` arrived, which exempts that node from the `--arp-rate-limit` cap on contacting unresponsive
    /// nodes.
    pub(crate) fn heard(&mut self, member: &NodeName) {
        if let Some(address) = self.members.address(member) {
            self.absent.heard(address, crate::clock::now());
        }
    }

    /// Whether the node with this IP, or its pods, may be pinged now. With `--arp-rate-limit`, unresponsive nodes are pinged in turns.
    pub(crate) fn may_probe(&self, member: IpAddr) -> bool {
        self.absent.may_probe(member)
    }

    fn send(&mut self, to: &NodeName, message: &Message, is_urgent: bool) {
        if self.machine.is_live(to) || self.members.address(to).is_none_or(|a| self.may_probe(a)) {
            self.socket.send(to, message, is_urgent);
        }
    }

    /// Sends a payload to another member.
    pub(crate) fn send_payload(&mut self, to: &NodeName, payload: Vec<u8>) {
        self.send(to, &Message::Opaque(payload), true);
    }

    /// Sends this node's encoded interface reports to another member.
    pub(crate) fn send_link_states(&mut self, to: &NodeName, payload: Vec<u8>) {
        self.socket.send(to, &Message::LinkStates(payload), true);
    }

    /// Starts rotating the shared key that encrypts node-to-node messages to `key`.
    pub(crate) fn set_key(&mut self, key: Key) {
        self.rotation = Some(KeyRotation::begin(crate::clock::now()));
        self.socket.begin_rotation(key);
    }

    /// The work that is due about once a second: looks for members that are alive but whose messages are lost, and continues a key
    /// rotation.
    pub(crate) fn housekeep(&mut self) {
        let now = crate::clock::now();
        self.changed |= self.health.check_partitions(&self.machine, now);
        let Some(rotation) = &mut self.rotation else {
            return;
        };
        let mut behind = self.socket.continue_rotation();
        behind.retain(|member| self.machine.hears_from(member));
        self.changed |= rotation.update(behind, now);
        if rotation.is_over(now) {
            self.socket.end_rotation();
            self.rotation = None;
            tracing::info!("all members have the new key; the previous key is no longer accepted");
        }
    }

    /// Whether [`Ownership::snapshot`] may have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Logs which members came and went.
    pub(crate) fn log_members(&mut self) {
        self.health.log_members(&self.machine, &self.members);
    }

    /// Builds the status snapshot of membership and ownership, including the announcers' `counters`.
    pub(crate) fn snapshot(&self, counters: Counters) -> Snapshot {
        let (machine, now) = (&self.machine, crate::clock::now());
        let members = machine.members().into_iter().map(|m| Member {
            name: m.node.to_string(),
            address: self.members.address(&m.node),
            status: m.status.into(),
            settled: m.settled,
            multiplier: m.asks.multiplier,
            draining: m.asks.relief,
            incarnation: m.incarnation,
            eligible: m.eligible,
        });
        let old_key = self.rotation.as_ref();
        let old_key = old_key.and_then(|rotation| rotation.problem(machine.me(), now));
        let dropped = self.drops.members(now).collect();
        let mut problems: Vec<Problem> = self.drops.problems(now).cloned().collect();
        problems.extend(
            self.health
                .problems(machine, self.socket.is_bound(), &dropped, old_key),
        );
        let tally = machine.tally();
        Snapshot {
            node: machine.me().to_string(),
            settled: machine.is_settled(),
            majority: machine.live_majority(),
            placer: machine.placer().map(ToString::to_string),
            members: members.collect(),
            problems,
            counters: Counters {
                received: self.received,
                dropped: self.drops.count(),
                failovers: tally.failovers,
                moves: tally.moves,
                false_deaths: tally.false_deaths,
                ..counters
            },
            ..Snapshot::default()
        }
    }
}
