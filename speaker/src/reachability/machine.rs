//! The verdict on each member, from the answers of its kernel and its pods. Pure: the time is an argument, and so is what sends.
//!
//! Silence is counted in requests and not in time, so a stall of this node is nobody's silence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::Verdicts;
use super::kernel::{Agent, Kernel};
use super::pods::Pods;
use super::request::Request;
use super::samples::Sample;
use crate::ownership::timers::Timers;

/// More are not asked at once, so that the requests fit into the socket.
const MAX_MEMBERS_PER_STEP: usize = 32;
/// The pods of every node are asked once in so many heartbeats, or in one for every two nodes.
const MIN_HEARTBEATS_PER_ROUND: u32 = 4;

/// A member, which may be this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) agent: Agent,
    pub(super) incarnation: u64,
    pub(super) address: IpAddr,
    pub(super) samples: Vec<Sample>,
}

/// What becomes of a new connection that this node would send to the pods of a node, if all is not well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// It goes to other endpoints, if there are any.
    LeftOut,
    /// It is sent, and probably lost.
    Silent,
}

#[derive(Debug)]
struct Node {
    address: IpAddr,
    /// `None` for this node.
    kernel: Option<Kernel>,
    pods: Pods,
    are_pods_left_out: bool,
}

impl Node {
    fn kernel_is(&self, test: fn(&Kernel) -> bool) -> bool {
        self.kernel.as_ref().is_some_and(test)
    }

    fn is_unreachable(&self) -> bool {
        self.are_pods_left_out || self.kernel_is(Kernel::is_unreachable)
    }

    fn is_routine(&self) -> bool {
        self.pods.is_routine() && self.kernel.as_ref().is_none_or(Kernel::is_routine)
    }

    fn next_request(&self) -> Option<Duration> {
        let kernel = self.kernel.as_ref().map(Kernel::next_request);
        kernel.into_iter().chain(self.pods.next_request()).min()
    }
}

#[derive(Debug, Default)]
pub(super) struct Reachability {
    me: String,
    timers: Timers,
    nodes: BTreeMap<String, Node>,
    /// What the previous agent knew about nodes that are not among the members yet.
    remembered: Verdicts,
    /// When another machine was last heard.
    heard: Duration,
    /// This node may have been the broken one lately, and leaves out no further node before this time.
    doubt_until: Duration,
    /// The same for the silence of pods alone, which no other member confirms.
    deaf_until: Duration,
    next_round: Duration,
    next_step: Duration,
}

impl Reachability {
    pub(super) fn new(me: &str, timers: Timers, remembered: Verdicts) -> Self {
        Self {
            me: me.to_owned(),
            timers,
            remembered,
            ..Self::default()
        }
    }

    pub(super) fn set_members(&mut self, members: &BTreeMap<String, Member>, now: Duration) {
        self.nodes
            .retain(|name, node| members.get(name).is_some_and(|m| m.address == node.address));
        for (name, member) in members {
            let node = self.nodes.entry(name.clone()).or_insert_with(|| {
                let has = |list: &mut BTreeMap<_, _>| list.remove(name) == Some(member.address);
                let was_unreachable = has(&mut self.remembered.unreachable);
                let (kernel, pods) = (
                    has(&mut self.remembered.kernels),
                    has(&mut self.remembered.pods),
                );
                let kernel = Kernel::new(kernel, was_unreachable, now + self.timers.silence);
                Node {
                    address: member.address,
                    kernel: (*name != self.me).then_some(kernel),
                    pods: Pods::new(pods, was_unreachable, member.samples.clone()),
                    are_pods_left_out: was_unreachable,
                }
            });
            node.pods.set_samples(&member.samples);
            node.are_pods_left_out &= node.pods.are_lost();
            if let Some(kernel) = &mut node.kernel {
                if kernel.agent() != member.agent {
                    node.pods.ask_now();
                }
                kernel.set_agent(member.agent, member.incarnation, now);
            }
        }
    }

    /// Takes in whose pods others have just begun or ceased to miss, and who misses its own.
    pub(super) fn set_reports(
        &mut self,
        is_news: impl Fn(&str) -> bool,
        misses_own: impl Fn(&str) -> bool,
    ) {
        for (name, node) in &mut self.nodes {
            node.pods.set_confirmed(misses_own(name));
            node.are_pods_left_out &= node.pods.are_lost();
            if is_news(name) {
                node.pods.ask_now();
            }
        }
    }

    /// A member or a host on the LAN has answered this node.
    pub(super) fn heard(&mut self, at: Duration) {
        self.heard = self.heard.max(at);
    }

    pub(super) fn answered(&mut self, request: Request, now: Duration) {
        for node in self.nodes.values_mut() {
            let is_itself = node.address == request.address();
            if !is_itself && !node.pods.answered(request, self.next_round) {
                continue;
            }
            node.pods.node_answered();
            node.are_pods_left_out &= node.pods.are_lost();
            if let Some(kernel) = &mut node.kernel {
                self.heard = now;
                // Pods answer for a node that has lost only the members' network.
                if is_itself || kernel.agent() == Agent::Dead {
                    kernel.answered(is_itself, &self.timers, now);
                } else {
                    kernel.pod_answered();
                }
            }
        }
    }

    /// When [`Reachability::step`] has something to do.
    pub(super) fn next_step(&self) -> Option<Duration> {
        let first = self.nodes.values().filter_map(Node::next_request).min()?;
        Some(first.max(self.next_step))
    }

