//! Builds the main diagnostic steps of `ferrolb explain`, and maps each reason in a Service's status to the step that fails. Pure.

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Consequence, Part, Problem, Subject, kinds};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::ServiceType;
use ferrolb_node::internal::status::{AddressStatus, ServiceState, ServiceStatus};
use serde::Serialize;

use super::answer::Answer;
use super::kernel;
use super::titles::IN_KERNEL;
use crate::problem::is_reported_as;
use crate::steps::{CheckStep, Mark};

/// The result of `ferrolb explain`: all steps, and the related problems.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Explanation {
    /// `NAMESPACE/NAME`. `None`: the agent knows no Service yet.
    pub(super) service: Option<String>,
    pub(super) steps: Vec<CheckStep>,
    pub(super) around: Vec<Problem>,
    /// The answers of a cluster's nodes. Empty when the local agent was queried directly.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) nodes: Vec<Answer>,
}

/// Inserts the VIP owner election step after the announcement step. Does nothing if there is no announcement step.
pub(super) fn add_election(explanation: &mut Explanation, step: CheckStep) {
    if let Some(at) = explanation
        .steps
        .iter()
        .position(|step| step.title == ANNOUNCED)
    {
        explanation.steps.insert(at + 1, step);
    }
}

/// Adds the names of the Services that share an IP with `service` to the `ferrolb explain` step that shows its IPs.
pub(super) fn add_sharers<'a>(
    explanation: &mut Explanation,
    service: &ServiceStatus,
    all: impl Iterator<Item = &'a ServiceStatus>,
) {
    let is_ours = |other: &AddressStatus| service.addresses.iter().any(|a| a.ip == other.ip);
    let others = all.filter(|s| s.key != service.key && s.addresses.iter().any(is_ours));
    let others: Vec<String> = others.map(|other| other.key.to_string()).collect();
    let step = explanation
        .steps
        .iter_mut()
        .find(|step| step.title == ADDRESS);
    if let Some(step) = step.filter(|step| step.mark == Mark::Good && !others.is_empty()) {
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        step.says += &format!(", shared with {}", kernel::names(&others));
    }
}

/// The stages of serving a Service, in order. A VIP is programmed in the kernel before it is announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Ours,
    Address,
    Programmed,
    Announced,
    Endpoints,
    Granted,
}

const ADDRESS: &str = "it has an external address";
const ANNOUNCED: &str = "a node announces the address";

const STAGES: [(Stage, &str); 6] = [
    (Stage::Ours, "ferrolb serves it"),
    (Stage::Address, ADDRESS),
    (Stage::Programmed, IN_KERNEL),
    (Stage::Announced, ANNOUNCED),
    (Stage::Endpoints, "it has endpoints"),
    (Stage::Granted, "it gets everything that it asks for"),
];

/// The stage of serving a Service that fails for `reason`. `None`: the reason blocks no stage.
fn stage(reason: Reason, has_address: bool) -> Option<Stage> {
    use Reason as R;
    Some(match reason {
        R::NotProxied | R::OtherClass | R::Unreadable => Stage::Ours,
        R::AddressOwned if has_address => Stage::Announced,
        R::NotSettled | R::NodeNotSelected | R::NoLocalEndpoint if !has_address => Stage::Address,
        R::NoPool
        | R::PoolExhausted
        | R::QuotaReached
        | R::UnknownPool
        | R::OutsidePools
        | R::AddressInUse
        | R::PortClash
        | R::AddressOwned
        | R::NamespaceFenced
        | R::FamilyMismatch
        | R::InvalidRequest
        | R::NoMajority
        | R::NoClusterIp => {
            if has_address {
                // The Service keeps its previous IP, so the failing check is whether its new IP request was granted.
                Stage::Granted
            } else {
                Stage::Address
            }
        }
        R::AddressUnchecked
        | R::NoOwner
        | R::NoAdvertisement
        | R::NodeNotSelected
        | R::NodeExcluded
        | R::NetworkUnavailable
        | R::NodeLeaving
        | R::NoLocalEndpoint
        | R::NoInterface
        | R::MemberUnheard
        | R::NoPeer
        | R::NoPeerOfFamily
        | R::PeerDown
        | R::NodeDraining
        | R::NotSettled => Stage::Announced,
        R::NotProgrammed => Stage::Programmed,
        R::NoEndpoints
        | R::PortNotFound
        | R::EndpointNotReady
        | R::EndpointTerminating
        | R::EndpointNotLocal
        | R::EndpointElsewhere => Stage::Endpoints,
        R::HostListens | R::ExternalIpsOff | R::OverLimit | R::NoScheduler => Stage::Granted,
        R::Allocated | R::NotLoadBalancer | R::Announced | R::Programmed | R::EndpointUsed => {
            return None;
        }
    })
}

