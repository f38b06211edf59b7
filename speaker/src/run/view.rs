//! The node as a [`Snapshot`], and the addresses one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_api::delta::Delta;
use ferrolb_api::ownership::Owner;
use ferrolb_api::ownership::neighbour::LinkAddress;
use ferrolb_api::reason::Reason;

use super::around::Carried;
use super::node::Node;
use crate::desired::advertised;
use crate::digest::Few;
use crate::layer2::apply::probe::Verdict;
use crate::layer2::frame::arp::Mac;
use crate::ownership::member::MemberView;
use crate::ownership::message::{self, NodeName};
use crate::problem::Problem;
use crate::snapshot::{Address, Conflict, Counters, Member, Snapshot, Status, Unusual};

impl From<message::Status> for Status {
    fn from(status: message::Status) -> Self {
        match status {
            message::Status::Unknown => Self::Unknown,
            message::Status::Alive => Self::Alive,
            message::Status::Held => Self::Held,
            message::Status::Dead => Self::Dead,
        }
    }
}

/// The most problems of one kind with single addresses.
const MOST: usize = 8;

/// How long a complaint about datagrams stays in the status. It is made at most once a minute.
const STANDS: Duration = Duration::from_secs(120);

impl Node {
    /// Everything but the addresses as it is now; the next one is due when something changes again.
    pub(super) fn snapshot(&mut self) -> Snapshot {
        self.changed = false;
        let carried: Vec<Problem> = self.carried().collect();
        self.say_what_is_carried();
        let members = self.machine.members().into_iter().map(|m| Member {
            name: m.node.to_string(),
            address: self.members.get(&m.node).copied().flatten(),
            status: m.status.into(),
            settled: m.settled,
            multiplier: m.asks.multiplier,
            draining: m.asks.relief,
            incarnation: m.incarnation,
            eligible: m.eligible,
        });
        let deaf_to = self.deaf_to().map(|(_, problem)| problem);
        let leaps = self.machine.leaps().map(|leap| Problem::Leap {
            member: leap.by.to_string(),
            field: leap.what.to_string(),
            said: leap.said,
            bound: leap.bound,
        });
        let problems = self.problems.iter().chain(deaf_to).cloned();
        let problems = problems.chain(self.slow()).chain(leaps);
        let problems: Vec<Problem> = problems
            .chain(self.alone().or_else(|| self.apart()))
            .chain(self.missed())
            .chain(self.old_key())
            .chain(self.mute())
            .chain(self.deaf())
            .chain(carried)
            .chain(self.answering.clone())
            .chain(self.orders.unserved.then(|| Problem::Unserved {
                node: self.me.to_string(),
            }))
            .collect();
        let members = members.collect();
        for problem in self.connections.news(&problems, super::clock().now) {
            tracing::warn!("{}: {problem}", problem.object());
        }
        Snapshot {
            node: self.me.to_string(),
            settled: self.machine.is_settled(),
            majority: self.machine.live_majority(),
            placer: self.machine.placer().map(ToString::to_string),
            members,
            problems,
            announced: self.announced.len(),
            reserved: Arc::clone(&self.reserved),
            counters: self.counted(),
        }
    }

    /// The counters, with those of the machine.
    fn counted(&self) -> Counters {
        let tally = self.machine.tally();
        Counters {
            failovers: tally.failovers,
            moves: tally.moves,
            false_deaths: tally.false_deaths,
            ..self.counters
        }
    }

    /// Logs which members came and went.
    pub(super) fn log_members(&mut self) {
        let all = &self.members;
        self.logged.retain(|name, _| all.contains_key(name));
        for member in self.machine.members() {
            let before = self.logged.insert(member.node.clone(), member.status);
            if member.node == self.me || before == Some(member.status) {
                continue;
            }
            use message::Status;
            let what = match (before, member.status) {
                (_, Status::Alive) => "is alive",
                (Some(Status::Alive), Status::Held) => {
                    "has stopped its agent and keeps its addresses for a few seconds"
                }
                (Some(Status::Alive | Status::Held), Status::Dead) => {
                    "is dead; other nodes take over its addresses"
                }
                _ => continue,
            };
            tracing::info!(member = %member.node, "a member {what}");
        }
    }

    /// Whose datagrams were dropped a short time ago: members by name, and one station that is no member.
    fn deaf_to(&self) -> impl Iterator<Item = (Option<&NodeName>, &Problem)> {
        let now = super::clock().now;
        let all = self.deaf_to.iter();
        let lately = all.filter(move |(_, (_, at))| now.saturating_sub(*at) < STANDS);
        lately.map(|(member, (problem, _))| (member.as_ref(), problem))
    }

    /// That no other member is heard, once this node has waited for them. If the datagrams of one arrive and are dropped, the port is
    /// open, and why they are dropped is reported.
    fn alone(&self) -> Option<Problem> {
        let others = self.machine.members().into_iter();
        let others: Vec<_> = others.filter(|m| m.node != self.me).collect();
        let silent = |status| matches!(status, message::Status::Unknown | message::Status::Dead);
        let silent = |m: &MemberView| silent(m.status) || !m.speaks;
        let alone = !others.is_empty() && others.iter().all(silent);
        let arrives = self.deaf_to().any(|(member, _)| member.is_some());
        let waited = self.machine.is_settled() && self.transport.is_some();
        (alone && waited && !arrives).then(|| Problem::Alone {
            node: self.me.to_string(),
            members: others.iter().map(|m| m.node.to_string()).collect(),
            port: self.config.port,
        })
    }

