//! The state of one Service during an allocation pass: its current IPs, its request, and whether they match.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use ferrolb_api::sharing::REQUEST_FIELDS;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::{Balancer, DualStack};
use smol_str::SmolStr;

use super::arrivals::Arrivals;
use super::cluster::{self, Granted};
use super::context::Context;
use super::index::Index;
use super::node_ports::Numbered;
use super::request::{Families, Family, Request, Source, list};
use super::search::{Choice, Search, keeps, satisfied};
use crate::assignment::Assignment;
use crate::node_ips::scope::uses_node_ips;
use crate::outcome::Outcome;
use crate::pool::Pools;
use crate::pool::sharing::Terms;
use crate::state::State;

/// The working state of one Service during an allocation pass.
pub(super) struct Decision {
    service: Arc<Service>,
    terms: Arc<Terms>,
    old: Arc<Assignment>,
    cluster_ips: Vec<IpAddr>,
    cluster_problem: Option<Outcome>,
    node_ports: Numbered,
    addresses: Vec<IpAddr>,
    pool: Option<SmolStr>,
    /// Another Service that holds one of this Service's VIPs, and why the two may not share it.
    clash: Option<(Reason, ObjectKey)>,
    /// A VIP of this Service that now conflicts with another owner, such as a node.
    evicted: Option<(IpAddr, Owner)>,
    progress: Progress,
}

/// Whether a Service's VIP request is satisfied, pending or refused.
enum Progress {
    /// The Service gets no VIP because of its type or load-balancer class.
    NotOurs(Outcome),
    /// The Service's VIPs satisfy its request.
    Satisfied,
    /// The Service needs VIPs. The outcome, if any, explains why the last search failed.
    Pending(Request, Option<Outcome>),
    /// The Service keeps its current VIPs (possibly none) until its request or the pools change.
    Refused(Outcome),
}

/// The result of an allocation pass for one Service.
pub(super) struct Decided {
    /// The Service's new assignment, or `None` if there is nothing to store.
    pub(super) assignment: Option<Arc<Assignment>>,
    pub(super) outcome: Outcome,
    /// Whether to retry the Service in every allocation pass.
    pub(super) retry: bool,
    /// Whether to retry the Service when a VIP is freed.
    pub(super) retry_when_freed: bool,
}

impl Decision {
    pub(super) fn new(
        service: Arc<Service>,
        old: Arc<Assignment>,
        cluster: Granted,
        node_ports: Numbered,
    ) -> Self {
        Self {
            terms: Arc::new(Terms::of(&service)),
            service,
            old,
            cluster_ips: cluster.ips,
            cluster_problem: cluster.problem,
            node_ports,
            addresses: Vec::new(),
            pool: None,
            clash: None,
            evicted: None,
            progress: Progress::Satisfied,
        }
    }

    /// Creates the allocation state for an unchanged Service that is being retried. Its IPs are still in the allocator's indexes.
    pub(super) fn unchanged(service: Arc<Service>, old: Arc<Assignment>) -> Self {
        let cluster = Granted {
            ips: old.cluster_ips.clone(),
            problem: None,
        };
        let node_ports = Numbered {
            ports: old.node_ports.clone(),
            waits: false,
        };
        Self {
            addresses: old.addresses.clone(),
            pool: old.pool.clone(),
            ..Self::new(service, old, cluster, node_ports)
        }
    }

    /// The Service's VIPs at this point of the allocation pass.
    pub(super) fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The Service's request, if it still needs VIPs.
    pub(super) fn pending(&self) -> Option<&Request> {
        match &self.progress {
            Progress::Pending(request, _) => Some(request),
            _ => None,
        }
    }

    /// The Service's stored sequence number in [`Arrivals`]. The lowest number wins an external IP or node port conflict.
    pub(super) fn arrival(&self) -> Option<NonZeroU32> {
        self.old.arrival
    }

    /// The Service's requested ClusterIPs, if they were refused because one of them is in use elsewhere.
    pub(super) fn refused_cluster_ips(&self) -> &[IpAddr] {
        match &self.cluster_problem {
            Some(problem) if problem.reason == Reason::AddressOwned => &self.service.cluster_ips,
            _ => &[],
        }
    }

    /// The order in which Services reclaim their previous VIPs, lowest first: Services that this allocator does not serve, then unchanged
    /// Services, then Services whose sharing key or ports changed.
    pub(super) fn adoption_order(&self, state: &State) -> (bool, bool) {
        let is_ours = self.balancer(state) == Balancer::Ours;
        (is_ours, is_ours && self.terms_changed())
    }

    fn terms_changed(&self) -> bool {
        !self.old.addresses.is_empty() && self.old.terms != self.terms.fingerprint()
    }

