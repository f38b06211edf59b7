//! The proxy's reports to the rest of the agent: the programmed IPs, the status of each Service, and the proxy's health.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject, kinds};
use ferrolb_api::view::{ServiceType, TrafficPolicy};
use ferrolb_api::{ObjectKey, delta};
use tokio::sync::watch;

use crate::datapath::{Datapath, ServiceReport};
use crate::meter::Meter;
use crate::plan::{ServicePlan, bridges, refusal};
use crate::planner::Planner;
use crate::snapshot::{self, NoScheduler, ServiceStatus, Snapshot};
use crate::state::State;
use crate::sync_loop::watchdog::Watchdog;

mod left_out;

use left_out::LeftOutIndex;

/// Publishes the programmed IPs, the proxy's health, and each Service's status.
#[derive(Debug)]
pub struct Reporter {
    programmed: delta::Sender<IpAddr, ()>,
    status: watch::Sender<Snapshot>,
    services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
    /// All Services have been programmed once.
    has_started: bool,
    /// Services with only remote endpoints and a `Local` traffic policy: internal first, then external.
    no_local_endpoints: [BTreeSet<ObjectKey>; 2],
    /// Services whose external traffic is forwarded to other nodes.
    forwarded: BTreeSet<ObjectKey>,
    left_out: LeftOutIndex,
    turns: Arc<AtomicU64>,
}

impl Reporter {
    /// Creates the proxy's status reporter. `programmed` receives each IP once all Services on it are programmed, even without endpoints,
    /// and is complete after the first sync. `services` receives the status of every Service that a sync touched.
    pub fn new(
        programmed: delta::Sender<IpAddr, ()>,
        status: watch::Sender<Snapshot>,
        services: delta::Sender<ObjectKey, Arc<ServiceStatus>>,
    ) -> Self {
        Self {
            programmed,
            status,
            services,
            has_started: false,
            no_local_endpoints: Default::default(),
            forwarded: BTreeSet::new(),
            left_out: LeftOutIndex::default(),
            turns: Arc::default(),
        }
    }

    /// A watchdog for the sync loop that uses this reporter.
    #[doc(hidden)]
    pub fn watchdog(&self) -> Watchdog {
        Watchdog::new(Arc::clone(&self.turns))
    }

    /// Tells the watchdog that the sync loop has finished a step.
    pub(crate) fn count_turn(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Subscribes to the proxy's health snapshot.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Snapshot> {
        self.status.subscribe()
    }

    /// Makes the proxy's next published status show that the initial sync has ended.
    pub(crate) fn set_started(&mut self) {
        self.has_started = true;
    }

    /// Publishes the datapath's report: programmed IPs, Service statuses and problems.
    pub(crate) fn publish(
        &mut self,
        datapath: &mut impl Datapath,
        planner: &Planner,
        localhost_problem: Option<&Problem>,
        meter: &Meter,
    ) {
        let report = datapath.take_report(planner);
        let addresses = report.addresses.into_iter();
        let addresses = addresses.map(|(addr, is_ready)| (addr, is_ready.then_some(())));
        self.programmed.send(addresses.collect());
        if self.has_started && !report.is_waiting {
            self.programmed.complete();
        }
        let mut services = BTreeMap::new();
        for (key, plan) in report.services {
            let plan = plan.or_else(|| planner.plan(&key));
            let lacks = plan.as_ref().map_or([false; 2], |plan| plan.lacks_local());
            for (keys, lacks) in self.no_local_endpoints.iter_mut().zip(lacks) {
                if lacks {
                    keys.insert(key.clone())
                } else {
                    keys.remove(&key)
                };
            }
            if plan
                .as_ref()
                .is_some_and(|plan| plan.forwards_to_other_nodes())
            {
                self.forwarded.insert(key.clone())
            } else {
                self.forwarded.remove(&key)
            };
            let status = plan.and_then(|plan| {
                service_status(planner.state(), &key, &plan, datapath.service(&key))
            });
            self.left_out
                .set(&key, status.as_ref().map(|s| &s.left_out));
            services.insert(key, status.map(Arc::new));
        }
        self.services.send(services);
        self.update_status(|snapshot| {
            snapshot.problems = report.problems;
            snapshot.problems.extend_from_slice(planner.warnings());
            snapshot.problems.extend(localhost_problem.cloned());
            if !self.forwarded.is_empty() {
                snapshot
                    .problems
                    .extend(bridges::filtered_lan(planner.state()));
            }
            snapshot.problems.extend(self.left_out.problems());
            snapshot.firewall = report.firewall;
            snapshot.losses = report.losses;
        });
        let [internal, external] = &self.no_local_endpoints;
        meter.no_local_endpoints(internal.len(), external.len());
        meter.left_out(self.left_out.counts());
    }

    /// Records whether the datapath is unable to serve any Service, and since when.
    pub(crate) fn set_failing(&self, is_failing: bool, now: Instant) {
        self.update_status(|snapshot| {
            snapshot.is_starting = !self.has_started && !is_failing;
            snapshot.passed |= self.has_started && !is_failing;
            snapshot.failing_since = is_failing.then(|| snapshot.failing_since.unwrap_or(now));
        });
    }

    fn update_status(&self, update: impl FnOnce(&mut Snapshot)) {
        self.status.send_if_modified(|snapshot| {
            let before = snapshot.clone();
            update(snapshot);
            *snapshot != before
        });
    }
}

/// Builds the status of a Service from its plan and the datapath's report.
pub(crate) fn service_status(
    state: &State,
    key: &ObjectKey,
    plan: &ServicePlan,
    report: ServiceReport,
) -> Option<ServiceStatus> {
    let service = state.service(key)?;
    let mut problems = refusal::problems(service, plan);
    let misread = match &service.annotations().scheduler {
        Some(Err(text)) => Some(text),
        _ => None,
    };
    problems.extend(misread.map(|text| {
        let subject = Subject::object_of(Kind::Service, key.clone());
        let text = format!("{} is used, because {text}", state.proxy().scheduler);
        Problem::new(subject, Cause::reported(kinds::UNKNOWN_SCHEDULER, text))
            .field(snapshot::scheduler_field())
    }));
    problems.extend(report.problems);
    problems.extend(left_out::no_other_endpoint(state, key, plan));
    let has_health_check = service.service_type == ServiceType::LoadBalancer
        && service.external_policy == TrafficPolicy::Local;
    Some(ServiceStatus {
        programmed: report.is_programmed,
        problems,
        direct: report.direct,
        health_check_node_port: service.health_check_node_port.filter(|_| has_health_check),
        scheduler_refused: misread
            .map(|_| NoScheduler::Unknown)
            .or(report.lacks_scheduler.then_some(NoScheduler::Lacking)),
        ..snapshot::status(plan)
    })
}
