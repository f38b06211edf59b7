//! Groups connection losses by Service, and describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use ferrolb_api::problem::shown;
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

use super::{Leg, Loss, Losses, MAX_REMEMBERED_AGE, MAX_SHOWN_AGE, MIN_LOST, Severity};
use crate::plan::{FrontKey, ServicePlan};
use crate::planner::Planner;

/// The maximum number of addresses listed in one sentence of a loss report.
const MAX_NAMED: usize = 3;
/// The maximum number of failing paths described in one Service's connection loss report.
const MAX_FINDINGS_PER_TEXT: usize = 2;

/// A Service's lost connections on one segment of the path (`leg`), to the endpoints on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    pub(super) leg: Leg,
    pub(super) servers: BTreeSet<FrontKey>,
    pub(super) node: Option<SmolStr>,
    pub(super) endpoints: BTreeSet<SocketAddr>,
    pub(super) lost: u64,
    pub(super) attempts: u64,
}

/// The endpoints that a virtual server gives new connections to, each with its node.
pub(super) fn endpoints(
    plan: &ServicePlan,
    server: FrontKey,
) -> BTreeMap<SocketAddr, Option<SmolStr>> {
    let (addr, number, protocol) = server;
    let mut all = BTreeMap::new();
    for port in plan.ports.iter().filter(|port| port.protocol == protocol) {
        let Some((front, how)) = port
            .served()
            .find(|(f, _)| (f.addr, f.port) == (addr, number))
        else {
            continue;
        };
        for targets in port.targets.iter().filter(|t| t.family == Family::of(addr)) {
            let used = plan
                .backends
                .get(targets.set)
                .into_iter()
                .flatten()
                .filter(|b| {
                    b.role(front.policy).weight > Some(0)
                        || how.inside_reaches_all && b.cluster.weight > Some(0)
                });
            all.extend(used.map(|b| (targets.numbers.resolve(b.addr), b.node.clone())));
        }
    }
    all
}

/// Groups connection losses by Service, most severe first. Forgets the losses of virtual servers and endpoints that are no longer in use.
pub(super) fn findings(
    losses: &mut Losses,
    planner: &Planner,
    now: Instant,
) -> BTreeMap<ObjectKey, Vec<Finding>> {
    let owner = |server: &FrontKey| Some(planner.holder(server)?.0);
    let mut groups = BTreeMap::<ObjectKey, BTreeMap<_, Finding>>::new();
    let mut known = BTreeMap::new();
    losses.answering.retain(|server, _| owner(server).is_some());
    losses.pending.retain(|server, _| owner(server).is_some());
    losses.streaks.retain(|&(server, leg, endpoint), streak| {
        let age = now.saturating_duration_since(streak.last);
        let Some(key) = owner(&server).filter(|_| age < MAX_REMEMBERED_AGE) else {
            return false;
        };
        let used = known.entry(server).or_insert_with(|| {
            planner
                .plan(key)
                .map(|plan| endpoints(&plan, server))
                .unwrap_or_default()
        });
        let (node, named) = match endpoint {
            Some(endpoint) => match used.get(&endpoint) {
                Some(node) => (node.clone(), vec![endpoint]),
                None => return false,
            },
            None if used.is_empty() => return false,
            // Name no endpoint as affected: this node dropped only some connections, and conntrack has not yet shown which endpoints the
            // other connections reached.
            None if streak.reached.is_empty() && streak.lost < streak.attempts => {
                (None, Vec::new())
            }
            None => (
                None,
                Vec::from_iter(used.keys().copied().filter(|e| !streak.reached.contains(e))),
            ),
        };
        if age >= MAX_SHOWN_AGE || streak.lost < MIN_LOST && streak.attempts_since_loss > 0 {
            return true;
        }
        let severity = streak.severity((server, leg, endpoint), losses.answering.get(&server), now);
        let of_service = groups.entry(key.clone()).or_default();
        let finding = of_service
            .entry((leg, node.clone(), severity))
            .or_insert(Finding {
                severity,
                leg,
                servers: BTreeSet::new(),
                node,
                endpoints: BTreeSet::new(),
                lost: 0,
                attempts: 0,
            });
        finding.servers.insert(server);
        finding.endpoints.extend(named);
        finding.lost += streak.lost;
        finding.attempts += streak.attempts;
        true
    });
    let judged = groups.into_iter().map(|(key, all)| {
        let mut all = Vec::from_iter(all.into_values());
        for finding in &mut all {
            if finding.lost < MIN_LOST {
                finding.severity = Severity::Few;
            }
        }
        all.sort_by_key(|finding| std::cmp::Reverse((finding.severity, finding.lost)));
        (key, all)
    });
    judged.collect()
}

fn named(all: impl ExactSizeIterator<Item = String>) -> String {
    let more = all.len().saturating_sub(MAX_NAMED);
    let first = Vec::from_iter(all.take(MAX_NAMED)).join(", ");
    match more {
        0 => first,
        _ => format!("{first} and {more} more"),
    }
}

/// How many connections were lost, and where.
fn text(finding: &Finding) -> String {
    let server =
        |&(addr, port, protocol): &FrontKey| format!("{}/{protocol}", SocketAddr::new(addr, port));
    let (lost, attempts, servers) = (
        finding.lost,
        finding.attempts,
        named(finding.servers.iter().map(server)),
    );
    let on = finding
        .node
        .as_ref()
        .map(|node| format!(" on node {}", shown(node)));
    let endpoints =
        named(finding.endpoints.iter().map(SocketAddr::to_string)) + &on.unwrap_or_default();
    let fact = match finding.leg {
        Leg::Node if finding.endpoints.is_empty() => "were lost on this node".to_owned(),
        Leg::Node => format!("were lost on this node, and none has left it for {endpoints}"),
        Leg::Beyond => {
            format!("that this node sent to {endpoints} were refused there or got no answer")
        }
        Leg::Back => format!(
            "that {endpoints} answered were lost on the way back: the client never completed them"
        ),
    };
    format!("{lost} of the last {attempts} new connections to {servers} {fact}")
}

/// Builds a Service's lost-connection report from its most severe `findings`. `why` supplies the likely cause of each.
pub(super) fn describe(findings: &[Finding], why: impl Fn(&Finding) -> String) -> Option<Loss> {
    let severity = findings.first()?.severity;
    let worst = findings
        .iter()
        .filter(|finding| finding.severity == severity);
    let shown = worst.clone().take(MAX_FINDINGS_PER_TEXT);
    let mut sentences = Vec::from_iter(shown.flat_map(|finding| [text(finding), why(finding)]));
    let more = worst.clone().count().saturating_sub(MAX_FINDINGS_PER_TEXT);
    if more > 0 {
        sentences.push(format!("Connections are lost at {more} more places"));
    }
    Some(Loss {
        severity,
        legs: worst.map(|finding| finding.leg).collect(),
        text: sentences.join(". "),
    })
}
