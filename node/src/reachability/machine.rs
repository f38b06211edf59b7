//! Which members' kernels cannot be reached. Pure: the time is an argument, and so is what sends an echo request.
//!
//! ```text
//!              the members declare it dead, and its kernel is silent
//!  reachable ---------------------------------------------------------> unreachable
//!            <---------------------------------------------------------
//!              it is back and has not booted, or its agent is steady,
//!              or its kernel has answered for a minute
//! ```
//!
//! Silence is counted in requests and not in time, so a stall of this node is nobody's silence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_speaker::ownership::timers::Timers;

use crate::agents::Agents;

/// A kernel is silent after so many requests in a row without an answer. The members' verdict stands for half of them.
const MAX_UNANSWERED: u8 = 10;
/// More are not asked at once, so that the requests fit into the socket.
const MAX_MEMBERS_PER_STEP: usize = 32;
/// While a member's agent runs, its kernel is asked at this interval. That shows whether a firewall has begun to drop the requests.
const ROUTINE_INTERVAL: Duration = Duration::from_secs(10);
const ROUTINE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A kernel that answers again may have just booted, and have no pods yet.
const MIN_ANSWERING_TIME: Duration = Duration::from_secs(60);
/// A running agent counts its incarnations one by one. A restart adds the milliseconds since the previous start.
const MAX_STEP_WITHOUT_RESTART: u64 = 100;

/// What the members know about an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agent {
    Settled,
    Starting,
    /// It does not run, and the members still count on its node.
    Away,
    Dead,
}

/// Another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) agent: Agent,
    pub(super) incarnation: u64,
    pub(super) address: IpAddr,
    /// Some of its endpoints. They answer for a node that has lost only the members' network.
    pub(super) endpoints: Vec<IpAddr>,
}

fn runs(agent: Agent) -> bool {
    matches!(agent, Agent::Settled | Agent::Starting)
}

#[derive(Debug)]
struct Kernel {
    member: Member,
    agent_since: Instant,
    /// It answered when it was last known to run. Only then does its silence count.
    is_known_to_answer: bool,
    unanswered: u8,
    answering_since: Option<Instant>,
    next_request: Instant,
    is_unreachable: bool,
    /// Its agent's incarnation when it last became unreachable.
    lost_incarnation: u64,
    /// It cannot have booted if it answers again before this time.
    earliest_boot: Instant,
}

#[derive(Debug)]
pub(super) struct Reachability {
    timers: Timers,
    kernels: BTreeMap<String, Kernel>,
    /// The kernels that answered before this agent started, and that are not among the members yet.
    remembered: Agents,
    /// This node has missed most members lately, and judges none before this time.
    doubt_until: Instant,
    next_step: Instant,
}

impl Reachability {
    pub(super) fn new(timers: Timers, remembered: Agents, now: Instant) -> Self {
        Self {
            timers,
            kernels: BTreeMap::new(),
            remembered,
            doubt_until: now,
            next_step: now,
        }
    }

    pub(super) fn set_members(&mut self, members: &BTreeMap<String, Member>, now: Instant) {
        let is_same = |name: &String, kernel: &mut Kernel| {
            members.get(name).map(|member| member.address) == Some(kernel.member.address)
        };
        self.kernels.retain(is_same);
        for (name, member) in members {
            let kernel = self.kernels.entry(name.clone()).or_insert_with(|| Kernel {
                member: member.clone(),
                agent_since: now,
                is_known_to_answer: self.remembered.remove(name) == Some(member.address),
                unanswered: 0,
                answering_since: None,
                next_request: now,
                is_unreachable: false,
                lost_incarnation: 0,
                earliest_boot: now,
            });
            let before = std::mem::replace(&mut kernel.member, member.clone()).agent;
            if before != member.agent {
                kernel.agent_since = now;
            }
            let step = member.incarnation.abs_diff(kernel.lost_incarnation);
            if runs(member.agent) && step <= MAX_STEP_WITHOUT_RESTART {
                kernel.is_unreachable = false;
            }
            if runs(before) != runs(member.agent) {
                kernel.next_request = now;
                kernel.unanswered = match member.agent {
                    Agent::Dead => MAX_UNANSWERED / 2,
                    _ => 0,
                };
            }
        }
    }

