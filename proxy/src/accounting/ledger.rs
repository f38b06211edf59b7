//! Aggregates conntrack entries into traffic and connection outcomes for each virtual server. Pure.
//!
//! The ledger stores about ten bytes per open connection, and no counters. The traffic between two dumps (listings) is the difference of
//! two sums over the same connections, each of which has either ended or is dumped again.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;

use crate::config::Kind;
use crate::datapath::kernel::EndpointOutcomes;
use crate::linux::Traffic;
use crate::linux::conntrack::{Entry, Filter, Phase};
use crate::linux::ipvs::VirtualServerId;

/// The limit on destination and endpoint pairs tracked between two accounting readings. Other programs' rules may DNAT any destination.
const MAX_OUTCOMES: usize = 100_000;
/// A connection counts as lost when its handshake has been pending for this long.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// A conntrack entry this many seconds old proves that its SYN has gone unanswered for `MAX_WAIT`. The extra second allows for rounding.
const OVERDUE_SECONDS: u32 = 2;

/// The key of a connection: conntrack's ID, which is only a 32-bit hash, and the client's port. Byte arrays avoid padding.
type Id = ([u8; 4], [u8; 2]);
type Sums = BTreeMap<VirtualServerId, Traffic>;

/// Whether and how a connection has been counted in the connection outcome statistics, for example as lost or completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The connection counts as neither lost nor completed yet, because the endpoint's reply may still be in flight.
    Undecided,
    Lost,
    Completed,
    /// The connection began before the first conntrack dump, or on another node.
    NotNew,
}

/// The traffic accounting state of one open connection that a conntrack dump has shown.
#[derive(Debug, Clone, Copy)]
struct Listed {
    verdict: Verdict,
    /// The sequence number of the last conntrack dump that contained the connection.
    listing: u8,
    /// The lowest byte of the connection's reply packet count, which is enough to notice new replies.
    answers: u8,
}

#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) traffic: Sums,
    pub(super) outcomes: EndpointOutcomes,
}

#[derive(Debug)]
pub(super) struct Ledger {
    datapath: Kind,
    added: Totals,
    open: HashMap<Id, Listed>,
    /// When each connection whose outcome (lost or completed) is still unknown first appeared in a conntrack dump.
    waiting: HashMap<Id, Instant>,
    /// The sequence number of the conntrack dump that is running, or comes next.
    listing: u8,
    /// The summed traffic counters of all connections in the previous conntrack dump, as that dump showed them. `None`
    /// before the first dump has ended.
    known_before: Option<Sums>,
    /// The summed traffic counters of the connections that were in the previous conntrack dump, as since updated by a
    /// destroy event or by the current dump.
    known_now: Sums,
    /// The traffic of the current conntrack dump's connections.
    listed: Sums,
    /// The final traffic of the connections that were in the current conntrack dump, and ended while it ran.
    listed_and_ended: Sums,
}

fn id(entry: &Entry) -> Id {
    (
        entry.id.to_ne_bytes(),
        entry.flow.client.port().to_ne_bytes(),
    )
}

fn add(sums: &mut Sums, id: VirtualServerId, traffic: Traffic) {
    let sum = sums.entry(id).or_default();
    *sum = sum.and(traffic);
}

/// Adds a connection's traffic to its virtual server's sum. Replies count only after the client has completed the handshake.
fn add_entry(sums: &mut Sums, entry: &Entry, connections: u64) {
    let mut traffic = Traffic {
        connections,
        ..entry.traffic
    };
    if entry.phase == Phase::HalfOpen {
        traffic.packets_out = 0;
        traffic.bytes_out = 0;
    }
    let (addr, port, protocol) = entry.front();
    add(
        sums,
        VirtualServerId::Address {
            addr,
            port,
            protocol,
        },
        traffic,
    );
}

impl Ledger {
    pub(super) fn new(datapath: Kind) -> Self {
        Self {
            datapath,
            added: Totals::default(),
            open: HashMap::new(),
            waiting: HashMap::new(),
            listing: 0,
            known_before: None,
            known_now: Sums::new(),
            listed: Sums::new(),
            listed_and_ended: Sums::new(),
        }
    }

