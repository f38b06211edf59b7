//! Endpoints that left their Service while they were running: their Pod lost a label, or was deleted without a grace period.
//!
//! Their TCP connections may drain for the Pod's termination grace period. An EndpointSlice does not include that period, so without the
//! Pod they get Kubernetes' default. An endpoint that was terminating when it left has exited, so its real server is removed.
//!
//! A terminating Pod on an unresponsive node stays in the slices, and nothing resets its connections. Its grace period starts once both
//! conditions hold. An endpoint on a Down node gets no grace period.
//!
//! A terminating DNS endpoint is removed while it still answers, because IPVS would keep sending it queries from reused source ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::PeerState;

use super::service::LoweredService;
use crate::datapath::flows::DNS_DRAIN;
use crate::datapath::kernel::Observed;
use crate::linux::ipvs::VirtualServerId;
use crate::plan::{Backend, ServicePlan};
use crate::state::FailedEndpoints;

/// The time between the deletion of a DNS endpoint's conntrack entries and the removal of its real server. Until IPVS has expired the
/// connections of a removed real server, it drops their packets if they have a conntrack entry, and reschedules the others (`ip_vs_in_hook`).
const DNS_REMOVAL_DELAY: Duration = Duration::from_millis(200);

/// The current time, and the default drain period for removed endpoints.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// The current time.
    pub now: Instant,
    /// How long connections to a removed endpoint may drain if its Pod specifies no grace period.
    pub drain: Duration,
}

/// The drain state of one Service's endpoints.
#[derive(Debug, Clone, Default)]
struct EndpointHistory {
    /// The drain deadline of each removed endpoint. An entry stays while the kernel has the real server, so that a failed removal does not
    /// extend the deadline.
    drain_deadlines: BTreeMap<SocketAddr, Instant>,
    /// Endpoints that are terminating.
    terminating: BTreeSet<IpAddr>,
    /// The grace periods of the endpoints whose Pods do not use the default.
    graces: BTreeMap<IpAddr, Duration>,
    /// When each terminating endpoint is removed from a DNS virtual server.
    dns_deadlines: BTreeMap<(VirtualServerId, IpAddr), Instant>,
    /// The earliest future deadline in `drain_deadlines` and `dns_deadlines`.
    next: Option<Instant>,
}

/// The Services with endpoints that were removed, are terminating, or have a non-default grace period.
#[derive(Debug, Clone, Default)]
pub(super) struct Leaving {
    services: BTreeMap<ObjectKey, EndpointHistory>,
    /// The Services with a draining endpoint, ordered by their next deadline.
    order: BTreeSet<(Instant, ObjectKey)>,
}

impl Leaving {
    /// Keeps a Service's removed endpoints in its desired IPVS state, as real servers with weight 0, until their drain deadlines.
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
        let mut drain_deadlines = BTreeMap::new();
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
                let until = before.drain_deadlines.get(addr).copied();
                let grace = graces.get(&addr.ip()).or(before.graces.get(&addr.ip()));
                let until = until.unwrap_or(clock.now + *grace.unwrap_or(&clock.drain));
                drain_deadlines.insert(*addr, until);
                if until > clock.now {
                    Arc::make_mut(&mut wanted.stay).insert(*addr);
                }
            }
        }
        let terminating = backends().filter(|b| b.terminating && !b.lost);
        let terminating = BTreeSet::from_iter(terminating.map(|b| b.addr.ip()));
        let mut dns_deadlines = BTreeMap::new();
        service.retain_dns_drains(plan, |id, addr| {
            if !terminating.contains(&addr) {
                return true;
            }
            let until = before.dns_deadlines.get(&(id, addr)).copied();
            let until = until.unwrap_or(clock.now + DNS_DRAIN + DNS_REMOVAL_DELAY);
            dns_deadlines.insert((id, addr), until);
            until > clock.now
        });
        let history = EndpointHistory {
            next: drain_deadlines
                .values()
                .chain(dns_deadlines.values())
                .filter(|at| **at > clock.now)
                .min()
                .copied(),
            drain_deadlines,
            graces,
            terminating,
            dns_deadlines,
        };
        if let Some(next) = history.next {
            self.order.insert((next, key.clone()));
        }
        if !(history.drain_deadlines.is_empty()
            && history.terminating.is_empty()
            && history.graces.is_empty())
        {
            self.services.insert(key.clone(), history);
        }
    }

    pub(super) fn end_dead_drains(&mut self, failed: &FailedEndpoints, now: Instant) {
        for (key, history) in &mut self.services {
            for (addr, until) in &mut history.drain_deadlines {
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

    /// The earliest drain deadline of any removed endpoint.
    pub(super) fn next(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// The Services with an endpoint whose drain deadline has passed.
    pub(super) fn due(&self, now: Instant) -> BTreeSet<ObjectKey> {
        let due = self.order.iter().take_while(|(at, _)| *at <= now);
        due.map(|(_, key)| key.clone()).collect()
    }
}