    /// That some members are heard by others only. Why the datagrams of one are dropped is reported with their sender.
    fn apart(&self) -> Option<Problem> {
        let dropped = |name: &&NodeName| self.deaf_to().any(|(member, _)| member == Some(*name));
        let members = self.unheard_members.iter().filter(|name| !dropped(name));
        let members: Vec<String> = members.map(ToString::to_string).collect();
        (!members.is_empty()).then(|| Problem::Apart {
            node: self.me.to_string(),
            members,
            port: self.config.port,
        })
    }

    /// That some members do not receive what this node sends, although they answer it.
    fn missed(&self) -> Option<Problem> {
        let members = self.missed_by.iter().map(ToString::to_string);
        (!self.missed_by.is_empty()).then(|| Problem::Missed {
            node: self.me.to_string(),
            members: members.collect(),
            port: self.config.port,
        })
    }

    /// That the other members do not hear this node.
    fn mute(&self) -> Option<Problem> {
        self.machine.is_mute().then(|| Problem::Mute {
            node: self.me.to_string(),
            port: self.config.port,
        })
    }

    /// That this node hears nothing.
    fn deaf(&self) -> Option<Problem> {
        self.machine.is_deaf().then(|| Problem::Deaf {
            node: self.me.to_string(),
        })
    }

    /// The addresses of Services that an interface of this node has, and where.
    fn on_interfaces(&self) -> impl Iterator<Item = (&IpAddr, &Carried)> {
        let carried = self.carried.iter();
        carried
            .filter(|(a, on)| on.on_lan && self.state.has(**a) && self.state.owner(**a).is_none())
    }

    /// The first of them, as problems.
    fn carried(&self) -> impl Iterator<Item = Problem> {
        let carried = self.on_interfaces().take(MOST);
        carried.map(|(address, on)| Problem::Carried {
            address: *address,
            prefix: on.prefix,
            interface: on.interface.clone(),
            announcer: self
                .machine
                .owner(address)
                .filter(|claim| claim.node != self.me)
                .map(|claim| claim.node.to_string()),
        })
    }

    /// Logs each address of a Service once when an interface has it, one line for each interface.
    fn say_what_is_carried(&mut self) {
        let mut new: BTreeMap<&str, BTreeSet<IpAddr>> = BTreeMap::new();
        for (address, on) in self.on_interfaces() {
            if !self.said_carried.contains(address) {
                new.entry(&on.interface).or_default().insert(*address);
            }
        }
        for (interface, addresses) in new {
            tracing::warn!(
                interface,
                addresses = %Few(&addresses),
                "this interface has addresses of Services, so the kernel of this node answers for them. If they belong to the node, take them \
                 out of the pool. If another load balancer left them there, remove them with `ip address del`"
            );
        }
        self.said_carried = self.on_interfaces().map(|(address, _)| *address).collect();
    }

    /// The state of these addresses.
    pub(super) fn addresses(&self, touched: BTreeSet<IpAddr>) -> Delta<IpAddr, Arc<Address>> {
        for address in &touched {
            let services = match self.announced.contains_key(address) {
                true => self
                    .state
                    .services(*address)
                    .map(|s| s.key.clone())
                    .collect(),
                false => Vec::new(),
            };
            self.config.meter.set(*address, services);
        }
        let touched = touched.into_iter();
        let mut last = Arc::default();
        let mut now = |a: IpAddr| {
            let has = self.state.has(a);
            has.then(|| Arc::new(self.address(a, &mut last)))
        };
        touched.map(|a| (a, now(a))).collect()
    }

    /// An address. `last` has the interfaces of the previous one, which most addresses share.
    fn address(&self, address: IpAddr, last: &mut Arc<[String]>) -> Address {
        let claim = self.machine.announcer(&address);
        let ineligible = self
            .desired
            .get(&address)
            .and_then(|e| e.as_ref().err())
            .copied();
        let on = self.announced.get(&address);
        let names = on
            .into_iter()
            .flat_map(|on| on.iter())
            .filter_map(|i| self.links.get(*i))
            .map(|l| &l.name);
        if !names.clone().eq(last.iter()) {
            *last = names.cloned().collect();
        }
        let reason = match (claim, ineligible) {
            (Some(_), _) => Reason::Announced,
            // Without an interface it hears no member either.
            (None, Some(Reason::NoInterface)) => Reason::NoInterface,
            _ if !self.machine.is_settled() => Reason::NotSettled,
            (None, Some(reason)) => reason,
            (None, None) => Reason::NoOwner,
        };
        let unusual = Unusual {
            owned: match (reason, self.probes.verdict(address)) {
                (Reason::AddressOwned, Verdict::Taken(mac)) => {
                    Some(Owner::Host(LinkAddress(mac.0.to_vec())))
                }
                (Reason::AddressOwned, _) => self.state.owner(address),
                _ => None,
            },
            advertised: advertised(&self.state, address, reason),
            conflict: match self.probes.verdict(address) {
                Verdict::Member(mac) => Some(self.conflict(mac)),
                _ => {
                    let mut all = self.conflicts.iter();
                    let found = all.find(|((a, _), _)| *a == address);
                    found.map(|(_, c)| self.conflict(c.mac))
                }
            },
        };
        Address {
            address,
            owner: claim.map(|c| c.node.shared()),
            interfaces: Arc::clone(last),
            reason,
            barred: ineligible,
            unusual: (unusual != Unusual::default()).then(|| unusual.into()),
        }
    }

    /// A station that claims an address of ours.
    pub(super) fn conflict(&self, mac: Mac) -> Conflict {
        let member = self.neighbours.member(mac);
        Conflict {
            mac: mac.to_string(),
            member: member.map(ToString::to_string),
            heard: member.is_some_and(|member| self.machine.hears_from(member)),
            port: self.config.port,
        }
    }
}
