//! Translates one Service's plan into the virtual servers of the nftables datapath. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use ferrolb_api::hash::fnv1a;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::scheduler::Scheduler;
use ferrolb_api::view::TrafficPolicy;
use ferrolb_api::{Family, ObjectKey};

use super::slots::{Slots, WEIGHTED_ROUND_ROBIN, Weights, hash_slots, substitute};
use crate::datapath::ServiceReport;
use crate::plan::{Backend, FrontKey, PortPlan, Reach, Served, ServicePlan};
use crate::snapshot::scheduler_field;

/// Limits kernel memory: each IP and port has its own endpoint map entries (slots), which add up in a Service with many ports.
const MAX_SLOTS_PER_SERVICE: usize = 131_072;

/// The desired behaviour of one Service IP, port and protocol.
#[derive(Debug)]
pub(super) struct VirtualServer {
    pub(super) service: ObjectKey,
    pub(super) served: Served,
    pub(super) is_cluster_ip: bool,
    pub(super) policy: TrafficPolicy,
    pub(super) affinity: Option<Affinity>,
    /// The endpoint selection tables: one for the traffic policy, and optionally one with all endpoints, for this node and its pods.
    pub(super) slots: [Option<Arc<Slots>>; 2],
    /// All endpoints, sorted, including those that get no new connections.
    pub(super) endpoints: Arc<[Endpoint]>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Affinity {
    /// The nonzero ID of a Service port, under which session affinity remembers clients across all its IPs. A hash, so
    /// it survives a restart.
    pub(super) port: u32,
    pub(super) seconds: u32,
}

/// The endpoint state that determines how long TCP connections to the endpoint survive.
#[derive(Debug, Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) addr: SocketAddr,
    pub(super) keeps_connections: bool,
    pub(super) takes_new: bool,
    /// The endpoint gets no new clients, but keeps its clients with session affinity.
    pub(super) is_affinity_only: bool,
    pub(super) is_terminating: bool,
    pub(super) grace: Option<NonZeroU16>,
}

/// The desired kernel state and the status of one Service.
#[derive(Debug, Default)]
pub(super) struct LoweredService {
    pub(super) servers: Vec<(FrontKey, VirtualServer)>,
    /// The IPs of the Service's pods on this node.
    pub(super) hairpins: BTreeSet<IpAddr>,
    /// The scheduler that the Service requests, if only IPVS supports it.
    pub(super) missing_scheduler: Option<&'static str>,
    pub(super) report: ServiceReport,
}

/// The message that explains why `wanted` is replaced, or `None` if this datapath supports that scheduler.
pub(super) fn why_substituted(wanted: Scheduler) -> Option<String> {
    let given = substitute(wanted);
    (given != wanted).then(|| {
        format!("the nftables datapath has no scheduler {wanted}, so {given} is used: choose rr, wrr, sh or mh, or run the node with --proxy ipvs")
    })
}