    /// Whether all answer, so that a step can wait for the next heartbeat.
    pub(super) fn is_routine(&self) -> bool {
        self.nodes.values().all(Node::is_routine)
    }

    /// Judges, and sends the requests that are due. `send` gets the address of the member too, and returns whether the request has left.
    pub(super) fn step(&mut self, now: Duration, mut send: impl FnMut(IpAddr, Request) -> bool) {
        self.judge(now);
        let pause = self.timers.heartbeat / 2;
        self.next_step = now + pause;
        if now >= self.next_round {
            let heartbeats = u32::try_from(self.nodes.len() / 2).unwrap_or(u32::MAX);
            self.next_round =
                now + self.timers.heartbeat * heartbeats.max(MIN_HEARTBEATS_PER_ROUND) - pause;
        }
        let is_due = |at: Option<Duration>| at.is_some_and(|at| at <= now);
        let mut due = Vec::from_iter(self.nodes.values_mut().filter(|n| is_due(n.next_request())));
        due.sort_by_key(|n| (n.is_unreachable(), n.is_routine(), n.next_request()));
        for node in due.into_iter().take(MAX_MEMBERS_PER_STEP) {
            if let Some(kernel) = node.kernel.as_mut().filter(|k| k.next_request() <= now) {
                let mut is_sent = send(node.address, Request::Ping(node.address));
                for pod in node
                    .pods
                    .addresses()
                    .filter(|_| kernel.agent() == Agent::Dead)
                {
                    is_sent |= send(node.address, Request::Ping(pod));
                }
                kernel.asked(is_sent, &self.timers, now);
            }
            if is_due(node.pods.next_request()) {
                if node.kernel_is(Kernel::is_known_to_answer)
                    && node.pods.need_node_asked()
                    && send(node.address, Request::Ping(node.address))
                {
                    node.pods.node_asked();
                }
                for request in node.pods.ask(&self.timers, now) {
                    send(node.address, request);
                }
            }
        }
    }

    /// The other members that are not left out.
    fn used(&self) -> impl Iterator<Item = &Node> {
        self.nodes
            .values()
            .filter(|n| n.kernel.is_some() && !n.is_unreachable())
    }

    /// Whether a verdict is near, for which this node should show that it still hears somebody.
    pub(super) fn needs_answer(&self, now: Duration) -> bool {
        let is_missed = |n: &Node| {
            n.pods.is_missed() && n.pods.has_answered()
                || n.kernel_is(|k| k.is_missed() && k.is_known_to_answer())
        };
        now > self.heard + self.timers.heartbeat && self.used().any(is_missed)
    }

    fn judge(&mut self, now: Duration) {
        let hears_others = now <= self.heard + self.timers.receive_failure;
        let missed = self
            .nodes
            .values()
            .filter(|n| n.kernel_is(Kernel::is_missed))
            .count();
        // One of two nodes cannot know which is broken, and is better off with its own endpoints either way.
        let misses_most = missed > 1 && missed * 2 >= self.nodes.len();
        if !hears_others && misses_most && self.used().any(|n| n.kernel_is(Kernel::is_lost)) {
            // When its link comes back, this node finds the others one after another.
            self.doubt_until = now + self.timers.silence;
        }
        let is_sure = now >= self.doubt_until;
        for node in self.nodes.values_mut() {
            let Some(kernel) = &mut node.kernel else {
                continue;
            };
            kernel.judge(is_sure, &self.timers, now);
            if node.pods.are_lost() && is_sure && now >= self.deaf_until {
                node.are_pods_left_out |= hears_others;
            }
        }
        if !hears_others && self.used().any(|n| n.pods.are_lost()) {
            self.deaf_until = now + self.timers.silence;
        }
    }

    pub(super) fn verdicts(&self) -> Verdicts {
        let list = |test: fn(&Node) -> bool| {
            let those = self.nodes.iter().filter(|(_, node)| test(node));
            those
                .map(|(name, node)| (name.clone(), node.address))
                .collect()
        };
        Verdicts {
            kernels: list(|node| node.kernel_is(Kernel::is_known_to_answer)),
            pods: list(|node| node.pods.has_answered()),
            unreachable: list(Node::is_unreachable),
        }
    }

    /// The nodes whose pods do not answer.
    pub(super) fn unreached(&self) -> BTreeMap<String, Reach> {
        let mut all = BTreeMap::new();
        for (name, node) in &self.nodes {
            if node.is_unreachable() {
                all.insert(name.clone(), Reach::LeftOut);
            } else if node.pods.is_silent() || node.kernel_is(Kernel::is_lost) {
                all.insert(name.clone(), Reach::Silent);
            }
        }
        all
    }

    /// Whether the pods of any other node answer.
    pub(super) fn reaches_others(&self) -> bool {
        self.used().any(|node| node.pods.answer())
    }

    /// The nodes whose pods the other members should ask too. Those of a dead member they ask anyway.
    pub(super) fn missed(&self) -> BTreeSet<&str> {
        let is_news = |n: &Node| n.pods.is_missed() && !n.kernel_is(|k| k.agent() == Agent::Dead);
        let missed = self.nodes.iter().filter(|(_, node)| is_news(node));
        missed.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether pods are missed that may just have ended.
    pub(super) fn needs_samples(&self) -> bool {
        self.nodes
            .values()
            .any(|n| n.pods.is_missed() && !n.pods.is_silent())
    }
}
