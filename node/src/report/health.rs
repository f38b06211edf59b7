//! Decides which parts of a node's or a cluster's status need attention. Pure.
//!
//! The tables, the exit code, `ferrolb check` and the web UI all render a [`Health`]. The reader derives it, so it also covers older agents.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::view::ServiceType;
use ferrolb_speaker::snapshot::Status;
use serde::Serialize;

use super::model::{Agent, ClusterStatus, LossStatus, NodeStatus, ServiceState, ServiceStatus};
use super::wording::{grouped, names};

/// The maximum number of Services or nodes named in one message.
const MAX_NAMES: usize = 4;
/// The maximum number of objects named in one merged problem.
const MAX_SUBJECTS: usize = 16;

/// A message about a problem that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The affected objects, the cause and the fix.
    pub text: String,
    /// Whether the problem leaves traffic unaffected.
    pub is_mild: bool,
}

/// The displayed health of one Service.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceHealth {
    /// The Service's state, or `Losing` if its new connections are failing.
    pub state: String,
    /// The reason for `state`.
    pub reason: String,
    /// The Service is degraded, or loses connections.
    pub needs_attention: bool,
    /// Messages about the Service's fault and its lost connections.
    pub details: Vec<String>,
}

/// The health summary of a node's or a cluster's status. Each cause appears once.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// One item for each Service of the status, in the same order.
    pub services: Vec<ServiceHealth>,
    /// The nodes whose agents are missing.
    pub absent_nodes: Vec<String>,
    /// The findings to show: missing agents first, then the other problems.
    pub problems: Vec<Finding>,
    /// Messages about degraded Services, except those already in `problems`.
    pub degraded: Vec<String>,
    /// Messages about Services that are left to another load balancer, which is not a fault.
    pub foreign: Vec<String>,
}

fn fault(text: String) -> Finding {
    let is_mild = false;
    Finding { text, is_mild }
}

fn is_kind(cause: &Cause, kind: &str) -> bool {
    matches!(cause, Cause::Reported { problem, .. } if problem == kind)
}

impl Health {
    /// Assesses the status of an agent.
    pub fn of_node(status: &NodeStatus) -> Self {
        let absent = status.members.iter().filter(|m| m.state != Status::Alive);
        let mut health = Self {
            absent_nodes: absent.map(|m| m.name.clone()).collect(),
            problems: absent_members(status).collect(),
            ..Self::default()
        };
        let services = status.services.iter().map(AsRef::as_ref);
        health.add(services, &status.problems, &status.losses);
        if !status.settled && health.problems.iter().all(|p| p.is_mild) {
            let text = "the agent has not settled yet: run this again in a few seconds";
            health.problems.push(fault(text.to_owned()));
        }
        health
    }

    /// Assesses the status of a cluster.
    pub fn of_cluster(status: &ClusterStatus) -> Self {
        let mut health = Self::default();
        let absent = status.nodes.iter().filter_map(|node| {
            let advice = (node.agent == Agent::Gone).then_some("check the node and its agent pod");
            Some((node.cause.as_deref().or(advice)?, node.name.clone()))
        });
        for (cause, nodes) in grouped(absent) {
            health.problems.push(fault(match nodes.as_slice() {
                [node] => format!("the agent on node {node} is not responding: {cause}"),
                all => format!(
                    "the agents on nodes {} are not responding: {cause}",
                    names(all, MAX_NAMES)
                ),
            }));
            health.absent_nodes.extend(nodes);
        }
        let losses = status.problems.iter().filter_map(|p| {
            let (problem, message) = (is_kind(&p.cause, kinds::LOST_CONNECTIONS), p.message());
            let key = p.subject.object()?.1.to_string();
            problem.then_some((key, LossStatus { problem, message }))
        });
        health.add(status.services.iter(), &status.problems, &losses.collect());
        health
    }

    /// All problems and degraded Services. Empty if the node or cluster is healthy.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        let degraded = self.degraded.iter().map(|s| fault(format!("Service {s}")));
        self.problems.iter().cloned().chain(degraded)
    }

    fn add<'a>(
        &mut self,
        services: impl Iterator<Item = &'a ServiceStatus>,
        problems: &[Problem],
        losses: &BTreeMap<String, LossStatus>,
    ) {
        self.problems.extend(merge_problems(problems));
        let mut stated = BTreeSet::new();
        for problem in problems {
            if let Some((Kind::Service, key)) = problem.subject.object() {
                stated.insert((key, problem.message()));
                stated.insert((key, format!("{}: {}", problem.field, problem.message())));
            }
        }
        let mut sentences = Vec::new();
        for s in services {
            self.services
                .push(assess(s, losses.get(&s.key.to_string())));
            let is_foreign = s.state == ServiceState::Ignored
                && s.service_type == Some(ServiceType::LoadBalancer)
                && s.addresses.is_empty()
                || s.awaits_takeover();
            if is_foreign || s.is_degraded() && !stated.contains(&(&s.key, s.message.clone())) {
                sentences.push(((is_foreign, &s.message), &s.key));
            }
        }
        for ((is_foreign, message), keys) in grouped(sentences) {
            let text = format!("{}: {message}", names(&keys, MAX_NAMES));
            if is_foreign {
                self.foreign.push(text)
            } else {
                self.degraded.push(text)
            }
        }
    }
}

fn assess(service: &ServiceStatus, loss: Option<&LossStatus>) -> ServiceHealth {
    let is_losing = service.state == ServiceState::Serving && loss.is_some_and(|loss| loss.problem);
    let (state, reason) = if is_losing {
        ("Losing".to_owned(), kinds::LOST_CONNECTIONS.to_owned())
    } else {
        (format!("{:?}", service.state), service.reason.to_string())
    };
    let mut details = Vec::from_iter(service.is_degraded().then(|| service.message.clone()));
    details.extend(loss.map(|loss| loss.message.clone()));
    ServiceHealth {
        state,
        reason,
        needs_attention: is_losing || service.is_degraded(),
        details,
    }
}

/// One finding for all problems that differ only in their subject.
pub fn merge_problems(problems: &[Problem]) -> impl Iterator<Item = Finding> {
    let keyed = problems
        .iter()
        .map(|p| ((&p.origin, &p.field, p.message()), p));
    grouped(keyed).into_iter().filter_map(|(_, mut group)| {
        group.dedup();
        let mut problem = (*group.first()?).clone();
        if group.len() > 1 {
            let subjects = Vec::from_iter(group.iter().map(|p| &p.subject));
            let title = names(&subjects, MAX_SUBJECTS);
            problem.subject = Subject::Other { title };
        }
        Some(Finding {
            text: problem.to_string(),
            is_mild: is_kind(&problem.cause, kinds::SLOW)
                || is_kind(&problem.cause, kinds::NO_EFFECT),
        })
    })
}

/// A finding for each node whose agent does not respond. A known cause replaces the generic advice.
pub fn absent_members(status: &NodeStatus) -> impl Iterator<Item = Finding> {
    status.members.iter().filter_map(|member| {
        let (state, advice) = match member.state {
            Status::Alive => return None,
            Status::Held => (
                "keeps its VIPs, but its agent is unavailable",
                "start the agent, unless it is restarting",
            ),
            Status::Dead => ("is dead", "check the node, its agent and its key"),
            Status::Unknown => (
                "has never responded",
                "start its agent with the same key, and open the members' UDP port",
            ),
        };
        let why = member.cause.as_deref().unwrap_or(advice);
        Some(Finding {
            text: format!("member {} {state}: {why}", member.name),
            is_mild: member.state == Status::Held,
        })
    })
}
