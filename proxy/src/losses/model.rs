//! Turns each reading of the kernel's connection counters into this node's lost-connection reports. Pure, except for the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::object::Kind as ObjectKind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::view::Protocol;
use ferrolb_api::{Family, ObjectKey};

use super::counters::Counters;
use super::finding::{Finding, describe, findings};
use super::firewall::{Firewall, Packets, suspicion};
use super::{Evidence, Leg, Loss, Losses, Severity};
use crate::config::Kind;
use crate::datapath::kernel::{Attempts, EndpointOutcomes};
use crate::linux::StrictChain;
use crate::plan::{FrontKey, Reach};
use crate::planner::Planner;
use crate::snapshot::{LOST_CONNECTIONS, PACKET_FILTER, proxy_problem};

#[cfg(test)]
mod tests;

/// The maximum number of Services reported individually for lost connections. One firewall can block every Service.
const MAX_SERVICES_WITH_PROBLEMS: usize = 10;

/// Traffic that a firewall drops or accepts as a whole.
type Class = (Family, Packets);

#[derive(Debug)]
pub(crate) struct LossModel {
    datapath: Kind,
    counters: Counters,
    paths: Losses,
    /// The consecutive lost connections of external clients in each traffic class. A success with any Service resets the count.
    lost_in_a_row: BTreeMap<Class, u64>,
    /// Per IP family: the default-drop firewall chains on the path of client requests, and whether any of the latest requests got through.
    request_chains: BTreeMap<Family, (Vec<StrictChain>, bool)>,
    losses: Arc<BTreeMap<ObjectKey, Loss>>,
    /// The status problems for the Services whose connection losses are severe enough for an alarm.
    alarms: Vec<Problem>,
    /// The traffic that a firewall seems to drop, with the text of its problem.
    blocked: BTreeMap<Class, String>,
    /// Warnings, by IP family, about firewall chains that may drop client requests. Too few clients have connected to be sure.
    suspected: Vec<(Family, String)>,
}

impl LossModel {
    pub(crate) fn new(datapath: Kind, now: Instant) -> Self {
        Self {
            datapath,
            counters: Counters::default(),
            paths: Losses::new(datapath, now),
            lost_in_a_row: BTreeMap::new(),
            request_chains: BTreeMap::new(),
            losses: Arc::default(),
            alarms: Vec::new(),
            blocked: BTreeMap::new(),
            suspected: Vec::new(),
        }
    }

    /// Applies one counter reading: the running `totals` of first packets, and the connection `outcomes` since the previous reading.
    pub(crate) fn update(
        &mut self,
        totals: BTreeMap<FrontKey, Attempts>,
        outcomes: &EndpointOutcomes,
        evidence: &Evidence<'_>,
        now: Instant,
    ) {
        let attempts = self.counters.added(totals);
        self.paths.observe(&attempts, outcomes, now);
        self.count_clients(&attempts, outcomes, evidence.planner());
        let found = findings(&mut self.paths, evidence.planner(), now);
        self.suspect_firewalls(evidence);
        self.blame_firewalls(found.values().flatten(), evidence);
        let why = |finding: &Finding| self.explain(finding, evidence);
        let loss = |(key, all): (_, Vec<_>)| Some((key, describe(&all, why)?));
        self.set_losses(found.into_iter().filter_map(loss).collect());
    }

    /// Classifies the packets of `server` on the path segment `leg` as a firewall sees them: requests, NodePort requests or replies. `None`
    /// for a segment outside this node.
    fn class(&self, server: &FrontKey, leg: Leg, planner: &Planner) -> Option<Class> {
        let packets = match (leg, planner.holder(server)?.1) {
            // With nftables, a firewall sees only the DNATed destination, not the NodePort.
            (Leg::Node, Reach::NodePort) if self.datapath == Kind::Ipvs => Packets::NodePorts,
            (Leg::Node, _) => Packets::Requests,
            (Leg::Back, _) => Packets::Replies,
            (Leg::Beyond, _) => return None,
        };
        Some((Family::of(server.0), packets))
    }

