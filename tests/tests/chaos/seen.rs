//! What clients and an administrator saw during a run.

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::ops::Range;

use ferrolb_tests::attempts::Transport;

use crate::clock::Millis;
use crate::history::Service;
use crate::problem::Problem;
use crate::world::Pod;

/// An attempt without an answer has failed after this time, just before a client would repeat its SYN.
pub(crate) const PATIENCE: Millis = 900;
/// The time between two ARP requests for an address.
pub(crate) const ARP_PACE: Millis = 400;

/// The way that a connection took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Path {
    pub(crate) pod: Pod,
    /// The node that translates it, and so has its state.
    pub(crate) node: u8,
}

/// A new connection or flow.
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) at: Millis,
    pub(crate) service: Service,
    pub(crate) transport: Transport,
    pub(crate) client: SocketAddrV4,
    /// The client source IP is one of the few that connect repeatedly.
    pub(crate) is_returning_client: bool,
    pub(crate) outcome: Result<Path, ErrorKind>,
}

/// A TCP connection that the client keeps open.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) opened: Millis,
    pub(crate) service: Service,
    pub(crate) path: Path,
    pub(crate) last_answer: Millis,
    pub(crate) broken: Option<(Millis, ErrorKind)>,
}

/// An ARP request, and the nodes that answered before the next one.
#[derive(Debug, Clone)]
pub(crate) struct Question {
    pub(crate) at: Millis,
    pub(crate) service: Service,
    pub(crate) nodes: BTreeSet<u8>,
}

/// The problems in the statuses of all agents that ran, which were at least one.
#[derive(Debug, Clone)]
pub(crate) struct Look {
    pub(crate) at: Millis,
    pub(crate) problems: Vec<Problem>,
}

/// What a node's kernel holds, a line for each thing.
#[derive(Debug, Clone)]
pub(crate) struct Kernels {
    pub(crate) at: Millis,
    pub(crate) node: u8,
    pub(crate) healed: BTreeSet<String>,
    pub(crate) fresh: BTreeSet<String>,
}

impl fmt::Display for Kernels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [more, less] = [
            self.healed.difference(&self.fresh),
            self.fresh.difference(&self.healed),
        ]
        .map(|lines| {
            format!(
                "{} lines {:?}",
                lines.clone().count(),
                Vec::from_iter(lines.take(3))
            )
        });
        write!(
            f,
            "unlike a fresh one, the kernel of node-{} has {more} and lacks {less}",
            self.node
        )
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) connections: Vec<Connection>,
    pub(crate) questions: Vec<Question>,
    pub(crate) looks: Vec<Look>,
    pub(crate) kernels: Vec<Kernels>,
    /// The periods in which this machine did not let the clients run.
    pub(crate) stalls: Vec<Range<Millis>>,
    /// The factor by which `FERROLB_SLOW` stretched the run's clock.
    pub(crate) slowness: i64,
}

impl Seen {
    /// The latest ARP request for a Service's VIP, up to `at`, that got a reply.
    pub(crate) fn last_arp_reply(&self, service: Service, at: Millis) -> Option<&Question> {
        self.questions
            .iter()
            .rfind(|q| q.at <= at && q.service == service && !q.nodes.is_empty())
    }

    /// Whether `node` was among the last to answer ARP for a Service's VIP, up to `at`.
    pub(crate) fn was_announcer(&self, node: u8, service: Service, at: Millis) -> bool {
        self.last_arp_reply(service, at)
            .is_some_and(|q| q.nodes.contains(&node))
    }
}