/// The stage at which a Service fails, if any.
fn fault(service: &ServiceStatus) -> Option<Stage> {
    let stopped = service.is_degraded() || service.state == ServiceState::Ignored;
    stopped.then(|| {
        let rest = match service.endpoints.missing_port {
            Some(_) => Stage::Endpoints,
            None => Stage::Granted,
        };
        stage(service.reason, !service.addresses.is_empty()).unwrap_or(rest)
    })
}

/// Whether the Service passes every stage before kernel programming. If not, the nodes need not be queried.
pub(super) fn reaches_kernel(service: &ServiceStatus) -> bool {
    fault(service).is_none_or(|fault| fault >= Stage::Programmed)
}

/// The explanation from an agent that has not read all objects yet, and so cannot tell whether the Service exists.
pub(super) fn not_synced(problems: &[Problem]) -> Option<Explanation> {
    let waits = problems
        .iter()
        .find(|problem| is_reported_as(problem, kinds::WAITS))?;
    let step = CheckStep {
        title: IN_KERNEL,
        mark: Mark::Fault,
        says: waits.message(),
    };
    Some(Explanation {
        service: None,
        steps: vec![step],
        around: problems.to_vec(),
        nodes: Vec::new(),
    })
}

/// Explains a Service. `kernel` is the result of the kernel programming check, shown if no earlier step fails.
pub(super) fn explain(
    service: &ServiceStatus,
    problems: &[Problem],
    kernel: &CheckStep,
) -> Explanation {
    let balanced = service.service_type == Some(ServiceType::LoadBalancer);
    let fault = fault(service);
    let steps = STAGES.into_iter().filter(|(stage, _)| {
        let outside = matches!(stage, Stage::Address | Stage::Announced);
        balanced || !outside || fault == Some(*stage)
    });
    let steps = steps.map(|(stage, title)| {
        let (mark, says) = match fault {
            // Prefer the agents' own kernel fault, which is more specific than the Service's status message.
            Some(Stage::Programmed) if stage == Stage::Programmed && kernel.mark == Mark::Fault => {
                (Mark::Fault, kernel.says.clone())
            }
            Some(Stage::Address) if stage == Stage::Address => {
                (Mark::Fault, why_no_address(service, problems))
            }
            Some(fault) if fault == stage => (Mark::Fault, service.message.clone()),
            // Show the checks after a fault as unknown, unless the fault is only missing endpoints or a denied IP request.
            Some(fault) if fault < stage && fault < Stage::Endpoints => {
                (Mark::Unknown, String::new())
            }
            _ if stage == Stage::Granted && may_hide_refusal(service, problems) => {
                (Mark::Unknown, String::new())
            }
            _ if stage == Stage::Programmed => (kernel.mark, kernel.says.clone()),
            _ if stage == Stage::Announced => {
                contested(service, problems).unwrap_or_else(|| evidence(service, stage))
            }
            _ => evidence(service, stage),
        };
        let of_kernel = stage == Stage::Programmed;
        let title = if of_kernel { kernel.title } else { title };
        CheckStep { title, mark, says }
    });
    Explanation {
        service: Some(service.key.to_string()),
        steps: steps.collect(),
        around: problems
            .iter()
            .filter(|p| concerns(p, service))
            .cloned()
            .collect(),
        nodes: Vec::new(),
    }
}

