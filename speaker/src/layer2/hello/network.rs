//! Members on virtual LANs, with a seeded loss of frames and datagrams. Whatever is not lost arrives at once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_host::Mac;
use ipnet::IpNet;

use super::discovery::{Discovery, Output};
use super::frame::Hello;
use super::interface::LocalLink;
use super::link_state::Update;
use super::report::Report;
use crate::ownership::member::hash::Rng;
use crate::ownership::message::NodeName;

pub(super) const ROUND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(100);

/// An interface and its port on the switch.
pub(super) struct Port {
    pub link: LocalLink,
    /// `None`: the port passes nothing.
    pub lan: Option<u8>,
    pub sends: bool,
    pub receives: bool,
    pub passes_hellos: bool,
}

pub(super) struct Node {
    pub name: NodeName,
    pub ports: Vec<Port>,
    /// `None`: it is of an older version.
    pub discovery: Option<Discovery>,
    pub is_alive: bool,
}

pub(super) struct Network {
    pub nodes: Vec<Node>,
    /// Hosts by LAN. They send a broadcast in every round.
    pub hosts: Vec<(u8, IpAddr)>,
    pub loss_percent: usize,
    /// The switch answers ARP for dead members too.
    pub caches_arp: bool,
    pub now: Duration,
    /// What was sent: broadcast hellos, other hellos, questions by ARP, updates.
    pub sent: [usize; 4],
    pub rng: Rng,
}

impl Network {
    /// The nodes are named by their number. Each interface is a LAN and an address, which may be empty; `eth0` is the first.
    pub(super) fn new(nodes: &[&[(u8, &str)]], seed: u64) -> Self {
        let port = |node: usize, (at, (lan, address)): (usize, &(u8, &str))| Port {
            link: LocalLink {
                index: at as u32,
                name: format!("eth{at}"),
                mac: Mac([2, 0, 0, (node >> 8) as u8, node as u8, at as u8]),
                addresses: Vec::from_iter(address.parse().ok()),
                gateways: Vec::new(),
                ports: Vec::new(),
                is_open: true,
            },
            lan: Some(*lan),
            sends: true,
            receives: true,
            passes_hellos: true,
        };
        let node = |(n, links): (usize, &&[(u8, &str)])| Node {
            name: n.to_string().into(),
            ports: links.iter().enumerate().map(|l| port(n, l)).collect(),
            discovery: None,
            is_alive: true,
        };
        let mut network = Self {
            nodes: nodes.iter().enumerate().map(node).collect(),
            hosts: Vec::new(),
            loss_percent: 0,
            caches_arp: false,
            now: ROUND,
            sent: [0; 4],
            rng: Rng::new(seed),
        };
        (0..nodes.len()).for_each(|node| network.start(node));
        network
    }

    /// Starts a new process on a node.
    pub(super) fn start(&mut self, node: usize) {
        let seed = self.rng.below(usize::MAX) as u64;
        let mut discovery = Discovery::new(self.nodes[node].name.clone(), ROUND, seed);
        discovery.set_members(self.nodes.iter().map(|n| &n.name));
        // Its rounds are out of step with those of the others.
        let earlier = STEP * self.rng.below(10) as u32;
        discovery.tick(self.now - earlier, |_| true);
        (self.nodes[node].discovery, self.nodes[node].is_alive) = (Some(discovery), true);
    }

    pub(super) fn run(&mut self, rounds: u32) {
        self.watch(rounds, |_| {});
    }

    /// Runs, and calls `check` after every step.
    pub(super) fn watch(&mut self, rounds: u32, mut check: impl FnMut(&Self)) {
        let until = self.now + ROUND * rounds;
        while self.now < until {
            self.now += STEP;
            self.step();
            check(self);
        }
    }

    fn step(&mut self) {
        let alive = self.nodes.iter().filter(|n| n.is_alive);
        let alive: BTreeSet<NodeName> = alive.map(|n| n.name.clone()).collect();
        for node in &mut self.nodes {
            let Some(discovery) = &mut node.discovery else {
                continue;
            };
            discovery.set_links(node.ports.iter().map(|p| p.link.clone()).collect(), None);
            discovery.set_alive(&alive);
            for port in node.ports.iter().filter(|p| p.receives) {
                for (_, host) in self.hosts.iter().filter(|(lan, _)| port.lan == Some(*lan)) {
                    discovery.record_station(port.link.index, *host, self.now);
                }
            }
        }
        loop {
            let (now, mut queue) = (self.now, VecDeque::new());
            for node in 0..self.nodes.len() {
                if let Some(d) = self.running(node).filter(|d| d.next_wakeup() <= now) {
                    queue.extend(d.tick(now, |_| true).into_iter().map(|out| (node, out)));
                }
            }
            if queue.is_empty() {
                return;
            }
            while let Some((from, output)) = queue.pop_front() {
                match output {
                    Output::Hello(to, hello) => queue.extend(self.hello(from, to, &hello).0),
                    Output::Resolve(on, address) => self.resolve(from, on as usize, address),
                    Output::Update(to, update) => queue.extend(self.update(from, &to, &update)),
                }
            }
        }
    }

    fn running(&mut self, node: usize) -> Option<&mut Discovery> {
        let node = &mut self.nodes[node];
        node.discovery.as_mut().filter(|_| node.is_alive)
    }

    fn is_lost(&mut self) -> bool {
        self.rng.below(100) < self.loss_percent
    }