    /// Adds the Service's previous VIPs to `index`, if it may keep them. Returns true if a VIP may have become free or shareable.
    pub(super) fn adopt(&mut self, state: &State, index: &mut Index) -> bool {
        let key = &self.service.key;
        match self.balancer(state) {
            Balancer::Other => {
                // A VIP assigned by another load balancer is in use, whether or not it comes from our pools.
                self.addresses = self.service.vips().collect();
                index.insert(&self.addresses, key, None);
                self.old.addresses != self.addresses
            }
            Balancer::None => !self.old.addresses.is_empty(),
            Balancer::Ours if self.old.addresses.is_empty() => false,
            Balancer::Ours => {
                let changed = self.terms_changed();
                if !changed
                    || index
                        .clash_of(&self.old.addresses, key, &self.terms)
                        .is_none()
                {
                    self.addresses.clone_from(&self.old.addresses);
                    self.pool.clone_from(&self.old.pool);
                    self.hold(&self.addresses, index);
                }
                // The new sharing key or ports may let a pending Service share this VIP.
                changed
            }
        }
    }

    /// Records whether another Service has one of this Service's VIPs although the two may not share it. Neither is evicted, because both
    /// already had the VIP. Call this after all Services' previous VIPs are in `index`.
    pub(super) fn find_clash(&mut self, state: &State, index: &Index) {
        if self.balancer(state) != Balancer::Other {
            let clash = index.clash_of(&self.addresses, &self.service.key, &self.terms);
            self.clash = clash.map(|(reason, holder)| (reason, holder.clone()));
        }
    }

    /// Searches for VIPs. Returns `None` if the Service needs none.
    pub(super) fn search(&self, context: Context<'_>) -> Option<Result<Choice, Outcome>> {
        let search = Search::new(
            &self.service,
            &self.terms,
            self.pending()?,
            &self.addresses,
            context,
        );
        Some(search.run())
    }

    /// In standalone mode, whether to try the VIPs in the Service manifest's `status.loadBalancer`, as exported from a cluster. Applies
    /// only to a Service that has no VIP yet and requests no specific one.
    pub(super) fn shows_addresses(&self, state: &State) -> bool {
        let is_open = self.pending().is_some_and(|r| r.addresses().is_empty());
        let shows = state.is_standalone() && self.service.vips().next().is_some();
        is_open && shows && self.addresses.is_empty()
    }

    /// Returns the VIPs in the manifest's status, if the Service may have them.
    pub(super) fn search_shown(&self, context: Context<'_>) -> Option<Choice> {
        let request = self.pending()?;
        Search::new(&self.service, &self.terms, request, &[], context).shown()
    }

    /// Adds the Service to `index` as a holder of `addresses`.
    pub(super) fn hold(&self, addresses: &[IpAddr], index: &mut Index) {
        index.insert(addresses, &self.service.key, Some(self.terms.clone()));
    }

    /// Assigns VIPs to the Service. Remove its old VIPs from `index` first.
    pub(super) fn assign_vips(&mut self, (addresses, pool): Choice, index: &mut Index) {
        self.hold(&addresses, index);
        if let Some(request) = self.pending() {
            index.remove_wanted(request.addresses(), &self.service.key);
        }
        self.addresses = addresses;
        self.pool = Some(pool.into());
        self.progress = Progress::Satisfied;
    }

    /// Returns the Service's allocation result. `next` is the sequence number that ranks a new Service in external IP and node port
    /// conflicts.
    pub(super) fn finish(
        self,
        state: &State,
        arrivals: &mut Arrivals,
        next: NonZeroU32,
    ) -> Decided {
        let place = (!self.cluster_ips.is_empty()).then(|| self.old.arrival.unwrap_or(next));
        let arrival = arrivals.place(&self.service, place);
        let by_name = self
            .pending()
            .map(|request| matches!(request.source, Source::Addresses(..)));
        let retry = self.clash.is_some()
            || self.may_exchange(state)
            || by_name == Some(true)
            || self.node_ports.waits
            || self.cluster_problem.is_some();
        let retry_when_freed = self.would_complete(state.pools()) || by_name == Some(false);
        let outcome = self.outcome(state.pools());
        let names_cluster_ips =
            !self.service.cluster_ips.is_empty() && cluster::has_any(&self.service);
        let is_served = !self.addresses.is_empty();
        let new = Assignment {
            terms: if is_served {
                self.terms.fingerprint()
            } else {
                0
            },
            pool: self.pool.filter(|_| is_served),
            cluster_ips: self.cluster_ips,
            addresses: self.addresses,
            arrival,
            node_ports: self.node_ports.ports,
        };
        let assignment = if new == Assignment::default() && !names_cluster_ips {
            None
        } else if new == *self.old {
            // Reuse the `Arc`, so that an unchanged assignment stays shared between copies of the assignment map.
            Some(self.old)
        } else {
            Some(Arc::new(new))
        };
        Decided {
            assignment,
            outcome,
            retry,
            retry_when_freed,
        }
    }

