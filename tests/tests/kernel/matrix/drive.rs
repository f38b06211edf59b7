//! Drives the probes: each node gets one request at a time, both nodes are probed in parallel, and all probes that wait for
//! silence run at once.
//!
//! A node distributes connections to its servers in turn, and this turn is shared by all clients. If two sources sent requests in
//! step, each would see only every second server of the turn: of two servers, each source would see one. So nobody else sends
//! requests to a node while a cell is probed. Then a cell sees each of its servers exactly once in a round.
//! The nftables datapath chooses at random, so a cell is probed until all of its servers have answered.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::thread::JoinHandle;

use ferrolb_tests::datapath::Datapath;

use super::probe::{Seen, Transport, answer_timeout, fresh_node_port, fresh_port, probe, silence};
use super::topology::{Place, Topology};

/// The fewest requests of a cell if servers are chosen at random. A wrong server then hides from the four cells of both families and
/// transports in less than one of 10,000 runs.
const AT_RANDOM: usize = 6;

/// One cell, with all that a probe of it needs.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    /// The case and the kind of address, for messages.
    pub(crate) what: String,
    /// Who sends the request.
    pub(crate) source: Place,
    /// The node that handles the request: 0 is A, 1 is B.
    handler: usize,
    /// The transport of the request.
    pub(crate) transport: Transport,
    /// The destination of the request.
    pub(crate) to: SocketAddr,
    /// What the table expects.
    pub(crate) expected: &'static str,
    seen: BTreeSet<Seen>,
}

impl Cell {
    /// Resolves a cell of the table.
    pub(crate) fn new(
        topology: &Topology,
        what: String,
        source: &Place,
        handler: usize,
        (transport, to): (Transport, SocketAddr),
        expected: &'static str,
    ) -> Self {
        let seen = expected
            .split_whitespace()
            .map(|word| seen(topology, word, source, handler, to.is_ipv6()))
            .collect();
        Self {
            what,
            source: source.clone(),
            handler,
            transport,
            to,
            expected,
            seen,
        }
    }

    fn is_silent(&self) -> bool {
        self.seen.contains(&Seen::Silence)
    }

    fn source_port(&self) -> u16 {
        if self.source.is_node() && self.source.handler != self.handler {
            fresh_node_port()
        } else {
            fresh_port()
        }
    }

    /// The differences from the table. Each server that must answer does so once per round. If there is only one, a second
    /// request shows that no other server answers.
    fn differs(&self) -> Option<String> {
        let fewest = match Datapath::current() {
            Datapath::Ipvs => 2,
            Datapath::Nftables => AT_RANDOM,
        };
        let (rounds, timeout) = match self.seen.first() {
            Some(Seen::Answer(..)) => (self.seen.len().max(fewest), answer_timeout()),
            Some(Seen::Silence) => (1, silence()),
            _ => (1, answer_timeout()),
        };
        let mut seen = BTreeSet::new();
        for round in 1..=rounds.max(Datapath::current().tries(self.seen.len())) {
            seen.insert(probe(self.transport, self.source_port(), self.to, timeout));
            if !seen.is_subset(&self.seen) || (round >= rounds && seen == self.seen) {
                break;
            }
        }
        (seen != self.seen).then(|| {
            format!(
                "{}: {:?} {} from {}: expected {} {:?}, saw {seen:?}",
                self.what, self.transport, self.to, self.source.name, self.expected, self.seen
            )
        })
    }
}

fn seen(topology: &Topology, word: &str, source: &Place, handler: usize, six: bool) -> Seen {
    match word {
        "R" => Seen::Refused,
        "D" => Seen::Silence,
        _ => {
            let (name, how) = word.split_at(word.len() - 1);
            let from: IpAddr = match how {
                "K" => source.address(six),
                "M" => topology.masqueraded(handler, topology.place(name), six),
                _ => panic!("{word} is not a cell"),
            };
            Seen::Answer(name.to_owned(), from)
        }
    }
}

/// Probes all cells. Returns the differences, one line each.
pub(crate) fn differences(cells: Vec<Cell>) -> Vec<String> {
    assert!(!cells.is_empty(), "there is nothing to probe");
    let (silent, loud): (Vec<Cell>, Vec<Cell>) = cells.into_iter().partition(Cell::is_silent);
    let (at_a, at_b): (Vec<Cell>, Vec<Cell>) = loud.into_iter().partition(|c| c.handler == 0);
    // `map` on an array is eager: both threads run before the first is awaited.
    let mut lines: Vec<String> = [at_a, at_b]
        .map(in_turn)
        .into_iter()
        .flat_map(end)
        .collect();
    let waiting: Vec<_> = silent.into_iter().map(alone).collect();
    lines.extend(waiting.into_iter().flat_map(end));
    lines
}

/// A thread that probes one cell after another, each in the namespace of its source.
fn in_turn(cells: Vec<Cell>) -> JoinHandle<Vec<String>> {
    let ask = |cell: Cell| {
        let netns = cell.source.netns.clone();
        netns.run(move || cell.differs())
    };
    std::thread::spawn(move || cells.into_iter().filter_map(ask).collect())
}

/// A thread for one cell.
fn alone(cell: Cell) -> JoinHandle<Vec<String>> {
    let netns = cell.source.netns.clone();
    netns.thread(move || cell.differs().into_iter().collect())
}

fn end(thread: JoinHandle<Vec<String>>) -> Vec<String> {
    thread.join().expect("a probe does not panic")
}
