//! Endpoints that left their Service while they were running: their Pod lost a label, or was deleted without a grace period.
//!
//! Their TCP connections may go on for as long as their Pod has to terminate. An EndpointSlice does not say how long that is, so
//! without the Pod they get Kubernetes' default. Whatever was terminating when it left is gone, and so is its real server.
//!
//! A Pod that is terminating on a node that does not answer stays in the slices, and nobody resets its connections. It gets the same
//! time from then on. An endpoint on a Down node gets no time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::PeerState;

use super::service::LoweredService;
use crate::datapath::kernel::Observed;
use crate::plan::{Backend, ServicePlan};
use crate::state::FailedEndpoints;

/// The clock, and how long connections to an endpoint that left may go on.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// Now.
    pub now: Instant,
    /// The time that such connections have if their Pod names none.
    pub drain: Duration,
}

/// What is known of the endpoints of one Service.
#[derive(Debug, Clone, Default)]
struct EndpointHistory {
    /// When the time of each endpoint that left is over. One whose removal fails must not get more time, so it stays here while the
    /// kernel has it.
    leavers: BTreeMap<SocketAddr, Instant>,
    /// Endpoints that are terminating.
    terminating: BTreeSet<IpAddr>,
    /// Endpoints whose Pods have another time than the default.
    graces: BTreeMap<IpAddr, Duration>,
    /// When the next leaver is to be removed.
    next: Option<Instant>,
}

/// The Services with endpoints that left, are terminating, or have a time of their own.
#[derive(Debug, Clone, Default)]
pub(super) struct Leaving {
    services: BTreeMap<ObjectKey, EndpointHistory>,
    /// Those from which an endpoint is to be removed, by the time.
    order: BTreeSet<(Instant, ObjectKey)>,
}

impl Leaving {
    /// Keeps the endpoints that left a Service among those that may stay in the kernel.
    pub(super) fn keep(
        &mut self,
        key: &ObjectKey,
        plan: &ServicePlan,
        service: &mut LoweredService,
        held: &Observed,
        clock: Clock,
    ) {
        let before = self.forget(key);
        let backends = || plan.backends.iter().flatten();
        let lost = |addr: IpAddr| backends().any(|b| b.lost && b.addr.ip() == addr);
        let grace = |b: &Backend| Some((b.addr.ip(), Duration::from_secs(b.grace?.get().into())));
        let graces: BTreeMap<IpAddr, Duration> = backends().filter_map(grace).collect();
        let mut leavers = BTreeMap::new();
        for (id, wanted) in service.draining_mut() {
            let Some((_, had)) = held.servers.get(id) else {
                continue;
            };
            for addr in had.keys() {
                let stays = wanted.reals.contains_key(addr) || wanted.stay.contains(addr);
                let ended = || before.terminating.contains(&addr.ip()) && !lost(addr.ip());
                if stays || ended() {
                    continue;
                }
                let until = before.leavers.get(addr).copied();
                let grace = graces.get(&addr.ip()).or(before.graces.get(&addr.ip()));
                let until = until.unwrap_or(clock.now + *grace.unwrap_or(&clock.drain));
                leavers.insert(*addr, until);
                if until > clock.now {
                    Arc::make_mut(&mut wanted.stay).insert(*addr);
                }
            }
        }
        let terminating = backends().filter(|b| b.terminating && !b.lost);
        let terminating = terminating.map(|b| b.addr.ip());
        let history = EndpointHistory {
            next: leavers
                .values()
                .filter(|at| **at > clock.now)
                .min()
                .copied(),
            leavers,
            graces,
            terminating: terminating.collect(),
        };
        if let Some(next) = history.next {
            self.order.insert((next, key.clone()));
        }
        if !(history.leavers.is_empty()
            && history.terminating.is_empty()
            && history.graces.is_empty())
        {
            self.services.insert(key.clone(), history);
        }
    }

    pub(super) fn end_dead_drains(&mut self, failed: &FailedEndpoints, now: Instant) {
        for (key, history) in &mut self.services {
            for (addr, until) in &mut history.leavers {
                if *until > now && failed.state(addr.ip()) == PeerState::Down {
                    *until = now;
                    if let Some(later) = history.next.replace(now) {
                        self.order.remove(&(later, key.clone()));
                    }
                    self.order.insert((now, key.clone()));
                }
            }
        }
    }

    /// Forgets a Service.
    pub(super) fn remove(&mut self, key: &ObjectKey) {
        self.forget(key);
    }

    fn forget(&mut self, key: &ObjectKey) -> EndpointHistory {
        let history = self.services.remove(key).unwrap_or_default();
        if let Some(next) = history.next {
            self.order.remove(&(next, key.clone()));
        }
        history
    }

    /// When the next endpoint is removed.
    pub(super) fn next(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// The Services of which an endpoint is to be removed now.
    pub(super) fn due(&self, now: Instant) -> BTreeSet<ObjectKey> {
        let due = self.order.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, key)| key.clone()).collect()
    }
}