/// Translates a Service's plan into virtual servers. `configured` is the scheduler of a Service that names none.
pub(super) fn lower(key: &ObjectKey, plan: &ServicePlan, configured: Scheduler) -> LoweredService {
    let tables = plan.ports.iter().flat_map(PortPlan::served);
    let tables: usize = tables
        .map(|(_, served)| 1 + usize::from(served.inside_reaches_all))
        .sum();
    let room = MAX_SLOTS_PER_SERVICE / tables.max(1);
    let (scheduler, lack) = scheduler(plan, configured, room);
    let (mut out, mut ignores_weights) = (LoweredService::default(), false);
    for port in &plan.ports {
        let affinity = plan.affinity.map(|seconds| {
            let hash = fnv1a(format!("{key}:{}/{}", port.port, port.protocol).bytes());
            Affinity {
                port: ((hash ^ hash >> 32) as u32).max(1),
                seconds,
            }
        });
        for targets in &port.targets {
            let backends = plan.backends.get(targets.set).into_iter().flatten();
            let backends =
                BTreeMap::from_iter(backends.map(|b| (targets.numbers.resolve(b.addr), b)));
            let endpoints: Arc<[Endpoint]> = backends
                .iter()
                .map(|(addr, b)| endpoint(*addr, b))
                .collect();
            let mut made = BTreeMap::new();
            let mut slots = |policy| {
                Arc::clone(made.entry(policy).or_insert_with(|| {
                    let weights = weights(&backends, policy);
                    ignores_weights |= scheduler == Scheduler::ROUND_ROBIN
                        && weights.values().min() != weights.values().max();
                    Arc::new(Slots::new(scheduler, &weights, room))
                }))
            };
            for (front, served) in port
                .served()
                .filter(|(front, _)| Family::of(front.addr) == targets.family)
            {
                let inside = served.inside_reaches_all.then_some(TrafficPolicy::Cluster);
                let server = VirtualServer {
                    service: key.clone(),
                    served: served.clone(),
                    is_cluster_ip: front.reach == Reach::ClusterIp,
                    policy: front.policy,
                    affinity,
                    slots: [Some(front.policy), inside].map(|policy| policy.map(&mut slots)),
                    endpoints: Arc::clone(&endpoints),
                };
                out.servers
                    .push(((front.addr, front.port, port.protocol), server));
            }
        }
    }
    let pods = plan
        .backends
        .iter()
        .flatten()
        .filter(|b| b.may_be_own_client());
    out.hairpins = pods.map(|b| b.addr.ip()).collect();
    out.missing_scheduler = plan
        .scheduler
        .filter(|s| substitute(*s) != *s)
        .map(|s| s.name);
    out.report = report(key, lack, ignores_weights);
    out
}

/// The scheduler that a Service gets, and the reason if that scheduler is a substitute. An unsupported default (`configured`)
/// yields no reason here, because the node's status reports it.
fn scheduler(
    plan: &ServicePlan,
    configured: Scheduler,
    room: usize,
) -> (Scheduler, Option<String>) {
    let given = substitute(plan.scheduler.unwrap_or(configured));
    let endpoints = plan.backends.iter().map(Vec::len).max().unwrap_or(0);
    if given.hashes() && endpoints > 1 && hash_slots(endpoints) as usize > room {
        let why = format!(
            "the scheduler {given} needs more than {MAX_SLOTS_PER_SERVICE} slots for this many IPs and ports, so wrr is used: split the Service"
        );
        return (WEIGHTED_ROUND_ROBIN, Some(why));
    }
    (given, plan.scheduler.and_then(why_substituted))
}

fn weights(backends: &BTreeMap<SocketAddr, &Backend>, policy: TrafficPolicy) -> Weights {
    let all = backends
        .iter()
        .filter_map(|(addr, b)| Some((*addr, b.role(policy).weight?)));
    all.filter(|(_, weight)| *weight > 0).collect()
}

fn endpoint(addr: SocketAddr, backend: &Backend) -> Endpoint {
    let is_affinity_only = backend.cluster.is_affinity_only();
    Endpoint {
        addr,
        keeps_connections: backend.cluster.weight.or(backend.local.weight).is_some(),
        takes_new: backend.cluster.weight.max(backend.local.weight) > Some(0) || is_affinity_only,
        is_affinity_only,
        is_terminating: backend.terminating,
        grace: backend.grace,
    }
}

fn report(key: &ObjectKey, lack: Option<String>, ignores_weights: bool) -> ServiceReport {
    let problem = |kind, text: &str| {
        let subject = Subject::object_of(Kind::Service, key.clone());
        Problem::new(subject, Cause::reported(kind, text.to_owned())).field(scheduler_field())
    };
    let unweighted = "the Service's endpoints have different weights, but the scheduler rr ignores weights: use wrr";
    let unweighted = ignores_weights.then(|| problem(kinds::UNUSED_WEIGHTS, unweighted));
    let lacks = lack.iter().map(|text| problem(kinds::NO_SCHEDULER, text));
    ServiceReport {
        is_programmed: false,
        direct: Vec::new(),
        lacks_scheduler: lack.is_some(),
        problems: lacks.chain(unweighted).collect(),
    }
}
