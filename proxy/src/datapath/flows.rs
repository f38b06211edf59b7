//! Deletes the conntrack entries of UDP and SCTP that have outlived their decision. A flow of these lasts as long as its client sends, so
//! one rule is applied at every change: a flow stays exactly while its client is allowed and its endpoint serves.
//!
//! That includes the flows that began before their Service existed, because they lead to no endpoint.
//!
//! A flow to a node that cannot be reached is deleted too, because it would capture a new one from the same port. But that node may come
//! back, so the flows of UDP are saved, and restored then.
//!
//! An attempt of TCP that was never answered has nothing to drain, so it stays only while its endpoint takes new connections. Otherwise
//! a client that repeats its SYN, or that always uses one port, would wait for a dead pod for two minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::view::Protocol;
use ferrolb_api::{Family, ObjectKey};
use ipnet::IpNet;

use crate::config::Kind;
use crate::kernel::{Flow, Kernel, SavedFlow};
use crate::plan::{FrontKey, Planned, ServicePlan};

/// The pause before a deletion that failed is repeated.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A search reads all TCP connections of the node, so the pause after one is so many times as long.
pub(super) const PAUSE_PER_SEARCH_TIME: u32 = 20;

/// Which flows to a virtual server may stay. By default, none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Allowed {
    endpoints: Arc<BTreeSet<SocketAddr>>,
    left_out: Arc<BTreeSet<SocketAddr>>,
    /// `None`: all clients.
    sources: Option<Arc<[IpNet]>>,
}

impl Allowed {
    fn has(&self, flow: &Flow) -> bool {
        let has_client =
            |ranges: &Arc<[IpNet]>| ranges.iter().any(|range| range.contains(&flow.client.ip()));
        self.endpoints.contains(&flow.endpoint) && self.sources.as_ref().is_none_or(has_client)
    }
}

/// The virtual servers of a plan that are not of TCP.
fn allowed(plan: &ServicePlan) -> Vec<(FrontKey, Allowed)> {
    let mut all = Vec::new();
    for port in plan
        .ports
        .iter()
        .filter(|port| port.protocol != Protocol::Tcp)
    {
        for targets in &port.targets {
            let backends = plan.backends.get(targets.set).into_iter().flatten();
            let serving = backends.filter(|backend| backend.keeps_flows);
            let endpoints = Arc::new(serving.map(|b| targets.numbers.resolve(b.addr)).collect());
            let left_out = Arc::new(plan.left_out(targets).collect());
            let fronts = port
                .served()
                .filter(|(front, _)| Family::of(front.addr) == targets.family);
            all.extend(fronts.map(|(front, served)| {
                let (endpoints, sources) = (Arc::clone(&endpoints), served.sources.clone());
                (
                    (front.addr, front.port, port.protocol),
                    Allowed {
                        endpoints,
                        left_out: Arc::clone(&left_out),
                        sources,
                    },
                )
            }));
        }
    }
    all
}

#[derive(Debug)]
pub(super) struct FlowCleaner {
    datapath: Kind,
    services: BTreeMap<ObjectKey, Vec<(FrontKey, Allowed)>>,
    /// The virtual servers whose flows have not been checked since they changed.
    due: BTreeMap<FrontKey, Allowed>,
    retry: Option<Instant>,
    /// The virtual servers with an endpoint that is left out.
    left_out: BTreeSet<FrontKey>,
    saved: BTreeMap<FrontKey, Vec<SavedFlow>>,
    /// The virtual servers of TCP at which an endpoint has ceased to take new connections.
    withdrawn: BTreeSet<SocketAddr>,
    next_search: Option<Instant>,
}

impl FlowCleaner {
    pub(super) fn new(datapath: Kind) -> Self {
        Self {
            datapath,
            services: BTreeMap::new(),
            due: BTreeMap::new(),
            retry: None,
            left_out: BTreeSet::new(),
            saved: BTreeMap::new(),
            withdrawn: BTreeSet::new(),
            next_search: None,
        }
    }

    /// Takes in new plans.
    pub(super) fn planned(&mut self, services: &Planned) {
        let mut changed = Vec::new();
        for (key, plan) in services {
            let new = plan.as_ref().map(|plan| allowed(plan)).unwrap_or_default();
            let old = self.services.remove(key).unwrap_or_default();
            if old != new {
                old.into_iter().for_each(|(front, _)| self.removed(front));
                changed.extend(new.iter().cloned());
            }
            if !new.is_empty() {
                self.services.insert(key.clone(), new);
            }
        }
        // After all removals, because a virtual server may have passed to another Service.
        self.due.extend(changed);
        for (front, allowed) in &self.due {
            if allowed.left_out.is_empty() {
                self.left_out.remove(front);
            } else {
                self.left_out.insert(*front);
            }
        }
    }

