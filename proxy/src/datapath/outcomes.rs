//! Reads what has become of new connections. [`crate::losses`] says which Services lose them, and [`crate::filtered`] which firewall of
//! this node may be the cause.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::object::Kind as ObjectKind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::view::Protocol;
use ferrolb_api::{Family, ObjectKey};
use ipnet::IpNet;
use tokio::time::Instant;

use super::kernel::{Arrivals, Attempts, EndpointOutcomes, Inspect, Observed};
use crate::config::Kind;
use crate::filtered::{Dropped, Filtered, suspicion};
use crate::linux::KernelError;
use crate::losses::{Counters, Leg, Loss, Losses, Severity, describe, findings};
use crate::plan::ranges::merged;
use crate::plan::{FrontKey, Reach};
use crate::planner::Planner;
use crate::snapshot::{LOST_CONNECTIONS, PACKET_FILTER, proxy_problem};
use crate::state::State;

/// How many Services are named under the problems. One firewall can stop them all.
const MAX_SERVICES_WITH_PROBLEMS: usize = 10;

#[derive(Debug)]
pub(super) struct OutcomeWatch {
    datapath: Kind,
    counters: Counters,
    paths: Losses,
    losses: Arc<BTreeMap<ObjectKey, Loss>>,
    /// The problems that are reported for the alarms in `losses`.
    alarms: Vec<Problem>,
    families: [Filtered; 2],
    /// The traffic that firewalls seem to drop, each kind with the text of its problem.
    blocked: Vec<(Dropped, String)>,
    /// The firewalls that may drop clients, although too few have connected to be sure.
    suspected: Vec<(Family, String)>,
}

impl OutcomeWatch {
    pub(super) fn new(datapath: Kind) -> Self {
        Self {
            datapath,
            counters: Counters::default(),
            paths: Losses::new(datapath, Instant::now().into_std()),
            losses: Arc::default(),
            alarms: Vec::new(),
            families: Family::ALL.map(|family| Filtered::of(datapath, family)),
            blocked: Vec::new(),
            suspected: Vec::new(),
        }
    }

