//! The sums over connections, and what they contain of each open one. Pure.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use crate::config::Kind;
use crate::kernel::flows::{Counted, Progress};
use crate::kernel::{EndpointOutcomes, VirtualServerId};
use crate::traffic::Traffic;

/// The most pairs of a destination and an endpoint between two readings. The rules of others may translate any destination.
const MAX_OUTCOMES: usize = 100_000;
/// A connection counts as lost when it has waited for so long.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// Conntrack rounds the time down, so a SYN has waited for that long if its entry has aged by so many seconds.
const OVERDUE_SECONDS: u32 = 2;

/// What a connection has been counted as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Verdict {
    #[default]
    Unseen,
    /// Its answer may have been on the way when it was first listed.
    Young(Instant),
    Lost,
    Completed,
}

#[derive(Debug)]
pub(super) struct Ledger {
    datapath: Kind,
    sums: BTreeMap<VirtualServerId, Traffic>,
    outcomes: EndpointOutcomes,
    /// As of the last listing. `None`: there was none.
    open: Option<HashMap<u64, (Traffic, Verdict)>>,
    /// Those of the listing before it that it lacked. Their events may be on the way.
    vanished: HashMap<u64, (Traffic, Verdict)>,
}

impl Ledger {
    pub(super) fn new(datapath: Kind) -> Self {
        Self {
            datapath,
            sums: BTreeMap::new(),
            outcomes: EndpointOutcomes::new(),
            open: None,
            vanished: HashMap::new(),
        }
    }

    pub(super) fn end(&mut self, connection: &Counted) {
        self.add(connection, Verdict::Lost);
    }

    /// Takes in all open connections. Those of the first listing belong to an earlier agent. `syn_timeout`: for how many seconds
    /// conntrack keeps an unanswered SYN.
    pub(super) fn list(&mut self, all: &[Counted], syn_timeout: Option<u32>, now: Instant) {
        let mut open = HashMap::with_capacity(all.len());
        for connection in all {
            let age = syn_timeout.zip(connection.syn_expires);
            let is_overdue =
                age.is_some_and(|(all, rest)| all.saturating_sub(rest) >= OVERDUE_SECONDS);
            let if_waiting = if is_overdue {
                Verdict::Lost
            } else {
                Verdict::Young(now)
            };
            open.entry(connection.id)
                .or_insert_with(|| match self.open {
                    Some(_) => (connection.traffic, self.add(connection, if_waiting)),
                    None => (connection.traffic, Verdict::Completed),
                });
        }
        self.vanished = self.open.replace(open).unwrap_or_default();
    }

    /// `if_waiting`: the verdict for a connection that is new and not completed.
    fn add(&mut self, connection: &Counted, if_waiting: Verdict) -> Verdict {
        let open = self
            .open
            .as_mut()
            .and_then(|open| open.remove(&connection.id));
        let before = open.or_else(|| self.vanished.remove(&connection.id));
        let (carried, before) = before.unwrap_or_default();
        if self.datapath == Kind::Nftables {
            let (addr, port, protocol) = connection.server;
            let sum = self
                .sums
                .entry(VirtualServerId::Address {
                    addr,
                    port,
                    protocol,
                })
                .or_default();
            *sum = sum.and(connection.traffic.since(carried));
        }
        let verdict = match (before, if_waiting) {
            _ if before == Verdict::Completed || connection.progress == Progress::Completed => {
                Verdict::Completed
            }
            (Verdict::Unseen, Verdict::Young(_)) => return if_waiting,
            (Verdict::Young(since), Verdict::Young(now)) if now < since + MAX_WAIT => {
                return before;
            }
            _ => Verdict::Lost,
        };
        if verdict != before && self.outcomes.len() < MAX_OUTCOMES {
            let key = (connection.server, connection.endpoint);
            let outcomes = self.outcomes.entry(key).or_default();
            match connection.progress {
                Progress::Unanswered => outcomes.unanswered += 1,
                Progress::HalfOpen => outcomes.half_open += 1,
                Progress::Completed => outcomes.completed += 1,
            }
        }
        verdict
    }