    fn firewall<'a>(&self, family: Family, evidence: &Evidence<'a>) -> Firewall<'a> {
        Firewall {
            datapath: self.datapath,
            family,
            chains: evidence.chains(),
        }
    }

    /// Counts consecutive lost requests and replies per IP family, to detect a firewall. ClusterIPs are excluded, because firewalls usually
    /// accept pods and the node itself.
    fn count_clients(
        &mut self,
        attempts: &BTreeMap<FrontKey, Attempts>,
        outcomes: &EndpointOutcomes,
        planner: &Planner,
    ) {
        let requests = attempts.iter();
        let requests = requests.map(|(server, n)| (server, Leg::Node, n.reached, n.passed));
        let tcp = outcomes.iter().filter(|((s, _), _)| s.2 == Protocol::Tcp);
        let replies = tcp.map(|((server, _), n)| (server, Leg::Back, n.half_open, n.completed));
        let mut sums = BTreeMap::<Class, Attempts>::new();
        for (server, leg, reached, passed) in requests.chain(replies) {
            if !matches!(planner.holder(server), Some((_, Reach::ClusterIp)))
                && let Some(class) = self.class(server, leg, planner)
            {
                *sums.entry(class).or_default() += Attempts { reached, passed };
            }
        }
        for (class, sum) in sums {
            let lost = self.lost_in_a_row.entry(class).or_default();
            *lost = match sum.passed {
                0 => lost.saturating_add(sum.reached),
                _ => 0,
            };
            if let (family, Packets::Requests) = class {
                self.request_chains.entry(family).or_default().1 = sum.passed > 0;
            }
        }
    }

    /// Finds the default-drop firewall chains that no client is known to have passed. They are only suspects: perhaps no client has tried.
    fn suspect_firewalls(&mut self, evidence: &Evidence<'_>) {
        self.suspected.clear();
        for family in Family::ALL {
            let current = self.firewall(family, evidence).request_chains();
            let (chains, are_passed) = self.request_chains.entry(family).or_default();
            *are_passed &= *chains == current;
            *chains = current;
            if !*are_passed && !chains.is_empty() {
                let (services, _) = evidence.destinations(family);
                if !services.is_empty() {
                    self.suspected.push((family, suspicion(chains, services)));
                }
            }
        }
    }

    /// Reports a firewall problem for each traffic class (requests, NodePort requests or replies) that is lost completely, if a
    /// lost-connection alarm for that class has no other known cause.
    fn blame_firewalls<'a>(
        &mut self,
        findings: impl Iterator<Item = &'a Finding>,
        evidence: &Evidence<'_>,
    ) {
        let mut unexplained = BTreeSet::new();
        for finding in
            findings.filter(|f| f.severity == Severity::Alarm && evidence.cause(f).is_none())
        {
            let class = |server| self.class(server, finding.leg, evidence.planner());
            unexplained.extend(finding.servers.iter().filter_map(class));
        }
        let before = std::mem::take(&mut self.blocked);
        for (&class @ (family, packets), &lost) in &self.lost_in_a_row {
            if !packets.are_blocked(lost) || !unexplained.contains(&class) {
                continue;
            }
            let (services, pods) = evidence.destinations(family);
            if (self.datapath == Kind::Nftables || !services.is_empty() && !pods.is_empty())
                && let Some(text) = self
                    .firewall(family, evidence)
                    .problem(packets, services, pods)
            {
                if !before.contains_key(&class) {
                    tracing::warn!("{text}");
                }
                self.blocked.insert(class, text);
            }
        }
    }

    /// The most specific explanation of lost connections: a known cause, a blamed firewall chain, or the places to check.
    fn explain(&self, finding: &Finding, evidence: &Evidence<'_>) -> String {
        if let Some(cause) = evidence.cause(finding) {
            return cause;
        }
        let chains = || {
            let server = finding
                .servers
                .first()
                .filter(|_| !evidence.chains().is_empty())?;
            let class @ (family, packets) = self.class(server, finding.leg, evidence.planner())?;
            let (services, pods) = evidence.destinations(family);
            let firewall = self.firewall(family, evidence);
            Some((class, firewall.advice(packets, services, pods)?))
        };
        match chains() {
            Some((class, advice)) if self.blocked.contains_key(&class) => advice,
            Some((_, advice)) => format!("{}. {advice}", evidence.checklist(finding)),
            None => evidence.checklist(finding),
        }
    }

    fn set_losses(&mut self, losses: BTreeMap<ObjectKey, Loss>) {
        let mut alarms = losses
            .iter()
            .filter(|(_, loss)| loss.severity == Severity::Alarm);
        let problem = |(key, loss): (&ObjectKey, &Loss)| {
            let subject = Subject::object_of(ObjectKind::Service, key.clone());
            let problem = Problem::new(subject, Cause::reported(LOST_CONNECTIONS, &loss.text));
            if !self
                .alarms
                .iter()
                .any(|known| known.subject == problem.subject)
            {
                tracing::warn!("{problem}");
            }
            problem
        };
        let mut problems = Vec::from_iter(
            alarms
                .by_ref()
                .take(MAX_SERVICES_WITH_PROBLEMS)
                .map(problem),
        );
        let more = alarms.count();
        if more > 0 {
            let text =
                format!("{more} more Services lose new connections: `ferrolb explain` shows where");
            problems.push(proxy_problem(LOST_CONNECTIONS, &text));
        }
        self.alarms = problems;
        self.losses = Arc::new(losses);
    }

    pub(crate) fn losses(&self) -> Arc<BTreeMap<ObjectKey, Loss>> {
        Arc::clone(&self.losses)
    }

    /// The Services with a lost-connection alarm, each with the names of the failing path segments.
    pub(crate) fn alarm_legs(&self) -> impl Iterator<Item = (&ObjectKey, Vec<&'static str>)> {
        self.losses
            .iter()
            .filter(|(_, loss)| loss.severity == Severity::Alarm)
            .map(|(key, loss)| (key, loss.legs.iter().map(|leg| leg.name()).collect()))
    }

    pub(crate) fn suspected_firewalls(&self) -> Vec<(Family, String)> {
        self.suspected.clone()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let firewalls = self.blocked.iter().map(|((_, packets), text)| {
            // Blocked NodePorts get a separate problem kind, because a firewall may close them on purpose.
            let kind = match packets {
                Packets::NodePorts => kinds::FILTERED_NODE_PORTS,
                Packets::Requests | Packets::Replies => PACKET_FILTER,
            };
            proxy_problem(kind, text)
        });
        firewalls.chain(self.alarms.iter().cloned())
    }
}