    pub(super) async fn read(
        &mut self,
        kernel: &mut impl Inspect,
        held: &Observed,
        planner: &Planner,
    ) -> Result<(), KernelError> {
        // Read the outcomes before the attempts, so that every connection with an outcome has been counted as an attempt.
        let outcomes = kernel.take_outcomes().await;
        let now = Instant::now().into_std();
        let attempts = self.counters.added(kernel.attempts().await?);
        self.paths.observe(&attempts, &outcomes, now);
        self.count_clients(&attempts, &outcomes, planner);
        let owner = |server: &FrontKey| Some(planner.holder(server)?.0.clone());
        let found = findings(&mut self.paths, owner, |key| planner.plan(key), now);
        let chains = kernel.strict_chains().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the packet filters of this node cannot be read");
            Vec::new()
        });

        self.suspected.clear();
        let ranges = Family::ALL.map(|family| (family, OnceCell::new()));
        let ranges = BTreeMap::from(ranges);
        let ranges = |f| {
            Some(
                ranges
                    .get(&f)?
                    .get_or_init(|| destinations(f, held, planner.state())),
            )
        };
        let mut blocked = Vec::new();
        for filtered in &mut self.families {
            let (family, is_suspicious) = (filtered.family(), filtered.is_suspicious());
            let untried = filtered.untried(&chains);
            if !is_suspicious && untried.is_empty() {
                continue;
            }
            let Some((services, pods)) = ranges(family) else {
                continue;
            };
            if !untried.is_empty() && !services.is_empty() {
                self.suspected.push((family, suspicion(untried, services)));
            }
            let has_ranges = !services.is_empty() && !pods.is_empty();
            if has_ranges || self.datapath == Kind::Nftables {
                blocked.extend(filtered.problems(&chains, services, pods));
            }
        }
        // A firewall is only a likely cause, so it is reported only while a Service has an alarm on the same leg.
        blocked.retain(|(dropped, _)| {
            let (leg, family) = match *dropped {
                Dropped::Requests(family) | Dropped::NodePorts(family) => (Leg::Node, family),
                Dropped::Answers(family) => (Leg::Back, family),
            };
            found.values().flatten().any(|f| f.is_alarm_on(leg, family))
        });
        // The proposed rule names addresses, which may change while the problem is the same.
        let is_known = |what| self.blocked.iter().any(|(known, _)| *known == what);
        for (_, problem) in blocked.iter().filter(|(what, _)| !is_known(*what)) {
            tracing::warn!("{problem}");
        }
        self.blocked = blocked;

        let filters = |leg, server: &FrontKey| {
            if chains.is_empty() {
                return None;
            }
            let family = Family::of(server.0);
            let dropped = match (leg, planner.holder(server)?.1) {
                (Leg::Node, Reach::NodePort) if self.datapath == Kind::Ipvs => {
                    Dropped::NodePorts(family)
                }
                (Leg::Node, _) => Dropped::Requests(family),
                (Leg::Back, _) => Dropped::Answers(family),
                (Leg::Beyond, _) => return None,
            };
            let (services, pods) = ranges(family)?;
            Filtered::of(self.datapath, family).filters(dropped, &chains, services, pods)
        };
        let is_service = |addr| held.addresses.contains(&addr);
        let loss = |(key, all): (_, Vec<_>)| Some((key, describe(&all, is_service, filters)?));
        let losses = found.into_iter().filter_map(loss).collect();
        self.set_losses(losses);
        Ok(())
    }

    /// Passes new connections on to the detection of firewalls. ClusterIPs are left out, because firewalls usually let pods and the node
    /// itself through.
    fn count_clients(
        &mut self,
        attempts: &BTreeMap<FrontKey, Attempts>,
        outcomes: &EndpointOutcomes,
        planner: &Planner,
    ) {
        for filtered in &mut self.families {
            let reach = |server: &FrontKey| {
                let reach = planner.holder(server)?.1;
                (Family::of(server.0) == filtered.family() && reach != Reach::ClusterIp)
                    .then_some(reach)
            };
            let (mut arrivals, mut handshakes) = (Arrivals::default(), Attempts::default());
            for (server, attempts) in attempts {
                match reach(server) {
                    // With nftables, a filter sees only the endpoint.
                    Some(Reach::NodePort) if self.datapath == Kind::Ipvs => {
                        arrivals.node_ports += *attempts
                    }
                    Some(_) => arrivals.addresses += *attempts,
                    None => {}
                }
            }
            for ((server, _), one) in outcomes {
                if server.2 == Protocol::Tcp && reach(server).is_some() {
                    handshakes.reached += one.half_open;
                    handshakes.passed += one.completed;
                }
            }
            filtered.add(arrivals, handshakes);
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
                format!("{more} more Services lose new connections: `ferrolb explain` says where");
            problems.push(proxy_problem(LOST_CONNECTIONS, &text));
        }
        self.alarms = problems;
        self.losses = Arc::new(losses);
    }

    pub(super) fn losses(&self) -> Arc<BTreeMap<ObjectKey, Loss>> {
        Arc::clone(&self.losses)
    }

    /// The Services whose losses are alarms, each with the names of the failing legs.
    pub(super) fn alarm_legs(&self) -> impl Iterator<Item = (&ObjectKey, Vec<&'static str>)> {
        self.losses
            .iter()
            .filter(|(_, loss)| loss.severity == Severity::Alarm)
            .map(|(key, loss)| (key, loss.legs.iter().map(|leg| leg.name()).collect()))
    }

    pub(super) fn suspected_firewalls(&self) -> Vec<(Family, String)> {
        self.suspected.clone()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let firewalls = self.blocked.iter().map(|(dropped, text)| {
            // A firewall may close node ports on purpose.
            let kind = match dropped {
                Dropped::NodePorts(_) => kinds::FILTERED_NODE_PORTS,
                Dropped::Requests(_) | Dropped::Answers(_) => PACKET_FILTER,
            };
            proxy_problem(kind, text)
        });
        firewalls.chain(self.alarms.iter().cloned())
    }
}

/// The ranges with the addresses of Services, and those with their endpoints.
fn destinations(family: Family, held: &Observed, state: &State) -> (Vec<IpNet>, Vec<IpNet>) {
    let services = state.ownership().service_ranges().into_iter();
    let services = services.chain(state.pool_ranges());
    let pods = state.nodes().flat_map(|node| &node.pod_cidrs);
    let pods = pods.chain(&state.proxy().cluster_cidrs).copied();
    let reals = held.servers.values();
    let reals = reals.flat_map(|(_, reals)| reals.keys().map(|real| real.ip()));
    // A rule for a range with an address of the node would open the node itself, or its neighbours.
    let excludes_node = |net: &IpNet| !state.own_addresses().any(|own| net.contains(&own));
    let addresses = held.addresses.iter().copied();
    (
        covered(addresses, services.filter(excludes_node), family),
        covered(reals, pods.filter(excludes_node), family),
    )
}

/// These ranges, and after them the addresses that none of them has.
fn covered(
    addresses: impl Iterator<Item = IpAddr>,
    ranges: impl Iterator<Item = IpNet>,
    family: Family,
) -> Vec<IpNet> {
    let ranges = merged(ranges, family);
    let rest = addresses.filter(|addr| !ranges.iter().any(|net| net.contains(addr)));
    let rest = merged(rest.map(IpNet::from), family);
    [ranges, rest].concat()
}
