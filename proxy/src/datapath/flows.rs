//! Deletes stale UDP and SCTP conntrack entries. Such a flow lasts as long as its client sends, so one rule is applied at every change: a
//! flow stays exactly while its client is allowed and its endpoint is serving.
//!
//! Flows that began before their Service existed are deleted too, because they lead to no endpoint.
//!
//! A Suspect endpoint keeps its UDP flows, except DNS. An unanswered flow stays too, because it may be a one-way stream.
//!
//! DNS flows also leave a terminating endpoint, because clients reuse their source ports. Deleting an entry would lose the answer to a
//! pending query, so these flows first get [`DNS_DRAIN`] to expire while they are idle.
//!
//! An unanswered TCP connection attempt has nothing to drain, so it stays only while its endpoint takes new connections. Otherwise a client
//! that repeats its SYN, or that always uses one port, would wait for a dead pod for two minutes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ferrolb_api::internal::PeerState;
use ferrolb_api::view::Protocol;
use ferrolb_api::{Family, ObjectKey};

use super::kernel::Kernel;
use crate::config::Kind;
use crate::linux::conntrack::{Worker, lock};
use crate::plan::{DNS, FrontKey, Planned, ServicePlan};
use crate::state::FailedEndpoints;

mod search;
mod stale;

pub(super) use stale::Ending;
use stale::{Allowed, StaleEntries};

/// How long DNS flows may stay with a terminating endpoint. CoreDNS usually answers for 5 s more (`lameduck`).
pub(super) const DNS_DRAIN: Duration = Duration::from_secs(3);

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Lists a Service's UDP and SCTP virtual servers, each with the endpoints and clients whose conntrack entries remain valid. Drain
/// deadlines carry over from `old`, the previous result.
fn allowed(
    plan: &ServicePlan,
    old: &[(FrontKey, Allowed)],
    now: Instant,
) -> Vec<(FrontKey, Allowed)> {
    let mut all = Vec::new();
    for port in plan
        .ports
        .iter()
        .filter(|port| port.protocol != Protocol::Tcp)
    {
        for targets in &port.targets {
            let backends = plan.backends.get(targets.set).into_iter().flatten();
            let serving = backends.filter(|backend| backend.keeps_flows_of(port));
            let endpoints = Arc::new(
                serving
                    .clone()
                    .map(|b| targets.numbers.resolve(b.addr))
                    .collect(),
            );
            let fronts = port
                .served()
                .filter(|(front, _)| Family::of(front.addr) == targets.family);
            let is_dns = (port.port, port.protocol) == DNS;
            let terminating = Vec::from_iter(serving.filter(|b| is_dns && b.terminating));
            for (front, served) in fronts {
                let key = (front.addr, front.port, port.protocol);
                let mut allowed = Allowed {
                    endpoints: Arc::clone(&endpoints),
                    sources: served.sources.clone(),
                    draining: BTreeMap::new(),
                };
                for backend in &terminating {
                    // A terminating endpoint still gets new flows if no other endpoint is ready.
                    let inside = backend.cluster.weight.filter(|_| served.inside_reaches_all);
                    if backend.role(front.policy).weight.max(inside) <= Some(0) {
                        let addr = targets.numbers.resolve(backend.addr);
                        let before = old.iter().find(|(front, _)| *front == key);
                        let deadline = before.and_then(|(_, old)| old.draining.get(&addr).copied());
                        Arc::make_mut(&mut allowed.endpoints).remove(&addr);
                        allowed
                            .draining
                            .insert(addr, deadline.unwrap_or(now + DNS_DRAIN));
                    }
                }
                all.push((key, allowed));
            }
        }
    }
    all
}

#[derive(Debug)]
pub(super) struct FlowCleaner {
    services: BTreeMap<ObjectKey, Vec<(FrontKey, Allowed)>>,
    /// The virtual servers that have changed since the last successful sync.
    due: BTreeMap<FrontKey, Allowed>,
    /// The TCP conntrack entries to delete after this sync: virtual server, endpoint, and whether all connections or only failed attempts.
    endings: Vec<(FrontKey, SocketAddr, Ending)>,
    stale: Arc<Mutex<StaleEntries>>,
    /// The thread that searches conntrack for stale entries. Without one, as with the in-memory kernel, `clean` searches by itself.
    worker: Option<Worker>,
    /// The thread that deletes the unanswered SYNs to failed nodes. Separate, so that a long search by `worker` causes no delay.
    syn_worker: Option<Worker>,
}

