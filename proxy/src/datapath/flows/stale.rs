//! Tracks which conntrack entries must still be deleted. Pure. The sync loop updates this state during a search, so each entry is judged by
//! the latest plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;
use ipnet::IpNet;

use crate::config::Kind;
use crate::linux::conntrack::{Entry, Flow, MIN_PAUSE_PER_LISTING_TIME};
use crate::plan::FrontKey;

/// The delay before a failed conntrack deletion is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum pause after a TCP search, per conntrack entry. The kernel walks all entries, and while none matches the filter, that CPU
/// handles no packets (`ctnetlink_dump_table`).
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(50);
/// The pause between conntrack searches while DNS flows drain.
const DRAIN_INTERVAL: Duration = Duration::from_millis(400);
/// How long a draining DNS flow must be idle before its conntrack entry expires. Netlink accepts no shorter timeout.
pub(super) const DNS_IDLE_SECONDS: u32 = 1;

/// Which UDP or SCTP conntrack entries of a virtual server remain valid. By default, none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Allowed {
    pub(super) endpoints: Arc<BTreeSet<SocketAddr>>,
    /// The source ranges of the Service. `None` allows all clients.
    pub(super) sources: Option<Arc<[IpNet]>>,
    /// The terminating DNS endpoints, each with the deadline at which even its active flows are deleted from conntrack.
    pub(super) draining: BTreeMap<SocketAddr, Instant>,
}

impl Allowed {
    fn has(&self, flow: &Flow) -> bool {
        let has_client =
            |ranges: &Arc<[IpNet]>| ranges.iter().any(|range| range.contains(&flow.client.ip()));
        (self.endpoints.contains(&flow.endpoint) || self.draining.contains_key(&flow.endpoint))
            && self.sources.as_ref().is_none_or(has_client)
    }
}

/// Which of an endpoint's TCP connections are deleted from conntrack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::datapath) enum Ending {
    /// Connections that were never answered, or were reset.
    Attempts,
    All,
}

/// One conntrack search: the protocol and the virtual servers whose entries are dumped.
#[derive(Debug)]
pub(super) struct Search {
    pub(super) protocol: Protocol,
    pub(super) servers: BTreeSet<SocketAddr>,
    pub(super) began: Instant,
}

#[derive(Debug)]
pub(super) struct StaleEntries {
    datapath: Kind,
    /// The virtual servers that are waiting for a conntrack search, by protocol.
    due: BTreeMap<Protocol, BTreeSet<SocketAddr>>,
    allowed: BTreeMap<FrontKey, Allowed>,
    endings: BTreeSet<(FrontKey, SocketAddr, Ending)>,
    not_before: BTreeMap<Protocol, Instant>,
    /// When conntrack is next searched for DNS flows to terminating endpoints.
    next_drain: Option<Instant>,
}

impl StaleEntries {
    pub(super) fn new(datapath: Kind) -> Self {
        Self {
            datapath,
            due: BTreeMap::new(),
            allowed: BTreeMap::new(),
            endings: BTreeSet::new(),
            not_before: BTreeMap::new(),
            next_drain: None,
        }
    }

    /// Sets which flows of a virtual server may stay in conntrack. Call this before programming the kernel, so that a running cleanup
    /// spares the flows of a new endpoint.
    pub(super) fn allow(&mut self, front: FrontKey, allowed: &Allowed) {
        self.allowed.insert(front, allowed.clone());
    }

    /// Schedules a search of a virtual server's conntrack entries.
    pub(super) fn check(&mut self, (addr, port, protocol): FrontKey) {
        self.due
            .entry(protocol)
            .or_default()
            .insert((addr, port).into());
    }

    pub(super) fn end(&mut self, front: FrontKey, endpoint: SocketAddr, ending: Ending) {
        self.endings.insert((front, endpoint, ending));
        self.check(front);
    }

    /// Cancels the scheduled deletions of TCP conntrack entries that no longer apply, because their endpoints are back.
    pub(super) fn retain_endings(
        &mut self,
        applies: impl Fn(FrontKey, SocketAddr, Ending) -> bool,
    ) {
        self.endings
            .retain(|&(front, endpoint, ending)| applies(front, endpoint, ending));
    }

    pub(super) fn contains(&self, protocol: Protocol, flow: &Flow) -> bool {
        let front = (flow.server.ip(), flow.server.port(), protocol);
        if protocol == Protocol::Tcp {
            let ends = |ending| self.endings.contains(&(front, flow.endpoint, ending));
            return (!flow.is_answered || flow.is_reset) && ends(Ending::Attempts)
                || flow.is_dnat && ends(Ending::All);
        }
        // With the nftables datapath, a flow without DNAT is stale: IPVS may have translated it before a datapath
        // switch, but no longer does.
        let is_translated = flow.is_dnat || self.datapath == Kind::Ipvs;
        self.allowed
            .get(&front)
            .is_some_and(|allowed| !(is_translated && allowed.has(flow)))
    }

    /// Whether a conntrack entry leads to a terminating DNS endpoint, and its timeout must be cut to [`DNS_IDLE_SECONDS`].
    pub(super) fn needs_short_timeout(&self, entry: &Entry) -> bool {
        let is_draining = |allowed: &Allowed| allowed.draining.contains_key(&entry.flow.endpoint);
        // An unanswered flow is not idle: its query may be waiting for an upstream server.
        entry.flow.is_answered
            && entry.expires > DNS_IDLE_SECONDS
            && self.allowed.get(&entry.front()).is_some_and(is_draining)
    }