    /// Takes in an echo reply.
    pub(super) fn answered(&mut self, from: IpAddr, now: Instant) {
        let has_it =
            |k: &&mut Kernel| k.member.address == from || k.member.endpoints.contains(&from);
        for kernel in self.kernels.values_mut().filter(has_it) {
            kernel.is_known_to_answer |= kernel.member.address == from;
            kernel.unanswered = 0;
            if now < kernel.earliest_boot {
                kernel.is_unreachable = false;
            }
            kernel.answering_since.get_or_insert(now);
            kernel.next_request = match runs(kernel.member.agent) && !kernel.is_unreachable {
                true => now + ROUTINE_INTERVAL,
                false => now + self.timers.heartbeat * 2,
            };
        }
    }

    /// When [`Reachability::step`] has something to do.
    pub(super) fn next_step(&self) -> Option<Instant> {
        let first = self.kernels.values().map(|k| k.next_request).min()?;
        Some(first.max(self.next_step))
    }

    /// Judges, and sends the requests that are due. `send` returns whether a request has left.
    pub(super) fn step(&mut self, now: Instant, mut send: impl FnMut(IpAddr) -> bool) {
        self.judge(now);
        let pause = self.timers.heartbeat / 2;
        self.next_step = now + pause;
        let mut due = Vec::from_iter(self.kernels.values_mut().filter(|k| k.next_request <= now));
        due.sort_by_key(|k| (k.is_unreachable, runs(k.member.agent), k.next_request));
        for kernel in due.into_iter().take(MAX_MEMBERS_PER_STEP) {
            let Member {
                agent,
                address,
                endpoints,
                ..
            } = &kernel.member;
            let is_silent = kernel.unanswered >= MAX_UNANSWERED;
            kernel.next_request = now
                + match (runs(*agent) && !kernel.is_unreachable, is_silent) {
                    (true, false) => ROUTINE_RETRY_INTERVAL,
                    (true, true) => ROUTINE_INTERVAL,
                    (false, false) => pause,
                    (false, true) if now < kernel.earliest_boot => pause,
                    (false, true) => self.timers.declare,
                };
            let all = [address].into_iter().chain(endpoints);
            let is_sent = all.filter(|to| send(**to)).count() > 0;
            kernel.unanswered = kernel.unanswered.saturating_add(is_sent.into());
        }
    }

    fn judge(&mut self, now: Instant) {
        let is_missed = |k: &&Kernel| !runs(k.member.agent) && k.unanswered > 1;
        let missed = self.kernels.values().filter(is_missed).count();
        // One of two nodes cannot know which is broken, and is better off with its own endpoints either way.
        if missed > 1 && missed * 2 > self.kernels.len() {
            // When its link comes back, this node finds the others one after another.
            self.doubt_until = now + self.timers.silence;
        }
        for kernel in self.kernels.values_mut() {
            let (agent, is_silent) = (kernel.member.agent, kernel.unanswered >= MAX_UNANSWERED);
            if is_silent {
                if kernel.answering_since.is_some() && !kernel.is_unreachable {
                    kernel.earliest_boot = now + self.timers.silence;
                }
                kernel.answering_since = None;
                kernel.is_known_to_answer &= !runs(agent);
            }
            let is_steady =
                agent == Agent::Settled && now >= kernel.agent_since + self.timers.silence;
            let has_answered = |since| now >= since + MIN_ANSWERING_TIME;
            if is_steady || kernel.answering_since.is_some_and(has_answered) {
                kernel.is_unreachable = false;
            }
            let is_lost = agent == Agent::Dead
                && is_silent
                && kernel.is_known_to_answer
                && now >= self.doubt_until;
            if is_lost && !kernel.is_unreachable {
                kernel.is_unreachable = true;
                kernel.lost_incarnation = kernel.member.incarnation;
            }
        }
    }

    pub(super) fn unreachable(&self) -> BTreeSet<String> {
        let all = self.kernels.iter().filter(|(_, k)| k.is_unreachable);
        all.map(|(name, _)| name.clone()).collect()
    }

    /// The kernels whose silence counts, to be remembered.
    pub(super) fn known_to_answer(&self) -> Agents {
        let all = self.kernels.iter().filter(|(_, k)| k.is_known_to_answer);
        all.map(|(name, k)| (name.clone(), k.member.address))
            .collect()
    }
}
