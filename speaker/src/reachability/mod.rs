//! Whether another node can be reached, which is not the same as whether its agent runs. This is the one verdict for the ranking, both
//! datapaths and direct forwarding. docs/design/verdicts.md has the rules.
//!
//! `kernel` and `pods` count the answers of one node, `machine` judges all nodes, and [`Prober`] connects that to the speaker.

mod kernel;
mod machine;
mod pods;
mod request;
mod samples;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use self::kernel::Agent;
pub(crate) use self::machine::Reach;
use self::machine::{Member, Reachability};
pub(crate) use self::request::Request;
use self::samples::Sample;
use crate::member_report::{Reports, node_bit};
use crate::ownership::driver::Ownership;
use crate::ownership::message::Status;
use crate::ownership::timers::Timers;
use crate::state::State;

/// Choosing the samples reads all endpoints. After a change it is done at this interval at most, unless a verdict depends on it.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// What this node has found out about the members. Each list has their names and addresses. Internal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdicts {
    /// Their kernels answer pings, so their silence counts.
    pub kernels: BTreeMap<String, IpAddr>,
    /// The same for their pods.
    pub pods: BTreeMap<String, IpAddr>,
    /// Their endpoints are to be left out.
    pub unreachable: BTreeMap<String, IpAddr>,
}

/// Asks the members' kernels and pods, and publishes the verdicts.
#[derive(Debug)]
pub(crate) struct Prober {
    machine: Reachability,
    timers: Timers,
    verdicts: watch::Sender<Verdicts>,
    /// Where the answer to a SYN goes.
    answers: mpsc::Sender<Request>,
    samples: BTreeMap<String, Vec<Sample>>,
    /// When the samples were chosen, and from which [`State::version`].
    sampled: Option<(Duration, u64)>,
    /// The nodes whose pods other members miss, as by [`node_bit`].
    missed_by_others: u64,
    are_members_stale: bool,
    has_news: bool,
    next_question: Duration,
}

impl Prober {
    /// `verdicts` holds those of the previous agent.
    pub(crate) fn new(
        me: &str,
        timers: Timers,
        verdicts: watch::Sender<Verdicts>,
        answers: mpsc::Sender<Request>,
    ) -> Self {
        let remembered = verdicts.borrow().clone();
        Self {
            machine: Reachability::new(me, timers.clone(), remembered),
            timers,
            verdicts,
            answers,
            samples: BTreeMap::new(),
            sampled: None,
            missed_by_others: 0,
            are_members_stale: true,
            has_news: false,
            next_question: Duration::ZERO,
        }
    }

    pub(crate) fn members_changed(&mut self) {
        self.are_members_stale = true;
    }

    pub(crate) fn set_reports(&mut self, reports: &Reports) {
        let missed = reports.values().fold(0, |all, report| all | report.missed);
        let news = missed ^ self.missed_by_others;
        self.missed_by_others = missed;
        self.machine.set_reports(
            |node| news & node_bit(node) != 0,
            |node| {
                reports
                    .get(node)
                    .is_some_and(|report| report.misses_own_pods)
            },
        );
        self.has_news = true;
    }

    pub(crate) fn heard(&mut self, at: Duration) {
        self.machine.heard(at);
    }

    pub(crate) fn answered(&mut self, request: Request, now: Duration) {
        self.machine.answered(request, now);
        self.has_news = true;
    }

    /// Chooses the samples again if that is due. The state must be complete.
    pub(crate) fn follow(&mut self, state: &State, now: Duration) {
        let is_due = |(at, version)| {
            let is_needed = || now >= at + self.timers.heartbeat && self.machine.needs_samples();
            version != state.version() && (now >= at + MIN_SAMPLE_INTERVAL || is_needed())
        };
        if self.sampled.is_none_or(is_due) {
            self.samples = samples::choose(state);
            self.sampled = Some((now, state.version()));
            self.are_members_stale = true;
        }
    }

    /// Sends what is due. Returns whether a verdict may have changed.
    pub(crate) fn step(&mut self, ownership: &Ownership, now: Duration) -> bool {
        if self.sampled.is_none() {
            return false;
        }
        if std::mem::take(&mut self.are_members_stale) {
            self.machine.set_members(&self.members(ownership), now);
            self.has_news = true;
        }
        if self.machine.next_step().is_some_and(|at| at <= now) {
            self.machine.step(now, |member, request| match request {
                _ if !ownership.may_ask(member) => false,
                Request::Ping(to) => ownership.ping(to),
                Request::Syn(to) => {
                    let answer = tokio::time::timeout(
                        self.timers.declare,
                        ferrolb_host::tcp::answers_syn(to),
                    );
                    let answers = self.answers.clone();
                    tokio::spawn(async move {
                        if answer.await == Ok(true) {
                            let _ = answers.send(request).await;
                        }
                    });
                    true
                }
            });
            self.has_news = true;
        }
        if !std::mem::take(&mut self.has_news) {
            return false;
        }
        let verdicts = self.machine.verdicts();
        if *self.verdicts.borrow() != verdicts {
            self.verdicts.send_replace(verdicts);
        }
        true
    }

    /// A node that is alone has nobody to compare itself with, and asks nobody.
    fn members(&self, ownership: &Ownership) -> BTreeMap<String, Member> {
        let (machine, directory) = (ownership.machine(), ownership.view().members());
        let all = machine.members().into_iter().filter_map(|m| {
            let member = Member {
                agent: match m.status {
                    Status::Alive if m.settled => Agent::Settled,
                    Status::Alive => Agent::Starting,
                    Status::Held => Agent::Away,
                    Status::Unknown if !machine.is_settled() => Agent::Away,
                    Status::Unknown | Status::Dead => Agent::Dead,
                },
                incarnation: m.incarnation,
                address: directory
                    .address(&m.node)
                    .filter(|_| directory.has_peers())?,
                samples: self
                    .samples
                    .get(m.node.as_str())
                    .cloned()
                    .unwrap_or_default(),
            };
            Some((m.node.to_string(), member))
        });
        all.collect()
    }

    /// Whether to ask the gateways for an answer now.
    pub(crate) fn asks_hosts(&mut self, now: Duration) -> bool {
        let is_due = now >= self.next_question && self.machine.needs_answer(now);
        if is_due {
            self.next_question = now + self.timers.suspect;
        }
        is_due
    }

    /// When [`Prober::step`] has work that cannot wait for the next heartbeat.
    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        if self.are_members_stale && self.sampled.is_some() {
            return Some(Duration::ZERO);
        }
        self.machine
            .next_step()
            .filter(|_| !self.machine.is_routine())
    }

    pub(crate) fn unreached(&self) -> BTreeMap<String, Reach> {
        self.machine.unreached()
    }

    pub(crate) fn reaches_others(&self) -> bool {
        self.machine.reaches_others()
    }

    pub(crate) fn missed(&self) -> impl Iterator<Item = &str> {
        self.machine.missed().into_iter()
    }
}