    pub(super) fn traffic(&self) -> BTreeMap<VirtualServerId, Traffic> {
        self.sums.clone()
    }

    pub(super) fn take_outcomes(&mut self) -> EndpointOutcomes {
        std::mem::take(&mut self.outcomes)
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&VirtualServerId) -> bool) {
        self.sums.retain(|id, _| exists(id));
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};

    use ferrolb_api::view::Protocol;

    use super::*;

    const ENDPOINT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 80);

    fn connection(id: u64, packets_in: u64) -> Counted {
        let traffic = Traffic {
            connections: 1,
            packets_in,
            ..Traffic::default()
        };
        Counted {
            id,
            server: (ENDPOINT.ip(), 8, Protocol::Tcp),
            endpoint: ENDPOINT,
            progress: Progress::Completed,
            syn_expires: None,
            traffic,
        }
    }

    #[test]
    fn each_connection_and_packet_counts_once_whether_it_is_listed_ends_or_both() {
        let mut ledger = Ledger::new(Kind::Nftables);
        let sum = |ledger: &Ledger| {
            ledger
                .sums
                .values()
                .next()
                .map(|t| (t.connections, t.packets_in))
        };
        ledger.list(&[connection(1, 1000)], None, Instant::now());
        assert_eq!(sum(&ledger), None, "that was before the start");
        ledger.end(&connection(2, 10));
        ledger.list(
            &[
                connection(1, 1001),
                connection(3, 100),
                connection(3, 100),
                connection(4, 5),
            ],
            None,
            Instant::now(),
        );
        assert_eq!(sum(&ledger), Some((3, 116)));
        // The third ends just before this listing, and the end of the fourth is never heard of.
        ledger.list(&[connection(1, 1001)], None, Instant::now());
        ledger.end(&connection(3, 102));
        ledger.end(&connection(1, 1002));
        assert_eq!(sum(&ledger), Some((3, 119)));
        ledger.list(&[], None, Instant::now());
        assert!(ledger.vanished.is_empty() && ledger.open.is_some_and(|open| open.is_empty()));
    }

    #[test]
    fn a_connection_is_lost_once_it_is_overdue_or_ends_without_a_handshake() {
        use Progress::{Completed, HalfOpen, Unanswered};
        let at = |id, progress, syn_expires| Counted {
            progress,
            syn_expires,
            ..connection(id, 1)
        };
        let mut ledger = Ledger::new(Kind::Ipvs);
        let mut now = Instant::now();
        let mut list = |ledger: &mut Ledger, all: &[Counted]| {
            now += MAX_WAIT / 2;
            ledger.list(all, Some(120), now);
            let outcomes = ledger
                .take_outcomes()
                .into_values()
                .next()
                .unwrap_or_default();
            [outcomes.unanswered, outcomes.half_open, outcomes.completed]
        };
        let old = at(1, Unanswered, Some(5));
        assert_eq!(
            list(&mut ledger, &[old]),
            [0; 3],
            "that was before the start"
        );
        let (young, overdue) = (at(2, Unanswered, Some(119)), at(3, Unanswered, Some(118)));
        let half_open = at(4, HalfOpen, None);
        let first = [old, young, overdue, half_open, at(5, Unanswered, None)];
        assert_eq!(list(&mut ledger, &first), [1, 0, 0]);
        assert_eq!(list(&mut ledger, &first), [0; 3]);
        let second = [young, overdue, half_open, at(5, Completed, None)];
        assert_eq!(list(&mut ledger, &second), [1, 1, 1]);
        for ended in [
            young,
            half_open,
            at(5, Completed, None),
            at(6, Unanswered, None),
        ] {
            ledger.end(&ended);
        }
        assert_eq!(list(&mut ledger, &[at(3, Completed, None)]), [1, 0, 1]);
        assert!(
            ledger.traffic().is_empty(),
            "IPVS counts its traffic itself"
        );
    }
}
