//! The liveness state of all members, and the evidence that concerns more than one. Pure: the time and the sender of probes are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_api::hand_back;
use ferrolb_api::internal::{PathProbe, Peer, PeerState, Peers};

use super::Verdicts;
use super::peer::{Member, Probe, Reach, Row};
use super::pods::{Pods, SecondOpinion};
use crate::member_report::{PodReport, Reports, node_bit};
use crate::ownership::message::NodeName;
use crate::ownership::timers::Timers;

/// The most nodes that one step probes, so that the pings fit into the socket.
const MAX_PROBES_PER_STEP: usize = 32;
/// The minimum interval between pings to each node's pods, in heartbeats. In a large cluster, the interval is half the node count.
const MIN_HEARTBEATS_PER_ROUND: u32 = 4;

/// Evidence of node and pod liveness.
#[derive(Debug)]
pub(crate) enum Input<'a> {
    /// An ICMP echo reply from a node or a pod.
    EchoReply(IpAddr),
    /// An agent's reply to a `Ping` message.
    Pong(&'a NodeName),
    /// This node was in contact with a member or another host at this time.
    Contact(Duration),
    /// The latest reports of the other live members.
    Reports(&'a Reports),
    Path(PathProbe),
}

#[derive(Debug)]
pub(crate) struct PeerTable {
    me: NodeName,
    timers: Timers,
    rows: BTreeMap<NodeName, Row>,
    judges_endpoints: bool,
    /// The previous agent's liveness results, for nodes that this agent does not track yet.
    stored: (Verdicts, Peers),
    reports: Reports,
    /// For each probed node, whether the path works that forwards existing TCP connections to it after a VIP move (hand-back).
    paths: BTreeMap<NodeName, bool>,
    last_contact: Duration,
    next_lan_probe: Duration,
    last_step: Duration,
    /// No probe is sent before this time, because the last step sent as many as it may.
    paused_until: Duration,
    has_changes: bool,
}

impl PeerTable {
    /// Starts from the previous agent's liveness results. Without `verdicts`, all endpoints stay Up.
    pub(super) fn new(
        me: NodeName,
        timers: Timers,
        verdicts: Option<Verdicts>,
        states: Peers,
    ) -> Self {
        Self {
            me,
            timers,
            rows: BTreeMap::new(),
            judges_endpoints: verdicts.is_some(),
            stored: (verdicts.unwrap_or_default(), states),
            reports: Reports::new(),
            paths: BTreeMap::new(),
            last_contact: Duration::ZERO,
            next_lan_probe: Duration::ZERO,
            last_step: Duration::ZERO,
            paused_until: Duration::ZERO,
            has_changes: false,
        }
    }

    /// Sets the members to probe. They are tracked by name, so a node keeps its state when its IP changes.
    pub(super) fn set_members(&mut self, members: BTreeMap<NodeName, Member>, now: Duration) {
        self.rows.retain(|name, _| members.contains_key(name));
        self.paths.retain(|name, _| members.contains_key(name));
        for (name, member) in members {
            if let Some(row) = self.rows.get_mut(&name) {
                row.set_member(member, &self.timers, now);
                continue;
            }
            let (verdicts, states) = &mut self.stored;
            let take = |list: &mut BTreeMap<String, _>| list.remove(name.as_str()).is_some();
            let pods = Pods::new(take(&mut verdicts.pods));
            let mut row = Row::new(member, name == self.me, take(&mut verdicts.kernels), pods);
            if take(&mut verdicts.unreachable) {
                let state = states.get(name.as_str()).map(|peer| peer.endpoints);
                row.restore(state.unwrap_or(PeerState::Down), &self.timers, now);
            }
            self.rows.insert(name, row);
        }
        self.has_changes = true;
    }

    pub(super) fn record(&mut self, input: Input<'_>, now: Duration) {
        match input {
            Input::Contact(at) => {
                self.last_contact = self.last_contact.max(at);
                return;
            }
            Input::EchoReply(from) => {
                for row in self.rows.values_mut() {
                    if row.echo_reply(from, now) {
                        self.last_contact = now;
                    }
                }
            }
            Input::Pong(from) => {
                if let Some(row) = self.rows.get_mut(from) {
                    row.replied(now);
                }
            }
            Input::Reports(reports) => self.set_reports(reports, now),
            Input::Path(PathProbe::Blocked(name)) => {
                self.paths.insert(name.as_str().into(), false);
            }
            Input::Path(PathProbe::Returned(name)) => {
                let name = NodeName::from(name.as_str());
                if let Some(row) = self.rows.get_mut(&name) {
                    row.path_returned(now);
                }
                self.paths.insert(name, true);
            }
        }
        self.has_changes = true;
    }

    fn set_reports(&mut self, reports: &Reports, now: Duration) {
        let reported = missed(reports);
        let changed = reported ^ missed(&self.reports);
        self.reports.clone_from(reports);
        for (name, row) in &mut self.rows {
            let bit = node_bit(name.as_str());
            if changed & bit != 0 {
                row.set_reported(reported & bit != 0);
            }
            if let Some(boot) = reports.get(name).and_then(|report| report.boot) {
                row.set_boot(boot, now);
            }
        }
    }

    /// Uses all members' ping reports to decide, for each node, whether silent pods indicate a real failure.
    fn compare_reports(&mut self, now: Duration) {
        let others = self.reports.values().map(|report| report.pods);
        let pingable = pingable_pods(&Vec::from_iter(others.chain([self.pod_report()])));
        for (name, row) in &mut self.rows {
            let is_reached = pingable & node_bit(name.as_str()) != 0;
            let (is_local, has_replied) = (*name == self.me, row.pods().has_replied());
            let report = self.reports.get(name).map(|r| r.pods).unwrap_or_default();
            let opinion = if report.misses_own || is_local && has_replied && !is_reached {
                SecondOpinion::PodsFailed
            } else if !is_local && (is_reached || has_replied && report.missed & pingable != 0) {
                SecondOpinion::PathFailed
            } else {
                SecondOpinion::None
            };
            row.set_opinion(opinion, &self.timers, now);
        }
    }

    /// The interval between pings to healthy pods. Half a heartbeat short of a whole number of heartbeats, so that the pings are already
    /// due when the loop wakes to send a heartbeat.
    fn round(&self) -> Duration {
        let heartbeats = u32::try_from(self.rows.len() / 2).unwrap_or(u32::MAX);
        self.timers.heartbeat * heartbeats.max(MIN_HEARTBEATS_PER_ROUND) - self.timers.heartbeat / 2
    }

    /// When a probe is due that cannot wait for the next heartbeat.
    pub(super) fn next_urgent_step(&self) -> Option<Duration> {
        let urgent = self.rows.values().filter(|row| row.is_urgent());
        let first = urgent
            .map(|row| row.next_probe(&self.timers, self.round()))
            .min()?;
        Some(first.max(self.paused_until))
    }

    /// Sends the probes that are due, and updates each node's liveness state. Returns false if there was nothing to do.
    pub(super) fn step(
        &mut self,
        now: Duration,
        mut send: impl FnMut(&NodeName, Probe) -> bool,
    ) -> bool {
        let (timers, round) = (&self.timers, self.round());
        let has_stalled = now > self.last_step + timers.grace;
        self.last_step = now;
        let is_due = |row: &Row| row.next_probe(timers, round).max(self.paused_until) <= now;
        let mut due = Vec::from_iter(self.rows.iter_mut().filter(|(_, row)| is_due(row)));
        if !std::mem::take(&mut self.has_changes) && due.is_empty() {
            return false;
        }
        if due.len() >= MAX_PROBES_PER_STEP {
            self.paused_until = now + timers.heartbeat / 2;
        }
        due.sort_by_key(|(_, row)| (!row.is_urgent(), row.next_probe(timers, round)));
        for (name, row) in due.into_iter().take(MAX_PROBES_PER_STEP) {
            row.probe(now, |probe| send(name, probe));
        }
        // Blame silent peers only if this node has recently reached some host. In a two-node cluster, always do so: neither node can tell
        // which has failed, and each is better off using its own endpoints.
        let has_contact = now <= self.last_contact + timers.grace || self.rows.len() <= 2;
        self.compare_reports(now);
        for row in self.rows.values_mut() {
            row.judge(has_contact && !has_stalled, &self.timers, now);
        }
        true
    }

    /// Whether the pings need a new ICMP identifier, because this node reaches pods on an old flow that another node cannot reach. The
    /// caller must change the identifier before it sends or receives another ping.
    pub(super) fn take_new_flow(&mut self) -> bool {
        let is_needed = self.rows.values().any(|row| row.pods().needs_new_flow());
        if is_needed {
            self.rows.values_mut().for_each(Row::renew_flow);
        }
        is_needed
    }

    /// Whether to probe the hosts on the LAN now. When all members are silent, only those hosts can show that this node is connected.
    pub(super) fn take_lan_probe(&mut self, now: Duration) -> bool {
        let is_suspect = |row: &Row| row.state().node == PeerState::Suspect;
        let is_due = now
            >= self
                .next_lan_probe
                .max(self.last_contact + self.timers.suspect)
            && self.rows.values().any(is_suspect);
        if is_due {
            self.next_lan_probe = now + self.timers.suspect;
        }
        is_due
    }

    /// The states of the peers that are not entirely Up.
    pub(super) fn states(&self) -> Peers {
        let all = self.rows.iter().filter_map(|(name, row)| {
            let mut peer = row.state();
            if !self.judges_endpoints {
                peer.endpoints = PeerState::Up;
            }
            (peer != Peer::default()).then(|| (name.to_string(), peer))
        });
        all.collect()
    }

    pub(super) fn verdicts(&self) -> Verdicts {
        let list = |test: fn(&Row) -> bool| {
            let rows = self.rows.iter().filter(|(_, row)| test(row));
            rows.map(|(name, row)| (name.to_string(), row.address()))
                .collect()
        };
        Verdicts {
            kernels: list(Row::is_pingable),
            pods: list(|row| row.pods().has_replied()),
            unreachable: list(|row| row.state().endpoints != PeerState::Up),
        }
    }

    /// The nodes whose endpoints this node does not reach.
    pub(crate) fn unreached(&self) -> BTreeMap<String, Reach> {
        let rows = self.rows.iter().filter(|_| self.judges_endpoints);
        rows.filter_map(|(name, row)| row.reach().map(|reach| (name.to_string(), reach)))
            .collect()
    }

    /// The results of this node's pings to pods, for the other members.
    pub(crate) fn pod_report(&self) -> PodReport {
        let bits = |test: fn(&Row) -> bool| {
            let rows = self.rows.iter().filter(|(_, row)| test(row));
            rows.fold(0, |all, (name, _)| all | node_bit(name.as_str()))
        };
        let own = self.rows.get(&self.me);
        let ambiguous = bits(|row| row.pods().is_missed()) | node_bit(self.me.as_str());
        PodReport {
            missed: bits(Row::needs_opinion),
            reached: bits(|row| row.pods().is_reached_on_new_flow())
                & !ambiguous
                & missed(&self.reports),
            misses_own: own.is_some_and(|row| row.pods().is_missed() && row.pods().has_replied()),
        }
    }

    /// Whether the pods of any other node reply.
    pub(crate) fn reaches_others(&self) -> bool {
        let mut rows = self.rows.iter();
        rows.any(|(name, row)| *name != self.me && row.pods().is_reached())
    }

    /// Whether TCP connections survive a VIP move to any peer: every running agent can forward them to the previous owner (hand-back), and
    /// no path probe is blocked.
    pub(crate) fn can_hand_back(&self, view: &hand_back::View) -> bool {
        let takes_part = BTreeSet::from_iter(view.neighbours.values().map(|n| &*n.member));
        let mut peers = self
            .rows
            .iter()
            .filter(|(name, row)| **name != self.me && row.agent_runs());
        peers.all(|(name, _)| takes_part.contains(name.as_str()))
            && !self.paths.is_empty()
            && self.paths.values().all(|is_open| *is_open)
    }

    pub(super) fn suspects_pods(&self) -> bool {
        self.rows.values().any(Row::suspects_pods)
    }
}

/// A bit mask of the nodes whose pods do not reply to some other member.
fn missed(reports: &Reports) -> u64 {
    reports.values().fold(0, |all, r| all | r.pods.missed)
}

/// The nodes whose pods reply to at least half of the members, as bits. If fewer get replies, a NetworkPolicy may admit only those.
fn pingable_pods(reports: &[PodReport]) -> u64 {
    let reached = reports.iter().fold(0, |all, report| all | report.reached);
    let has_half = |bit: &u64| {
        let count =
            |mask: fn(&PodReport) -> u64| reports.iter().filter(|r| mask(r) & bit != 0).count();
        count(|r| r.reached) >= count(|r| r.missed)
    };
    let bits = (0..u64::BITS)
        .map(|index| 1 << index)
        .filter(|bit| reached & bit != 0);
    bits.filter(has_half).sum()
}