    /// The other ports on the LAN of a port that a frame from it reaches.
    fn reached(&self, node: usize, on: usize) -> Vec<(usize, usize)> {
        let from = &self.nodes[node].ports[on];
        let nodes = self.nodes.iter().enumerate();
        let all = nodes.flat_map(|(n, node)| {
            node.ports
                .iter()
                .enumerate()
                .map(move |(p, port)| (n, p, port))
        });
        let passes = |to: &Port| {
            from.sends
                && from.link.is_open
                && from.lan.is_some()
                && to.lan == from.lan
                && to.receives
                && to.link.is_open
        };
        let all = all.filter(|(n, p, to)| (*n, *p) != (node, on) && passes(to));
        all.map(|(n, p, _)| (n, p)).collect()
    }

    /// Returns the replies, and whether the hello told somebody that its sender announces an address.
    fn hello(&mut self, from: usize, to: Mac, hello: &Hello) -> (Vec<(usize, Output)>, bool) {
        self.sent[usize::from(to != Mac::BROADCAST)] += 1;
        let (name, now, on) = (
            self.nodes[from].name.clone(),
            self.now,
            hello.interface as usize,
        );
        let (mut replies, mut announces) = (Vec::new(), false);
        for (node, at) in self.reached(from, on) {
            let port = &self.nodes[node].ports[at];
            let passes = port.passes_hellos && self.nodes[from].ports[on].passes_hellos;
            if passes
                && [Mac::BROADCAST, port.link.mac].contains(&to)
                && !self.is_lost()
                && let Some(discovery) = self.running(node)
            {
                let received = discovery.hello(at as u32, &name, hello, now);
                announces |= received.announces.is_some();
                replies.extend(received.reply.map(|r| (node, Output::Hello(hello.mac, r))));
            }
        }
        (replies, announces)
    }

    /// As Linux does by default, a node answers for each of its addresses on each of its interfaces.
    fn resolve(&mut self, from: usize, on: usize, address: IpAddr) {
        self.sent[2] += 1;
        let (own, others): (Vec<_>, Vec<_>) = self
            .reached(from, on)
            .into_iter()
            .partition(|(n, _)| *n == from);
        for (_, at) in own {
            let mac = self.nodes[from].ports[on].link.mac;
            self.running(from)
                .unwrap()
                .record_own_request(at as u32, mac);
        }
        let has_it = |n: &Node| {
            n.ports
                .iter()
                .any(|p| p.link.addresses.iter().any(|a| a.addr() == address))
        };
        let answers = |(n, p): &(usize, usize)| {
            let node = &self.nodes[*n];
            has_it(node) && (node.is_alive || self.caches_arp) && node.ports[*p].sends
        };
        let members = others.into_iter().filter(answers);
        let mut macs: Vec<Mac> = members
            .map(|(n, p)| self.nodes[n].ports[p].link.mac)
            .collect();
        let port = &self.nodes[from].ports[on];
        if port.sends
            && port
                .lan
                .is_some_and(|lan| self.hosts.contains(&(lan, address)))
        {
            macs.push(Mac([2, 9, 9, 9, 9, 9]));
        }
        macs.retain(|_| port.receives);
        for mac in macs {
            if !self.is_lost() {
                self.running(from)
                    .unwrap()
                    .resolved(on as u32, address, mac);
            }
        }
    }

    fn update(&mut self, from: usize, to: &NodeName, update: &Update) -> Option<(usize, Output)> {
        self.sent[3] += 1;
        let (name, to) = (self.nodes[from].name.clone(), to.as_str().parse().unwrap());
        let update = Some(Update::decode(&update.encode()).unwrap()).filter(|_| !self.is_lost())?;
        let answer = self.running(to)?.update(&name, update)?;
        Some((to, Output::Update(name, answer)))
    }

    pub(super) fn discovery(&self, node: usize) -> &Discovery {
        self.nodes[node].discovery.as_ref().unwrap()
    }

    /// Whether a member replies by hello that it announces an address. `None` if ARP would have to ask.
    pub(super) fn owner_replies(&mut self, asker: usize, on: u32, owner: usize) -> Option<bool> {
        let (name, address) = (&self.nodes[owner].name, [192, 0, 2, 200].into());
        let request = self
            .discovery(asker)
            .probe_owner(on, name, address, self.now)?;
        let (replies, _) = self.hello(asker, Mac::BROADCAST, &request);
        Some(replies.into_iter().any(|(from, reply)| match reply {
            Output::Hello(to, reply) => self.hello(from, to, &reply).1,
            _ => false,
        }))
    }

    /// The interfaces on which a node could announce an address.
    pub(super) fn interfaces(&self, node: usize, address: &str) -> Vec<u32> {
        let address: IpAddr = address.parse().unwrap();
        let links = || self.nodes[node].ports.iter().map(|port| &port.link);
        let is_near = |l: &LocalLink| l.addresses.iter().any(|net: &IpNet| net.contains(&address));
        let chosen = links().filter(|l| l.is_open && (is_near(l) || !links().any(is_near)));
        let topology = self.discovery(node).topology();
        let standbys = topology.standbys_for(address);
        let mut on = chosen.map(|link| link.index).chain(standbys).collect();
        topology.restrict(&mut on, address, None);
        on.into_iter().collect()
    }

    /// The nodes that could announce it.
    pub(super) fn eligible(&self, address: &str) -> Vec<usize> {
        let runs = |n: &usize| self.nodes[*n].is_alive && self.nodes[*n].discovery.is_some();
        let all = (0..self.nodes.len()).filter(runs);
        all.filter(|n| !self.interfaces(*n, address).is_empty())
            .collect()
    }

    pub(super) fn report(&self, node: usize) -> Report {
        self.discovery(node).report(|_| true)
    }
}