/// Why a Service has no load-balancer IP. A missing controller comes first: no other fix works without one, and it may be the controller
/// that should have created the pool.
fn why_no_address(service: &ServiceStatus, problems: &[Problem]) -> String {
    let no_controller = problems
        .iter()
        .find(|problem| is_reported_as(problem, kinds::NO_CONTROLLER));
    no_controller.map_or_else(|| service.message.clone(), Problem::message)
}

/// Whether a request in the Service's spec may have been refused without its status showing that. A pending Service shows only its first
/// fault, and refusals reported in Leases are unknown if the Leases could not be listed.
fn may_hide_refusal(service: &ServiceStatus, problems: &[Problem]) -> bool {
    let lacks_leases = |problem: &Problem| problem.consequence == Consequence::UnknownAgents;
    service.state == ServiceState::Pending || problems.iter().any(lacks_leases)
}

/// Finds a problem with an announced Service. An IP conflict is a fault, because the other machine takes traffic. Other speaker
/// problems, such as members that cannot reach each other, only risk a conflict and are warnings.
fn contested(service: &ServiceStatus, problems: &[Problem]) -> Option<(Mark, String)> {
    let mut own = problems.iter().filter(|p| concerns(p, service));
    if let Some(conflict) = own
        .clone()
        .find(|problem| is_reported_as(problem, kinds::CONFLICT))
    {
        return Some((Mark::Fault, conflict.message()));
    }
    let of_speaker = |p: &&Problem| {
        matches!(
            p.subject,
            Subject::Part {
                part: Part::Speaker,
                ..
            }
        )
    };
    let (_, says) = evidence(service, Stage::Announced);
    let says = format!("the announcement is at risk ({says}): see the problems below");
    own.find(of_speaker).map(|_| (Mark::Warning, says))
}

/// The result and the details to show for a diagnostic stage that has not failed.
fn evidence(service: &ServiceStatus, stage: Stage) -> (Mark, String) {
    let addresses = service.addresses.iter();
    let (known, says) = match stage {
        Stage::Ours if service.awaits_takeover() => (true, service.message.clone()),
        Stage::Ours => {
            let of = service.service_type.map(|of| format!("type {of:?}"));
            (true, of.unwrap_or_default())
        }
        Stage::Address => {
            let all: Vec<String> = addresses.map(|a| a.ip.to_string()).collect();
            let pool = service.pool.as_ref();
            let from = pool.map_or_else(String::new, |pool| format!(" from pool {pool}"));
            (!all.is_empty(), all.join(", ") + &from)
        }
        Stage::Announced => {
            let by = addresses.filter_map(|a| Some(format!("{} {}", a.ip, a.announcers()?)));
            let by: Vec<String> = by.collect();
            if by.is_empty() {
                (false, "no node is known to announce the VIP".to_owned())
            } else {
                (by.len() == service.addresses.len(), by.join(", "))
            }
        }
        Stage::Endpoints => {
            let count = service.endpoints;
            let says = format!("{} of {} are used", count.used, count.total);
            (count.used > 0, says)
        }
        Stage::Programmed | Stage::Granted => (true, String::new()),
    };
    (if known { Mark::Good } else { Mark::Unknown }, says)
}

/// Whether a problem may affect a Service: its subject is the Service, its pool or one of its IPs, or something that
/// all Services depend on.
fn concerns(problem: &Problem, service: &ServiceStatus) -> bool {
    match &problem.subject {
        Subject::Object {
            kind: Kind::Service,
            key,
        } => *key == service.key,
        Subject::Object {
            kind: Kind::IpAddressPool,
            key,
        } => service
            .pool
            .as_deref()
            .is_none_or(|pool| pool == key.name()),
        Subject::Object { kind, .. } => !matches!(kind, Kind::EndpointSlice | Kind::Pod),
        Subject::Address { address, .. } => service.addresses.iter().any(|a| a.ip == *address),
        Subject::Input | Subject::Kind { .. } | Subject::Other { .. } | Subject::Part { .. } => {
            true
        }
    }
}
