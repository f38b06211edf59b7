//! Whether the kernel of another member answers. Pure.
//!
//! ```text
//!              the members declare it dead, and its kernel is silent
//!  reachable ---------------------------------------------------------> unreachable
//!            <---------------------------------------------------------
//!              it is back and has not booted, or its agent is steady or has a pod that answers,
//!              or its kernel has answered for a minute
//! ```

use std::time::Duration;

use crate::ownership::timers::Timers;

/// A kernel is silent after so many requests in a row without an answer. The members' verdict stands for half of them.
const MAX_UNANSWERED: u8 = 10;
/// While a member's agent runs, its kernel is asked at this interval. That shows whether a firewall has begun to drop the requests.
const ROUTINE_INTERVAL: Duration = Duration::from_secs(10);
const ROUTINE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A kernel that answers again may have just booted, and have no pods yet.
const MIN_ANSWERING_TIME: Duration = Duration::from_secs(60);
/// A running agent counts its incarnations one by one. A restart adds the milliseconds since the previous start.
const MAX_STEP_WITHOUT_RESTART: u64 = 100;

/// What the members know about an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Agent {
    Settled,
    Starting,
    /// It does not run, and the members still count on its node.
    #[default]
    Away,
    Dead,
}

impl Agent {
    fn runs(self) -> bool {
        matches!(self, Self::Settled | Self::Starting)
    }
}

#[derive(Debug, Default)]
pub(super) struct Kernel {
    agent: Agent,
    agent_since: Duration,
    incarnation: u64,
    /// It answered when it was last known to run. Only then does its silence count.
    is_known_to_answer: bool,
    unanswered: u8,
    answering_since: Option<Duration>,
    next_request: Duration,
    is_unreachable: bool,
    /// Its agent's incarnation when it last became unreachable.
    lost_incarnation: u64,
    /// It cannot have booted if it answers again before this time.
    earliest_boot: Duration,
}

impl Kernel {
    /// From what the previous agent knew. That may be old, so any answer before `first_answer_by` ends its verdict.
    pub(super) fn new(
        is_known_to_answer: bool,
        is_unreachable: bool,
        first_answer_by: Duration,
    ) -> Self {
        Self {
            is_known_to_answer,
            is_unreachable: is_unreachable && is_known_to_answer,
            earliest_boot: first_answer_by,
            ..Self::default()
        }
    }

    pub(super) fn agent(&self) -> Agent {
        self.agent
    }

    pub(super) fn set_agent(&mut self, agent: Agent, incarnation: u64, now: Duration) {
        if self.agent != agent {
            self.agent_since = now;
        }
        if agent.runs() && incarnation.abs_diff(self.lost_incarnation) <= MAX_STEP_WITHOUT_RESTART {
            self.is_unreachable = false;
        }
        if self.agent.runs() != agent.runs() {
            self.next_request = now;
            self.unanswered = match agent {
                Agent::Dead => MAX_UNANSWERED / 2,
                _ => 0,
            };
        }
        self.agent = agent;
        self.incarnation = incarnation;
    }

    /// Takes in an answer from the member's own address, or else from one of its pods.
    pub(super) fn answered(&mut self, is_itself: bool, timers: &Timers, now: Duration) {
        self.is_known_to_answer |= is_itself;
        self.unanswered = 0;
        if now < self.earliest_boot {
            self.is_unreachable = false;
        }
        self.answering_since.get_or_insert(now);
        self.next_request = if self.is_routine() {
            now + ROUTINE_INTERVAL
        } else {
            now + timers.heartbeat * 2
        };
    }

    /// A pod answers beside a settled agent, so the node has got further than a boot.
    pub(super) fn pod_answered(&mut self) {
        if self.agent == Agent::Settled {
            self.is_unreachable = false;
        }
    }

    pub(super) fn is_routine(&self) -> bool {
        self.agent.runs() && !self.is_unreachable
    }

    pub(super) fn next_request(&self) -> Duration {
        self.next_request
    }

    /// A request was due. One that could not leave is nobody's silence.
    pub(super) fn asked(&mut self, is_sent: bool, timers: &Timers, now: Duration) {
        let pause = match (self.is_routine(), self.unanswered >= MAX_UNANSWERED) {
            (true, false) => ROUTINE_RETRY_INTERVAL,
            (true, true) => ROUTINE_INTERVAL,
            (false, true) if now >= self.earliest_boot => timers.declare,
            (false, _) => timers.heartbeat / 2,
        };
        self.next_request = now + pause;
        self.unanswered = self.unanswered.saturating_add(is_sent.into());
    }

    pub(super) fn is_missed(&self) -> bool {
        !self.agent.runs() && self.unanswered > 1
    }

    /// Whether it is unreachable, unless the fault is on this node.
    pub(super) fn is_lost(&self) -> bool {
        self.agent == Agent::Dead && self.unanswered >= MAX_UNANSWERED && self.is_known_to_answer
    }

    /// `is_sure`: the fault is not on this node.
    pub(super) fn judge(&mut self, is_sure: bool, timers: &Timers, now: Duration) {
        if self.unanswered >= MAX_UNANSWERED {
            if self.answering_since.is_some() && !self.is_unreachable {
                self.earliest_boot = now + timers.silence;
            }
            self.answering_since = None;
            self.is_known_to_answer &= !self.agent.runs();
        }
        let is_steady = self.agent == Agent::Settled && now >= self.agent_since + timers.silence;
        let has_answered = |since| now >= since + MIN_ANSWERING_TIME;
        if is_steady || self.answering_since.is_some_and(has_answered) {
            self.is_unreachable = false;
        }
        if self.is_lost() && is_sure && !self.is_unreachable {
            self.is_unreachable = true;
            self.lost_incarnation = self.incarnation;
        }
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    pub(super) fn is_known_to_answer(&self) -> bool {
        self.is_known_to_answer
    }
}