    fn outcome(&self, pools: &Pools) -> Outcome {
        if let Some(problem) = &self.cluster_problem {
            return problem.clone();
        }
        let pool = self.pool.as_deref();
        let why = match &self.progress {
            Progress::NotOurs(outcome) => return outcome.clone(),
            Progress::Satisfied => {
                let (addresses, pool) = (list(&self.addresses), pool.unwrap_or_default());
                return Outcome::new(
                    Reason::Allocated,
                    "",
                    format!("has {addresses} from pool {pool}"),
                );
            }
            Progress::Refused(why) | Progress::Pending(_, Some(why)) => why.clone(),
            Progress::Pending(_, None) => {
                Outcome::new(Reason::PoolExhausted, "", "no load-balancer IP was found")
            }
        };
        keeps(why, &self.addresses, pool, self.evicted.as_ref(), pools)
    }

    /// Whether granting the Service's request would release its current VIPs, so that it could swap VIPs with another Service.
    pub(super) fn may_exchange(&self, state: &State) -> bool {
        let Some(request) = self.pending() else {
            return false;
        };
        let pools = state.pools();
        let is_in = |ip: &IpAddr, name: &str| {
            let pool = pools.containing(*ip);
            pool.is_some_and(|pool| pool.key.name() == name)
        };
        let leaves = match &request.source {
            Source::Addresses(..) => true,
            // A Service that has a VIP from this pool keeps it, and only needs one of the other family.
            Source::Pool(name) => !self.addresses.iter().any(|ip| is_in(ip, name)),
            Source::Any => false,
        };
        leaves && !self.addresses.is_empty()
    }

    /// Records why the search found no VIP for a pending Service.
    pub(super) fn set_failure(&mut self, outcome: Option<Outcome>) {
        if let Progress::Pending(_, why) = &mut self.progress {
            *why = outcome;
        }
    }

    /// Whether the Service gets its VIP from this load balancer's pools, from another load balancer, or from none. A Service that uses node
    /// IPs as its load-balancer IPs counts as `Balancer::None`.
    fn balancer(&self, state: &State) -> Balancer {
        if uses_node_ips(state, &self.service) {
            return Balancer::None;
        }
        self.service.balancer(state.settings().class.as_deref())
    }

    /// Why a Service of this type or class gets no load-balancer address at all.
    fn refusal_of_type(&self, state: &State) -> Option<Outcome> {
        match self.balancer(state) {
            Balancer::Ours => None,
            Balancer::None => Some(Outcome::new(
                Reason::NotLoadBalancer,
                "",
                // The message is empty: most Services are not of type LoadBalancer, which needs no explanation.
                "",
            )),
            Balancer::Other => {
                let class = self.service.load_balancer_class.as_deref();
                Some(Outcome::new(
                    Reason::OtherClass,
                    "spec.loadBalancerClass",
                    match class {
                        Some(c) => format!("the Service is left to the load balancer of class {c}"),
                        None => {
                            "the Service has no spec.loadBalancerClass, so it is left to the default load balancer"
                                .to_owned()
                        }
                    },
                ))
            }
        }
    }