    /// Whether flows may be waiting for an endpoint that is left out.
    pub(super) fn has_left_out(&self) -> bool {
        !self.left_out.is_empty()
    }

    /// Takes in that a virtual server is gone.
    pub(super) fn removed(&mut self, front: FrontKey) {
        if front.2 != Protocol::Tcp {
            self.due.insert(front, Allowed::default());
        }
    }

    /// Has all flows checked, because some may have begun while the kernel held something wrong.
    pub(super) fn check_all(&mut self) {
        self.due.extend(self.services.values().flatten().cloned());
    }

    /// Takes in that an endpoint of a virtual server gets no new connections any more.
    pub(super) fn withdrawn(&mut self, (addr, port, protocol): FrontKey) {
        if protocol == Protocol::Tcp {
            self.withdrawn.insert((addr, port).into());
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let search = self.next_search.filter(|_| !self.withdrawn.is_empty());
        self.retry.into_iter().chain(search).min()
    }

    /// Deletes the attempts of TCP that were never answered or were reset, and whose endpoint `is_withdrawn`.
    pub(super) async fn clean_attempts(
        &mut self,
        kernel: &mut impl Kernel,
        is_withdrawn: impl Fn(&Flow) -> bool + Sync,
    ) {
        let now = || tokio::time::Instant::now().into_std();
        let began = now();
        if self.withdrawn.is_empty() || self.next_search.is_some_and(|at| at > began) {
            return;
        }
        let is_stale = |flow: &Flow| (!flow.is_answered || flow.is_reset) && is_withdrawn(flow);
        let mut pause = RETRY_INTERVAL;
        if kernel
            .delete_flows(Protocol::Tcp, &self.withdrawn, is_stale)
            .await
        {
            self.withdrawn.clear();
            pause = (now() - began) * PAUSE_PER_SEARCH_TIME;
        }
        self.next_search = Some(now() + pause);
    }

    /// Restores the saved flows whose endpoints serve again, and forgets those whose endpoints are gone.
    async fn restore(&mut self, kernel: &mut impl Kernel) {
        let mut back = Vec::new();
        for (front, allowed) in &self.due {
            for saved in self.saved.remove(front).unwrap_or_default() {
                if allowed.has(saved.flow()) {
                    back.push(saved);
                } else if allowed.left_out.contains(&saved.flow().endpoint) {
                    self.saved.entry(*front).or_default().push(saved);
                }
            }
        }
        if !back.is_empty() {
            kernel.restore_flows(back).await;
        }
    }

    /// Deletes the stale flows. `is_programmed`: the kernel has all that was planned, so no more of them can begin.
    pub(super) async fn clean(
        &mut self,
        kernel: &mut impl Kernel,
        is_programmed: bool,
        now: Instant,
    ) {
        self.retry = None;
        self.restore(kernel).await;
        for protocol in [Protocol::Udp, Protocol::Sctp] {
            let fronts = self.due.keys().filter(|front| front.2 == protocol);
            let servers = BTreeSet::from_iter(fronts.map(|front| (front.0, front.1).into()));
            let front = |flow: &Flow| (flow.server.ip(), flow.server.port(), protocol);
            let is_stale = |flow: &Flow| {
                // What IPVS translated before the datapath was changed leads nowhere now.
                let is_translated = flow.is_dnat || self.datapath == Kind::Ipvs;
                let allowed = self.due.get(&front(flow));
                !(is_translated && allowed.is_some_and(|allowed| allowed.has(flow)))
            };
            let may_return = |flow: &Flow| {
                let is_left_out = |allowed: &Allowed| allowed.left_out.contains(&flow.endpoint);
                protocol == Protocol::Udp
                    && flow.is_answered
                    && self.due.get(&front(flow)).is_some_and(is_left_out)
            };
            let (has_worked, saved) = kernel
                .delete_and_save_flows(protocol, &servers, is_stale, may_return)
                .await;
            for one in saved {
                self.saved.entry(front(one.flow())).or_default().push(one);
            }
            if !has_worked {
                self.retry = Some(now + RETRY_INTERVAL);
            } else if is_programmed {
                self.due.retain(|front, _| front.2 != protocol);
            }
        }
    }
}
