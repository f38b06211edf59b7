//! Which Services lose their new connections, and where. Pure: it takes what the kernel has counted, and the time. It only reports.
//!
//! ```text
//! client ──> attempts ──filters──> passed ──> endpoint ──answer──> this node ──> client
//!                └─── on this node ───┘└──── beyond it ────────────────┘└─ way back ─┘
//!                  counters of rules              conntrack
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Protocol;

use crate::kernel::{Attempts, EndpointOutcomes};
use crate::plan::FrontKey;

mod counters;
mod finding;
#[cfg(test)]
mod tests;

pub(crate) use counters::Counters;
pub(crate) use finding::{Finding, describe, findings};

/// So many lost connections are no coincidence.
const MIN_LOST: u64 = 5;
/// A loss is shown for so long after the last attempt.
const MAX_SHOWN_AGE: Duration = Duration::from_secs(5 * 60);
/// It is remembered for longer, so that a job that is denied every hour raises no new alarm each time.
const MAX_REMEMBERED_AGE: Duration = Duration::from_secs(25 * 3600);
/// A NetworkPolicy, or a port scan, looks like a fault and never ends.
const MAX_ALARM_TIME: Duration = Duration::from_secs(3600);

/// Where connections are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leg {
    /// The first packet does not leave this node, or does not reach its own endpoint.
    Node,
    /// It is sent on, and no answer comes.
    Beyond,
    /// The answer comes, and the client does not react.
    Back,
}

/// How serious a loss is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Too few connections have tried to be sure.
    Few,
    /// It may be meant: it has lasted for long, or the Service has never answered a datagram.
    Note,
    /// A problem.
    Alarm,
}

/// What is reported of a Service that loses connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// How serious it is.
    pub severity: Severity,
    /// Where they are lost.
    pub legs: BTreeSet<Leg>,
    /// The facts, and their likely causes.
    pub text: String,
}

/// A virtual server, a leg, and the endpoint at which that leg begins or ends. A filter hides the endpoint.
type Path = (FrontKey, Leg, Option<SocketAddr>);

/// The attempts on a path since they began to fail.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Streak {
    lost: u64,
    attempts: u64,
    last: Instant,
    /// For [`Leg::Node`]: the endpoints for which connections have left meanwhile.
    reached: BTreeSet<SocketAddr>,
}

impl Leg {
    /// The word for it in a metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Beyond => "beyond",
            Self::Back => "return",
        }
    }

    /// On this node all endpoints count together, so the loss of one in three must show.
    fn is_failing(self, lost: u64, attempts: u64) -> bool {
        match self {
            Self::Node => lost > attempts / 4,
            Self::Beyond | Self::Back => lost > attempts / 2,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    streaks: BTreeMap<Path, Streak>,
    /// Since when each Service has lost enough for an alarm, without a time in which all was well.
    since: BTreeMap<ObjectKey, Instant>,
    /// The virtual servers for UDP that have answered.
    answering: BTreeSet<FrontKey>,
}

impl Losses {
    /// Takes in what has happened since the last call.
    pub(crate) fn observe(
        &mut self,
        attempts: &BTreeMap<FrontKey, Attempts>,
        outcomes: &EndpointOutcomes,
        now: Instant,
    ) {
        let mut tracked = BTreeMap::<FrontKey, u64>::new();
        for (&(server, endpoint), one) in outcomes {
            let answered = one.half_open + one.completed;
            let all = one.unanswered + answered;
            *tracked.entry(server).or_default() += all;
            self.count(
                (server, Leg::Beyond, Some(endpoint)),
                one.unanswered,
                all,
                now,
            );
            self.count(
                (server, Leg::Back, Some(endpoint)),
                one.half_open,
                answered,
                now,
            );
            if server.2 == Protocol::Udp && answered > 0 {
                self.answering.insert(server);
            }
        }
        for (server, one) in attempts {
            // A dump of the counters may miss one while others come and go.
            let passed = one.passed.max(tracked.get(server).copied().unwrap_or(0));
            let lost = one.reached.saturating_sub(passed);
            self.count((*server, Leg::Node, None), lost, one.reached, now);
        }
        for (server, endpoint) in outcomes.keys() {
            if let Some(streak) = self.streaks.get_mut(&(*server, Leg::Node, None)) {
                streak.reached.insert(*endpoint);
            }
        }
    }

    fn count(&mut self, path: Path, lost: u64, attempts: u64, now: Instant) {
        if attempts == 0 {
            return;
        }
        let (leg, before) = (path.1, self.streaks.remove(&path));
        let before = before.unwrap_or(Streak {
            lost: 0,
            attempts: 0,
            last: now,
            reached: BTreeSet::new(),
        });
        // After a total loss, one success shows the cure. After a partial one, it may be luck.
        let is_telling = attempts >= MIN_LOST || before.lost == before.attempts;
        let streak = Streak {
            lost: before.lost + lost,
            attempts: before.attempts + attempts,
            last: now,
            ..before
        };
        let is_cured = is_telling && !leg.is_failing(lost, attempts);
        if !is_cured && leg.is_failing(streak.lost, streak.attempts) {
            self.streaks.insert(path, streak);
        }
    }
}