    /// The conntrack filter for the connections that the datapath translates.
    pub(super) fn filter(&self) -> Filter<'static> {
        match self.datapath {
            Kind::Ipvs => Filter::Translated,
            Kind::Nftables => Filter::Dnat,
        }
    }

    /// Records the final traffic and the outcome of a connection that has ended.
    pub(super) fn end(&mut self, entry: &Entry) {
        if !self.filter().admits(entry) {
            return;
        }
        let before = self.open.remove(&id(entry));
        match before {
            None => add_entry(&mut self.added.traffic, entry, 1),
            Some(before) if before.listing == self.listing => {
                add_entry(&mut self.listed_and_ended, entry, 0)
            }
            Some(_) => add_entry(&mut self.known_now, entry, 0),
        }
        self.update_verdict(entry, before.map(|before| before.verdict), true);
    }

    /// Records an open connection from a conntrack dump. Connections in the first dump predate this agent and do not count as new.
    /// `syn_timeout` is conntrack's timeout for an unanswered SYN, in seconds.
    pub(super) fn list(&mut self, entry: &Entry, syn_timeout: Option<u32>, now: Instant) {
        let (id, answers) = (id(entry), entry.traffic.packets_out as u8);
        let before = match self.open.get(&id) {
            Some(before) if before.listing == self.listing => return,
            Some(before) => {
                add_entry(&mut self.known_now, entry, 0);
                // Count a long-lived UDP flow as a success again after each new reply, which proves the endpoint's
                // health as well as a new flow does.
                let is_answered_again =
                    entry.protocol == Protocol::Udp && before.answers != answers;
                Some(before.verdict).filter(|_| !is_answered_again)
            }
            None if self.known_before.is_none() => Some(Verdict::NotNew),
            None => {
                add_entry(&mut self.added.traffic, entry, 1);
                None
            }
        };
        add_entry(&mut self.listed, entry, 0);
        let is_syn = entry.protocol == Protocol::Tcp && entry.phase == Phase::Unanswered;
        let is_overdue = is_syn
            && syn_timeout.is_some_and(|all| all.saturating_sub(entry.expires) >= OVERDUE_SECONDS)
            || self
                .waiting
                .get(&id)
                .is_some_and(|since| now >= *since + MAX_WAIT);
        let verdict = self.update_verdict(entry, before, is_overdue);
        if verdict == Verdict::Undecided {
            self.waiting.entry(id).or_insert(now);
        }
        let listing = self.listing;
        self.open.insert(
            id,
            Listed {
                verdict,
                listing,
                answers,
            },
        );
    }

    /// Ends a conntrack dump, and adds the traffic since the previous dump to the totals. Pass all pending destroy events to `end` first. A
    /// missed event undercounts only its own virtual server's traffic between these two dumps.
    pub(super) fn finish_listing(&mut self) {
        for (id, before) in self.known_before.take().unwrap_or_default() {
            let now = self.known_now.get(&id).copied().unwrap_or_default();
            add(&mut self.added.traffic, id, now.saturating_sub(before));
        }
        self.known_before = Some(std::mem::take(&mut self.listed));
        self.known_now = std::mem::take(&mut self.listed_and_ended);
        self.open.retain(|_, one| one.listing == self.listing);
        let is_undecided = |one: &Listed| one.verdict == Verdict::Undecided;
        self.waiting
            .retain(|id, _| self.open.get(id).is_some_and(is_undecided));
        self.waiting.shrink_to_fit();
        self.listing = self.listing.wrapping_add(1);
    }

    /// Returns a connection's current verdict (such as lost or completed), and counts the outcome if the verdict has changed.
    fn update_verdict(
        &mut self,
        entry: &Entry,
        before: Option<Verdict>,
        is_overdue: bool,
    ) -> Verdict {
        let verdict = match (before, entry.phase) {
            (Some(settled @ (Verdict::Completed | Verdict::NotNew)), _) => return settled,
            (_, Phase::PickedUp) => return Verdict::NotNew,
            (_, Phase::Open | Phase::HalfClosed | Phase::Ended) => Verdict::Completed,
            (Some(Verdict::Lost), _) => return Verdict::Lost,
            _ if is_overdue => Verdict::Lost,
            _ => return Verdict::Undecided,
        };
        let outcomes = self
            .added
            .outcomes
            .entry((entry.front(), entry.flow.endpoint))
            .or_default();
        match entry.phase {
            Phase::Unanswered => outcomes.unanswered += 1,
            Phase::HalfOpen => outcomes.half_open += 1,
            _ => outcomes.completed += 1,
        }
        verdict
    }

    /// Moves the traffic and connection outcome counts since the last call into `totals`.
    pub(super) fn add_to(&mut self, totals: &mut Totals) {
        self.open.shrink_to(self.open.len() * 2);
        let added = std::mem::take(&mut self.added);
        // Only the nftables datapath takes its traffic totals from conntrack. IPVS has its own counters.
        if self.datapath == Kind::Nftables {
            for (id, traffic) in added.traffic {
                add(&mut totals.traffic, id, traffic);
            }
        }
        let room = MAX_OUTCOMES.saturating_sub(totals.outcomes.len());
        for (path, outcomes) in added.outcomes.into_iter().take(room) {
            let sum = totals.outcomes.entry(path).or_default();
            sum.unanswered += outcomes.unanswered;
            sum.half_open += outcomes.half_open;
            sum.completed += outcomes.completed;
        }
    }
}