    /// Schedules a conntrack search for DNS flows to terminating endpoints. Flows past their drain deadline become due for deletion.
    fn continue_drains(&mut self, now: Instant) {
        for (&(addr, port, protocol), allowed) in &mut self.allowed {
            if !allowed.draining.is_empty() {
                allowed.draining.retain(|_, deadline| *deadline > now);
                self.due
                    .entry(protocol)
                    .or_default()
                    .insert((addr, port).into());
            }
        }
    }

    /// When the next conntrack search may begin, or `None` if none is scheduled.
    pub(super) fn next_search(&self, now: Instant) -> Option<Instant> {
        self.due
            .keys()
            .map(|protocol| *self.not_before.get(protocol).unwrap_or(&now))
            .chain(self.next_drain)
            .min()
    }

    /// Begins the conntrack search for a protocol, if one is due.
    pub(super) fn begin(&mut self, protocol: Protocol, now: Instant) -> Option<Search> {
        if self.next_drain.take_if(|at| *at <= now).is_some() {
            self.continue_drains(now);
        }
        if self.not_before.get(&protocol).is_some_and(|at| *at > now) {
            return None;
        }
        Some(Search {
            protocol,
            servers: self.due.remove(&protocol)?,
            began: now,
        })
    }

    /// Ends a conntrack search, and reschedules a failed one. `entries` is the conntrack table's size, which sets the pause for TCP.
    pub(super) fn finish(&mut self, search: Search, has_worked: bool, entries: u32, now: Instant) {
        let protocol = search.protocol;
        if !has_worked {
            self.due.entry(protocol).or_default().extend(search.servers);
            self.not_before.insert(protocol, now + RETRY_INTERVAL);
            return;
        }
        // Only conntrack searches for TCP are rate-limited: they are the most frequent, and less urgent for clients than those of UDP.
        if protocol == Protocol::Tcp {
            self.not_before.insert(
                protocol,
                now + ((now - search.began) * MIN_PAUSE_PER_LISTING_TIME)
                    .max(PAUSE_PER_ENTRY * entries),
            );
        }
        let is_due = |&(addr, port, protocol): &FrontKey| {
            self.due
                .get(&protocol)
                .is_some_and(|due| due.contains(&(addr, port).into()))
        };
        self.allowed
            .retain(|front, allowed| is_due(front) || !allowed.draining.is_empty());
        self.endings.retain(|(front, ..)| is_due(front));
        let deadlines = self
            .allowed
            .values()
            .flat_map(|allowed| allowed.draining.values());
        let next_round = self.next_drain.unwrap_or(now + DRAIN_INTERVAL);
        // Skip the next periodic conntrack search if it would still be running at a DNS drain deadline, when another search must start.
        let fits = |deadline| next_round + (now - search.began) < deadline;
        self.next_drain = deadlines
            .min()
            .map(|&at| if fits(at) { next_round } else { at });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::linux::conntrack::Phase;

    #[test]
    fn a_dns_flow_drains_until_its_deadline_and_then_the_searches_end() {
        let front = ([10, 96, 0, 10].into(), 53, Protocol::Udp);
        let [idle, pending] = [Phase::Open, Phase::Unanswered]
            .map(|phase| Entry::example(front, ([192, 0, 2, 9], 1).into(), phase));
        let flow = idle.flow;
        let (mut stale, start) = (StaleEntries::new(Kind::Nftables), Instant::now());
        let draining = [(flow.endpoint, start + Duration::from_secs(1))].into();
        stale.allow(
            front,
            &Allowed {
                draining,
                ..Allowed::default()
            },
        );
        stale.check(front);
        for (millis, is_over) in [(0, false), (400, false), (800, false), (1000, true)] {
            let now = stale.next_search(start).unwrap();
            assert_eq!(now - start, Duration::from_millis(millis));
            let search = stale.begin(Protocol::Udp, now).unwrap();
            assert_eq!(stale.contains(Protocol::Udp, &flow), is_over);
            assert_eq!(stale.needs_short_timeout(&idle), !is_over);
            assert!(!stale.needs_short_timeout(&pending));
            stale.finish(search, true, 0, now);
        }
        assert!(stale.next_search(start).is_none() && stale.allowed.is_empty());
    }

    #[test]
    fn an_endpoint_that_comes_during_a_search_keeps_its_flows_and_one_that_goes_gets_another_search()
     {
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            let front = ([10, 96, 0, 10].into(), 53, protocol);
            let flow = Entry::example(front, ([192, 0, 2, 9], 1).into(), Phase::Open).flow;
            let (mut stale, now) = (StaleEntries::new(Kind::Nftables), Instant::now());
            let goes = |stale: &mut StaleEntries| {
                stale.allow(front, &Allowed::default());
                stale.end(front, flow.endpoint, Ending::All);
            };
            goes(&mut stale);
            let search = stale.begin(protocol, now).unwrap();
            assert!(stale.contains(protocol, &flow));
            stale.allow(
                front,
                &Allowed {
                    endpoints: Arc::new([flow.endpoint].into()),
                    ..Allowed::default()
                },
            );
            stale.retain_endings(|_, _, _| false);
            assert!(!stale.contains(protocol, &flow));
            goes(&mut stale);
            stale.finish(search, true, 0, now);
            let search = stale.begin(protocol, now).unwrap();
            assert!(stale.contains(protocol, &flow));
            stale.finish(search, true, 0, now);
            assert!(
                stale.next_search(now).is_none()
                    && stale.allowed.is_empty()
                    && stale.endings.is_empty()
            );
        }
    }
}
