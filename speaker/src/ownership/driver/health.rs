//! Turns the ownership state machine's view of this node and the members into log lines and problems. Makes no decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ownership::Machine;
use crate::ownership::directory::Directory;
use crate::ownership::member::MemberView;
use crate::ownership::message::{NodeName, Status};
use crate::problem::Problem;
use crate::snapshot;

/// How long messages to or from an alive member may be lost before this is reported: some messages are lost on any network.
const PARTITION_REPORT_DELAY: Duration = Duration::from_secs(5);

/// Tracks node liveness and partitions, so that changes can be logged and reported as problems.
#[derive(Debug)]
pub(super) struct Health {
    port: u16,
    /// The longest failover time while this node's liveness timeouts are not extended.
    failover: Duration,
    logged: BTreeMap<NodeName, Status>,
    /// The last logged factor by which other members extend their liveness timeouts for this node.
    multiplier: u8,
    /// Members that are alive but whose messages have not arrived for a while.
    unheard: BTreeSet<NodeName>,
    /// Members that are alive and have not received anything from this node for a while.
    missed_by: BTreeSet<NodeName>,
}

impl Health {
    pub(super) fn new(port: u16, failover: Duration) -> Self {
        Self {
            port,
            failover,
            logged: BTreeMap::new(),
            multiplier: 1,
            unheard: BTreeSet::new(),
            missed_by: BTreeSet::new(),
        }
    }

    /// Records the alive members whose messages from or to this node are lost. Returns true if either set changed.
    pub(super) fn check_partitions(&mut self, machine: &Machine, now: Duration) -> bool {
        let lasts = |since: Duration| now.saturating_sub(since) >= PARTITION_REPORT_DELAY;
        let members = machine.members();
        let named = |since: fn(&MemberView) -> Option<Duration>| -> BTreeSet<NodeName> {
            let lost = members.iter().filter(|m| since(m).is_some_and(lasts));
            lost.map(|m| m.node.clone()).collect()
        };
        let (unheard, missed_by) = (named(|m| m.unheard), named(|m| m.misses_me));
        let changed = unheard != self.unheard || missed_by != self.missed_by;
        self.unheard = unheard;
        self.missed_by = missed_by;
        changed
    }

    /// Logs which members came and went.
    pub(super) fn log_members(&mut self, machine: &Machine, members: &Directory) {
        self.logged
            .retain(|name, _| members.all().contains_key(name));
        for member in machine.members() {
            let before = self.logged.insert(member.node.clone(), member.status);
            if member.node == *machine.me() || before == Some(member.status) {
                continue;
            }
            let what = match (before, member.status) {
                (_, Status::Alive) => "is alive",
                (Some(Status::Alive), Status::Held) => {
                    "has stopped its agent and keeps its VIPs for a few seconds"
                }
                (Some(Status::Alive | Status::Held), Status::Dead) => {
                    "is dead; other nodes take over its VIPs"
                }
                _ => continue,
            };
            tracing::info!(member = %member.node, "a member {what}");
        }
    }

    /// Logs when this node's main loop starts to stall often, when the stalls get worse, and when they end.
    pub(super) fn log_multiplier(&mut self, machine: &Machine) {
        let before = std::mem::replace(&mut self.multiplier, machine.multiplier());
        if before == self.multiplier || (1 < self.multiplier && self.multiplier < before) {
            return;
        }
        match self.slow(machine) {
            Some(problem) => tracing::warn!("{}: {problem}", problem.object()),
            None => tracing::info!(
                "this node has not stalled for a minute, so the other members use their normal timeouts for it again"
            ),
        }
    }

    /// The membership problems, in status order. Members in `dropped` are not reported as unreachable: their datagrams arrive, and the
    /// reason for rejecting them is reported elsewhere.
    pub(super) fn problems(
        &self,
        machine: &Machine,
        is_bound: bool,
        dropped: &BTreeSet<&NodeName>,
        old_key: Option<Problem>,
    ) -> Vec<Problem> {
        let (node, port) = (|| machine.me().to_string(), self.port);
        let mut problems = Vec::from_iter(self.slow(machine));
        problems.extend(machine.leaps().map(|leap| Problem::Leap {
            member: leap.by.to_string(),
            field: leap.what.to_string(),
            said: leap.said,
            bound: leap.bound,
        }));
        let mut peers = machine.members();
        peers.retain(|m| m.node != *machine.me());
        let silent =
            |m: &MemberView| matches!(m.status, Status::Unknown | Status::Dead) || !m.speaks;
        let waited = machine.is_settled() && is_bound;
        let unheard = names(self.unheard.iter().filter(|m| !dropped.contains(m)));
        if !peers.is_empty() && peers.iter().all(silent) && waited && dropped.is_empty() {
            problems.push(Problem::Alone {
                node: node(),
                members: names(peers.iter().map(|m| &m.node)),
                port,
            });
        } else if !unheard.is_empty() {
            problems.push(Problem::Apart {
                node: node(),
                members: unheard,
                port,
            });
        }
        if !self.missed_by.is_empty() {
            problems.push(Problem::Missed {
                node: node(),
                members: names(self.missed_by.iter()),
                port,
            });
        }
        problems.extend(old_key);
        if machine.cannot_send() {
            problems.push(Problem::Mute { node: node(), port });
        }
        if machine.cannot_receive() {
            problems.push(Problem::Deaf { node: node() });
        }
        problems
    }

    /// A `Slow` problem if this node's loop is often late.
    fn slow(&self, machine: &Machine) -> Option<Problem> {
        let multiplier = machine.multiplier();
        let failover = self.failover * u32::from(multiplier);
        (multiplier > 1).then(|| Problem::Slow {
            node: machine.me().to_string(),
            multiplier,
            failover_ms: u64::try_from(failover.as_millis()).unwrap_or(u64::MAX),
        })
    }
}

fn names<'a>(members: impl Iterator<Item = &'a NodeName>) -> Vec<String> {
    members.map(ToString::to_string).collect()
}

impl From<Status> for snapshot::Status {
    fn from(status: Status) -> Self {
        match status {
            Status::Unknown => Self::Unknown,
            Status::Alive => Self::Alive,
            Status::Held => Self::Held,
            Status::Dead => Self::Dead,
        }
    }
}