#[cfg(test)]
mod tests {
    use Phase::{HalfOpen, Open, PickedUp, Unanswered};

    use super::*;

    fn at(port: u16, phase: Phase) -> Entry {
        Entry::example(
            ([10, 96, 0, 1].into(), 80, Protocol::Tcp),
            ([192, 0, 2, 9], port).into(),
            phase,
        )
    }

    fn carried(port: u16, packets: u64) -> Entry {
        let mut entry = at(port, Open);
        entry.traffic.packets_out = packets;
        entry
    }

    struct Node {
        ledger: Ledger,
        totals: Totals,
        now: Instant,
    }

    impl Node {
        fn new(datapath: Kind) -> Self {
            Self {
                ledger: Ledger::new(datapath),
                totals: Totals::default(),
                now: Instant::now(),
            }
        }

        /// Simulates a dump during which `ended` end. Returns the counts of unanswered, half-open and completed connections.
        fn list(&mut self, all: &[Entry], ended: &[Entry]) -> [u64; 3] {
            self.now += MAX_WAIT / 2;
            all.iter()
                .for_each(|entry| self.ledger.list(entry, Some(120), self.now));
            ended.iter().for_each(|entry| self.ledger.end(entry));
            self.ledger.finish_listing();
            self.ledger.add_to(&mut self.totals);
            let outcomes = self
                .totals
                .outcomes
                .pop_first()
                .map(|(_, one)| one)
                .unwrap_or_default();
            [outcomes.unanswered, outcomes.half_open, outcomes.completed]
        }

        fn sum(&self) -> Option<(u64, u64)> {
            self.totals
                .traffic
                .values()
                .next()
                .map(|sum| (sum.connections, sum.packets_out))
        }
    }

    #[test]
    fn each_connection_and_packet_counts_once_whether_it_is_listed_ends_or_both() {
        let mut node = Node::new(Kind::Nftables);
        node.list(&[carried(1, 1000)], &[]);
        assert_eq!(node.sum(), None, "that was before the start");
        node.list(
            &[
                carried(1, 1001),
                carried(3, 100),
                carried(3, 100),
                carried(4, 5),
            ],
            &[carried(2, 10)],
        );
        assert_eq!(node.sum(), Some((3, 116)));
        node.list(
            &[carried(1, 1001), carried(4, 5)],
            &[carried(3, 102), carried(1, 1002)],
        );
        node.list(&[carried(4, 5)], &[]);
        assert_eq!(node.sum(), Some((3, 119)));
        // The destroy event of connection 4 is lost.
        node.list(&[carried(5, 1)], &[]);
        node.list(&[], &[carried(5, 2)]);
        assert_eq!(node.sum(), Some((4, 121)));
        assert_eq!(node.ledger.open.capacity(), 0);
    }

    #[test]
    fn a_connection_is_lost_once_it_is_overdue_or_ends_without_a_handshake() {
        let syn = |port, expires| {
            let mut entry = at(port, Unanswered);
            entry.expires = expires;
            entry
        };
        let (mut node, old) = (Node::new(Kind::Ipvs), syn(1, 5));
        assert_eq!(node.list(&[old], &[]), [0; 3], "that was before the start");
        let (young, overdue, half_open) = (syn(2, 119), syn(3, 118), at(4, HalfOpen));
        let first = [old, young, overdue, half_open, at(5, Unanswered)];
        assert_eq!(node.list(&first, &[]), [1, 0, 0]);
        assert_eq!(node.list(&first, &[]), [0; 3]);
        assert_eq!(
            node.list(&[young, overdue, half_open, at(5, Open)], &[]),
            [1, 1, 1]
        );
        let ended = [
            young,
            half_open,
            at(5, Open),
            at(6, Unanswered),
            at(7, PickedUp),
        ];
        assert_eq!(node.list(&[at(3, Open)], &ended), [1, 0, 1]);
        assert_eq!(node.sum(), None, "IPVS counts its traffic itself");
    }

    #[test]
    fn a_lasting_flow_counts_as_answered_only_while_answers_come() {
        for (protocol, expected) in [(Protocol::Udp, [0, 1, 0]), (Protocol::Tcp, [0; 3])] {
            let mut node = Node::new(Kind::Ipvs);
            let completed = [1, 9, 9].map(|answers| {
                let mut entry = carried(1, answers);
                entry.protocol = protocol;
                node.list(&[entry], &[])[2]
            });
            assert_eq!(completed, expected);
        }
    }
}