impl FlowCleaner {
    pub(super) fn new(datapath: Kind, kernel: &impl Kernel) -> Self {
        let stale = Arc::new(Mutex::new(StaleEntries::new(datapath)));
        let shared = Arc::clone(&stale);
        let start = |flows| {
            Worker::start("flow-cleaner", async move |requests| {
                search::run(flows, &shared, requests).await
            })
            .ok()
        };
        let shared = Arc::clone(&stale);
        let start_syns = |flows| {
            let run = async move |requests| search::run_urgent(flows, &shared, requests).await;
            Worker::start("syn-cleaner", run).ok()
        };
        Self {
            services: BTreeMap::new(),
            due: BTreeMap::new(),
            endings: Vec::new(),
            stale,
            worker: kernel.open_flows().and_then(start),
            syn_worker: kernel.open_flows().and_then(start_syns),
        }
    }

    /// Marks the UDP and SCTP virtual servers whose plans have changed, so that their conntrack entries are checked for staleness.
    pub(super) fn planned(&mut self, services: &Planned) {
        let mut changed = Vec::new();
        for (key, plan) in services {
            let old = self.services.remove(key).unwrap_or_default();
            let new = plan
                .as_ref()
                .map_or(Vec::new(), |plan| allowed(plan, &old, now()));
            if old != new {
                old.into_iter().for_each(|(front, _)| self.removed(front));
                changed.extend(new.iter().cloned());
            }
            if !new.is_empty() {
                self.services.insert(key.clone(), new);
            }
        }
        // Add the changes after all removals, because a virtual server may have moved to another Service.
        self.due.extend(changed);
        for (front, allowed) in &self.due {
            lock(&self.stale).allow(*front, allowed);
        }
    }

    /// Marks all UDP or SCTP flows of a removed virtual server as stale.
    pub(super) fn removed(&mut self, front: FrontKey) {
        if front.2 != Protocol::Tcp {
            self.due.insert(front, Allowed::default());
        }
    }

    /// Schedules a check of all UDP and SCTP conntrack entries, because some flows may have begun while the kernel had wrong rules.
    pub(super) fn check_all(&mut self) {
        self.due.extend(self.services.values().flatten().cloned());
    }

    /// Schedules the deletion of TCP conntrack entries that lead from a virtual server to an endpoint.
    pub(super) fn end(&mut self, front: FrontKey, endpoint: SocketAddr, ending: Ending) {
        if front.2 == Protocol::Tcp {
            self.endings.push((front, endpoint, ending));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match self.worker {
            Some(_) => None,
            None => lock(&self.stale).next_search(now()),
        }
    }

    /// Starts deleting stale conntrack entries. If `is_programmed` is false (the sync was incomplete), the next call checks the same UDP
    /// and SCTP virtual servers again. `applies` returns whether a scheduled TCP deletion is still needed, since its endpoint may be back.
    pub(super) async fn clean(
        &mut self,
        kernel: &mut impl Kernel,
        is_programmed: bool,
        failed: &FailedEndpoints,
        applies: impl Fn(FrontKey, SocketAddr, Ending) -> bool,
    ) {
        let has_news = !self.due.is_empty() || !self.endings.is_empty();
        let mut is_urgent = false;
        {
            let mut stale = lock(&self.stale);
            for (front, allowed) in &self.due {
                stale.allow(*front, allowed);
                stale.check(*front);
            }
            for (front, endpoint, ending) in std::mem::take(&mut self.endings) {
                stale.end(front, endpoint, ending);
                is_urgent |= failed.state(endpoint.ip()) != PeerState::Up;
            }
            stale.retain_endings(applies);
        }
        if is_programmed {
            self.due.clear();
        }
        if is_urgent && let Some(worker) = &self.syn_worker {
            drop(worker.wake());
        }
        match &self.worker {
            Some(worker) if has_news => worker.wake_and_wait().await,
            Some(_) => {}
            None => self.search(kernel).await,
        }
    }

    async fn search(&self, kernel: &mut impl Kernel) {
        for protocol in search::PROTOCOLS {
            let Some(search) = lock(&self.stale).begin(protocol, now()) else {
                continue;
            };
            let ended = kernel.delete_flows(protocol, &search.servers, |flow| {
                lock(&self.stale).contains(protocol, flow)
            });
            let has_worked = ended.await;
            lock(&self.stale).finish(search, has_worked, 0, now());
        }
    }
}