    /// Compares the Service's current VIPs with its request, and sets `progress`.
    pub(super) fn evaluate(&mut self, context: Context<'_>) {
        let state = context.state();
        if let Some(refusal) = self.refusal_of_type(state) {
            self.progress = Progress::NotOurs(refusal);
            return;
        }
        let pools = state.pools();
        let evicted = |ip: &IpAddr| {
            pools.containing(*ip)?;
            Some((*ip, context.evicts(*ip)?))
        };
        self.evicted = self.addresses.iter().find_map(evicted);
        let good = self.evicted.is_none();
        let reservation = pools.reservation(&self.service.key);
        let request = Request::of(&self.service, &self.cluster_ips);
        self.progress = match request.and_then(|request| request.with(reservation)) {
            Err(refusal) => Progress::Refused(refusal),
            Ok(request) if self.pool_is_refused(&request, pools) => {
                let pool = self.pool.as_deref().unwrap_or_default();
                Progress::Refused(Outcome::new(
                    Reason::OutsidePools,
                    "",
                    format!("its pool {pool} is refused: correct the pool"),
                ))
            }
            Ok(request)
                if good
                    && satisfied(
                        &request,
                        &self.service,
                        &self.addresses,
                        pools,
                        state.namespaces(),
                    ) =>
            {
                self.pool = self
                    .addresses
                    .first()
                    .and_then(|ip| pools.containing(*ip))
                    .map(|p| p.key.name().into());
                match &self.clash {
                    None => match self.completion(request, pools) {
                        Some(request) => Progress::Pending(request, None),
                        None => Progress::Satisfied,
                    },
                    Some((reason, holder)) => Progress::Refused(Outcome::new(
                        *reason,
                        "",
                        format!(
                            "the Service has the same IP as Service {holder}, but the two may not share it: change or delete one of them"
                        ),
                    )),
                }
            }
            Ok(request) if good && self.keeps_vip_despite_annotation(&request, state) => {
                let asked = list(request.addresses());
                let text = format!(
                    "the Service requests {asked}, but this annotation does not change an assigned IP: remove the annotation, or use metallb.io/loadBalancerIPs"
                );
                Progress::Refused(Outcome::new(Reason::InvalidRequest, request.field, text))
            }
            Ok(request) => match self.reason_to_keep_outside_pools(&request, state) {
                Some(outcome) => Progress::Refused(outcome),
                None => Progress::Pending(request, None),
            },
        };
    }

    /// Whether the Service keeps a usable VIP although an annotation of kube-vip or Cilium asks for another. The annotation may be a
    /// leftover that MetalLB or an earlier version has ignored for years, while clients use the VIP.
    fn keeps_vip_despite_annotation(&self, request: &Request, state: &State) -> bool {
        let is_usable = |ip: &IpAddr| state.may_be_missing_pools() || !state.is_outside(*ip);
        let is_lost = |ip: &IpAddr| is_usable(ip) && !request.addresses().contains(ip);
        REQUEST_FIELDS.contains(&request.field) && self.addresses.iter().any(is_lost)
    }

    /// For a PreferDualStack Service with one VIP, the request for a second VIP from the same pool, if that pool has both families.
    fn completion(&self, request: Request, pools: &Pools) -> Option<Request> {
        let (&[first], Families::Prefer(_)) = (&self.addresses[..], request.families) else {
            return None;
        };
        let pool = pools.containing(first)?;
        let mut ranges = pool.ranges.iter();
        let has_both = ranges.any(|range| Family::of(range.first) != Family::of(first));
        (has_both && !matches!(request.source, Source::Addresses(..))).then(|| Request {
            source: Source::Pool(pool.key.name().to_owned()),
            ..request
        })
    }

    /// Whether a PreferDualStack Service would take a second VIP if one were freed.
    fn would_complete(&self, pools: &Pools) -> bool {
        let prefers = self.service.dual_stack == DualStack::Prefer;
        let request = || Request::of(&self.service, &self.cluster_ips).ok();
        prefers && request().is_some_and(|request| self.completion(request, pools).is_some())
    }

    /// Whether the Service's VIPs came from a pool that is now rejected, and the Service requests no other IPs or pool.
    fn pool_is_refused(&self, request: &Request, pools: &Pools) -> bool {
        let Some(name) = self.pool.as_deref() else {
            return false;
        };
        let other = match &request.source {
            Source::Addresses(asked, _) => {
                asked.len() != self.addresses.len()
                    || !asked.iter().all(|ip| self.addresses.contains(ip))
            }
            Source::Pool(asked) => asked != name,
            Source::Any => false,
        };
        let mut addresses = self.addresses.iter();
        !other && !self.addresses.is_empty() && addresses.all(|ip| pools.refused(name, *ip))
    }

    /// Why the Service keeps a VIP outside all pools: there is no pool, a pool is invalid, or the agents' pools differ. The VIP may come
    /// from a pool that an administrator is still correcting.
    fn reason_to_keep_outside_pools(&self, request: &Request, state: &State) -> Option<Outcome> {
        let pools = state.pools();
        let outside = self
            .addresses
            .iter()
            .any(|ip| pools.containing(*ip).is_none());
        if !outside || matches!(request.source, Source::Addresses(..)) {
            return None;
        }
        if pools.is_empty() {
            return Some(Outcome::new(Reason::NoPool, "", state.no_pool()));
        }
        let why = if state.may_be_missing_pools() {
            "A pool is refused or cannot be read: correct that pool"
        } else if state.are_pools_disputed() {
            "The Service keeps the IP until most members have the same pools: put the same manifests on every node"
        } else {
            return None;
        };
        let text = format!(
            "the Service's IP is in no pool, so a newly started node does not announce it. {why}"
        );
        Some(Outcome::new(Reason::OutsidePools, "", text))
    }
}
