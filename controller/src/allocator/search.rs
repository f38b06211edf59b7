//! Finds VIPs for one request, in MetalLB's order: the requested IPs, the requested pool, the pools pinned to the Service, then the
//! unrestricted pools. Unlike in MetalLB, a VIP with the same sharing key comes before any free IP.

use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{IpAddressPool, range};
use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;

use super::context::Context;
use super::request::{
    FAMILIES_FIELD, FAMILY_FIELD, Families, Family, POOL_FIELD, Request, Source, V4, V6, list,
};
use crate::outcome::Outcome;
use crate::pool::Pools;
use crate::pool::eligible::{Namespaces, automatic, may_use, unknown_namespace};
use crate::pool::range::is_buggy;
use crate::pool::sharing::Terms;
use crate::state::State;

/// The search for one Service's VIPs.
pub(super) struct Search<'a> {
    service: &'a Service,
    terms: &'a Terms,
    request: &'a Request,
    /// The Service's current VIPs, which are preferred if they fit the request.
    old: &'a [IpAddr],
    context: Context<'a>,
}

/// The chosen VIPs and the name of their pool.
pub(super) type Choice = (Vec<IpAddr>, String);

impl<'a> Search<'a> {
    pub(super) fn new(
        service: &'a Service,
        terms: &'a Terms,
        request: &'a Request,
        old: &'a [IpAddr],
        context: Context<'a>,
    ) -> Self {
        Self {
            service,
            terms,
            request,
            old,
            context,
        }
    }

    /// The chosen addresses and their pool, or why there are none.
    pub(super) fn run(&self) -> Result<Choice, Outcome> {
        let pools = self.context.state().pools();
        if pools.is_empty() {
            return Err(Outcome::new(
                Reason::NoPool,
                "",
                self.context.state().no_pool(),
            ));
        }
        match &self.request.source {
            Source::Addresses(asked, pool) => self.choose_requested(asked, pool.as_deref()),
            Source::Pool(name) => {
                let pool = self.named(name, self.context.state())?;
                self.any_of(&[pool]).ok_or_else(|| {
                    if let Some(outcome) = self.over_quota(&[pool]) {
                        return outcome;
                    }
                    let owned = owned(&[pool], self.context);
                    let text = format!(
                        "pool {name} has no IP left for the Service{owned}: extend the pool"
                    );
                    self.exhausted(&[pool], text)
                })
            }
            Source::Any => {
                let open = automatic(pools, self.service, self.context.state().namespaces());
                if open.is_empty() {
                    return Err(Outcome::new(
                        Reason::PoolExhausted,
                        "",
                        "every pool is reserved for other Services or has autoAssign: false: request a pool with the annotation metallb.io/address-pool, or add one",
                    ));
                }
                self.any_of(&open).ok_or_else(|| {
                    if let Some(outcome) = self.over_quota(&open) {
                        return outcome;
                    }
                    let names: Vec<&str> = open.iter().map(|p| p.key.name()).collect();
                    let names = names.join(", ");
                    let owned = owned(&open, self.context);
                    let broken = optional_sentence(self.context.state().broken_pool());
                    let text = format!(
                        "no IP is left for the Service in {names}{owned}: extend a pool{broken}"
                    );
                    self.exhausted(&open, text)
                })
            }
        }
    }

    /// Chooses the VIPs already in the Service's status, if they match its request and are available to it. If a dual-stack pair fails,
    /// tries each VIP alone.
    pub(super) fn shown(&self) -> Option<Choice> {
        let from = match &self.request.source {
            Source::Pool(name) => Some(name.as_str()),
            _ => None,
        };
        let first = self.service.vips().next()?;
        let other = |ip: &IpAddr| Family::of(*ip) != Family::of(first);
        let all: Vec<IpAddr> = [first]
            .into_iter()
            .chain(self.service.vips().find(other))
            .collect();
        let choices = [&all[..]].into_iter().chain(all.chunks(1));
        let mut choices = choices.filter(|ips| self.request.families.fit(ips));
        choices.find_map(|ips| self.choose_requested(ips, from).ok())
    }

    /// A `QuotaReached` outcome, if the Service's namespace has used up its quota in one of `pools`.
    fn over_quota(&self, pools: &[&IpAddressPool]) -> Option<Outcome> {
        let reached = |pool| {
            let of = |family: &Family| {
                self.context
                    .index()
                    .quota_reached(pool, *family, &self.service.key)
            };
            Family::ALL.iter().find_map(of)
        };
        pools.iter().find_map(|pool| {
            let text = quota(pool, reached(pool)?, self.service.key.namespace());
            Some(Outcome::new(Reason::QuotaReached, self.request.field, text))
        })
    }

    fn exhausted(&self, pools: &[&IpAddressPool], message: String) -> Outcome {
        let has = |family| {
            let ranges = pools.iter().flat_map(|p| &p.ranges);
            ranges.map(|r| Family::of(r.first)).any(|f| f == family)
        };
        match self.request.families {
            Families::One(family) if !has(family) => {
                let names: Vec<&str> = pools.iter().map(|p| p.key.name()).collect();
                Outcome::new(
                    Reason::PoolExhausted,
                    FAMILIES_FIELD,
                    format!(
                        "the Service needs an {family} address, and no range of {} is {family}: add one, or set the Service's spec.ipFamilies",
                        names.join(", ")
                    ),
                )
            }
            Families::Both => Outcome::new(
                Reason::PoolExhausted,
                FAMILY_FIELD,
                format!(
                    "{message}; the Service needs an IPv4 and an IPv6 address from the same pool"
                ),
            ),
            _ => Outcome::new(Reason::PoolExhausted, self.request.field, message),
        }
    }

    fn named<'p>(&self, name: &str, state: &'p State) -> Result<&'p IpAddressPool, Outcome> {
        let Some(pool) = state.pools().get(name) else {
            let text = match (
                state.pool_unavailable_reason(name),
                &state.settings().pool_namespace,
            ) {
                (Some(why), _) => format!("the Service requests pool {name}, but {why}"),
                _ if let Some(near) = state.pools().closest_name(name) => {
                    format!(
                        "the Service requests pool {name}, which does not exist: did you mean {near}?"
                    )
                }
                (None, Some(namespace)) => format!(
                    "the Service requests pool {name}, which does not exist in namespace {namespace}: request an existing pool, or create this one there"
                ),
                (None, None) => format!(
                    "the Service requests pool {name}, which does not exist: request an existing pool, or create this one"
                ),
            };
            return Err(Outcome::new(Reason::UnknownPool, POOL_FIELD, text));
        };
        let namespaces = state.namespaces();
        if !may_use(pool, self.service, namespaces) {
            let unknown = unknown_namespace(pool, self.service, namespaces);
            let why = unknown.unwrap_or_else(|| "change the pool or the Service".to_owned());
            return Err(Outcome::new(
                Reason::OutsidePools,
                POOL_FIELD,
                format!(
                    "the Service requests pool {name}, whose serviceAllocation excludes it: {why}"
                ),
            ));
        }
        Ok(pool)
    }

    fn choose_requested(&self, asked: &[IpAddr], from: Option<&str>) -> Result<Choice, Outcome> {
        let pools = self.context.state().pools();
        let from = from
            .map(|name| self.named(name, self.context.state()))
            .transpose()?;
        let mut home: Option<&IpAddressPool> = None;
        for ip in asked {
            let refuse = |reason, why: String| {
                let asks = if self.request.reserved {
                    "the Service's reserved IP is"
                } else {
                    "the Service requests"
                };
                let text = format!("{asks} {ip}, {why}");
                Err(Outcome::new(reason, self.request.field, text))
            };
            let owned = |owner: Owner| {
                refuse(
                    Reason::AddressOwned,
                    format!("which belongs to {owner}: request another IP"),
                )
            };
            let Some(pool) = pools.containing(*ip) else {
                if let Some(owner) = self.context.outside(*ip) {
                    return owned(owner);
                }
                let why = match self.context.state().offered(*ip) {
                    Some(pool) => format!(
                        "which is in pool {pool}, but that pool is not active: fix the error reported for the pool"
                    ),
                    None if range::is_unusable(*ip) => {
                        "which no Service can use: request another IP".to_owned()
                    }
                    None => {
                        let broken = optional_sentence(self.context.state().broken_pool());
                        format!("which is in no pool: add it to one, or request another IP{broken}")
                    }
                };
                return refuse(Reason::OutsidePools, why);
            };
            let name = pool.key.name();
            if from.is_some_and(|f| f.key.name() != name)
                || home.is_some_and(|h| h.key.name() != name)
            {
                return refuse(
                    Reason::OutsidePools,
                    format!(
                        "which is in pool {name}, but the rest of the request is for another pool: request IPs from one pool"
                    ),
                );
            }
            if !may_use(pool, self.service, self.context.state().namespaces()) {
                return refuse(
                    Reason::OutsidePools,
                    format!(
                        "but the serviceAllocation of pool {name} excludes this Service: change the pool or the Service"
                    ),
                );
            }
            if pool.avoid_buggy_ips && is_buggy(*ip) {
                return refuse(
                    Reason::OutsidePools,
                    format!(
                        "which avoidBuggyIPs excludes from pool {name}: request an IP that does not end in 0 or 255"
                    ),
                );
            }
            let owner = if self.old.contains(ip) {
                self.context.evicts(*ip)
            } else {
                self.context.refuses(*ip, &self.service.key)
            };
            if let Some(owner) = owner {
                return owned(owner);
            }
            if let Some((reason, holder)) =
                self.context
                    .index()
                    .clash(*ip, &self.service.key, self.terms)
            {
                let holds = self.context.state().services().get(holder);
                let class = self.context.state().settings().class.as_deref();
                if holds.is_some_and(|s| s.balancer(class) == Balancer::Other) {
                    let text = format!(
                        "which another load balancer assigned to Service {holder}: request another IP"
                    );
                    return refuse(reason, text);
                }
                return refuse(reason, sharing_conflict_text(reason, holder));
            }
            let namespace = self.service.key.namespace();
            if let Some(most) =
                self.context
                    .index()
                    .quota_reached(pool, Family::of(*ip), &self.service.key)
                && !self.old.contains(ip)
                && !self.context.index().is_in_namespace(*ip, namespace)
            {
                return refuse(
                    Reason::QuotaReached,
                    format!("but {}", quota(pool, most, namespace)),
                );
            }
            home = Some(pool);
        }
        let pool = home.map(|p| p.key.name().to_owned()).unwrap_or_default();
        Ok((asked.to_vec(), pool))
    }

    /// The conflicting user, such as a node, that makes `ip` unavailable to the Service.
    fn bars(&self, ip: IpAddr) -> Option<Owner> {
        if self.old.contains(&ip) {
            self.context.evicts(ip)
        } else {
            self.context.bars(ip, &self.service.key, self.terms)
        }
    }

    fn any_of(&self, pools: &[&IpAddressPool]) -> Option<Choice> {
        [true, false]
            .into_iter()
            .find_map(|spare| self.any_of_sparing(pools, spare))
    }

    fn any_of_sparing(&self, pools: &[&IpAddressPool], spare: bool) -> Option<Choice> {
        let choices: &[&[Family]] = match self.request.families {
            Families::One(f) if f == V4 => &[&[V4]],
            Families::One(_) => &[&[V6]],
            Families::Both => &[&[V4, V6]],
            Families::Prefer(f) if f == V4 => &[&[V4, V6], &[V4], &[V6]],
            Families::Prefer(_) => &[&[V6, V4], &[V6], &[V4]],
        };
        choices.iter().find_map(|families| {
            let mut offers = pools.iter().filter_map(|pool| {
                let found: Option<Vec<IpAddr>> = families
                    .iter()
                    .map(|f| self.one_of(pool, *f, spare))
                    .collect();
                found.map(|ips| (ips, pool.key.name().to_owned()))
            });
            let is_free = |ip: &&IpAddr| !self.context.index().holds(**ip);
            match self.terms.key {
                Some(_) => offers.min_by_key(|(ips, _)| ips.iter().filter(is_free).count()),
                None => offers.next(),
            }
        })
    }

    fn one_of(&self, pool: &IpAddressPool, family: Family, spare: bool) -> Option<IpAddr> {
        let has = self.old.iter().copied().find(|ip| {
            Family::of(*ip) == family
                && pool.ranges.iter().any(|r| r.first <= *ip && *ip <= r.last)
                && !(pool.avoid_buggy_ips && is_buggy(*ip))
                && self.context.evicts(*ip).is_none()
                && self
                    .context
                    .index()
                    .clash(*ip, &self.service.key, self.terms)
                    .is_none()
        });
        has.or_else(|| {
            // An IP in another Service's `externalIPs` is assigned last but not excluded, so that no tenant can exhaust a pool by listing
            // its IPs.
            let bars = |ip| {
                if spare && !self.context.index().holds(ip) {
                    self.bars(ip)
                } else {
                    self.context.refuses(ip, &self.service.key)
                }
            };
            let index = self.context.index();
            index.find(pool, family, &self.service.key, self.terms, spare, bars)
        })
    }
}

/// Formats an optional sentence for appending to a message.
fn optional_sentence(sentence: Option<String>) -> String {
    sentence.map_or_else(String::new, |sentence| format!(". {sentence}"))
}

/// A parenthesised suffix for an error message that names an unavailable IP in `pools` and what uses it. Empty if there is no such IP.
fn owned(pools: &[&IpAddressPool], context: Context<'_>) -> String {
    let delayed = pools.iter().filter(|p| !p.reuse_delay.is_zero());
    let mut ranges = delayed.flat_map(|p| &p.ranges);
    if let Some(ip) = ranges.find_map(|r| context.first_delayed(r)) {
        return format!(" ({ip} belongs to {})", Owner::Previous);
    }
    let mut owned = pools
        .iter()
        .filter_map(|p| context.state().owned_in(p.key.name()));
    match owned.next() {
        Some(([one], 1)) => format!(" ({one})"),
        Some(([one, ..], _)) => format!(" (for example, {one})"),
        _ => String::new(),
    }
}

fn quota(pool: &IpAddressPool, most: u32, namespace: &str) -> String {
    let (closed, pool) = (pool.closed, pool.key.name());
    if closed {
        return format!(
            "pool {pool} assigns no IPs, because one of its ferrolb.io annotations is invalid: `ferrolb status` shows which"
        );
    }
    let has = match most {
        0 => format!("pool {pool} has a quota of 0 IPs for namespace {namespace}"),
        1 => format!("namespace {namespace} has reached its quota of 1 IP in pool {pool}"),
        _ => format!("namespace {namespace} has reached its quota of {most} IPs in pool {pool}"),
    };
    format!("{has}: raise the pool's ferrolb.io/quota annotation, or delete a Service")
}

fn sharing_conflict_text(reason: Reason, holder: &ObjectKey) -> String {
    match reason {
        Reason::PortClash => format!(
            "where Service {holder} has the same port and protocol: change the port, or request another IP"
        ),
        Reason::NamespaceFenced => format!(
            "which Service {holder} in another namespace has, and the pool's ferrolb.io/share-across-namespaces annotation forbids sharing: request another IP"
        ),
        _ => format!(
            "which Service {holder} has: give both the same annotation metallb.io/allow-shared-ip, or request another IP"
        ),
    }
}

/// Whether the Service's current VIPs (`old`) satisfy its request and the current pools.
pub(super) fn satisfied(
    request: &Request,
    service: &Service,
    old: &[IpAddr],
    pools: &Pools,
    namespaces: &Namespaces,
) -> bool {
    let mut homes = old.iter().map(|ip| pools.containing(*ip));
    let Some(Some(home)) = homes.next() else {
        return false;
    };
    let one_home = homes.all(|p| p.is_some_and(|p| p.key.name() == home.key.name()));
    let asked_for = match &request.source {
        Source::Addresses(asked, pool) => {
            asked.len() == old.len()
                && asked.iter().all(|ip| old.contains(ip))
                && pool.as_ref().is_none_or(|p| *p == home.key.name())
        }
        Source::Pool(name) => *name == home.key.name(),
        Source::Any => true,
    };
    let buggy = home.avoid_buggy_ips && old.iter().any(|ip| is_buggy(*ip));
    one_home
        && asked_for
        && !buggy
        && request.families.fit(old)
        && may_use(home, service, namespaces)
}

/// Appends "until then it keeps ..." with the Service's `old` VIPs to an allocation failure's message. Also warns if such a VIP may go
/// unannounced, because a node or host uses the IP or because its pool is gone.
pub(super) fn keeps(
    outcome: Outcome,
    old: &[IpAddr],
    from: Option<&str>,
    evicted: Option<&(IpAddr, Owner)>,
    pools: &Pools,
) -> Outcome {
    if old.is_empty() {
        return outcome;
    }
    let mut kept = format!("it keeps {}", list(old));
    kept += &match evicted {
        // A VIP that the API server also allocated as a ClusterIP is still announced.
        Some((_, Owner::ClusterIp(_))) if outcome.reason == Reason::AddressOwned => String::new(),
        Some((ip, owner @ Owner::ClusterIp(_))) => format!(", but {ip} belongs to {owner}"),
        // The `AddressOwned` message already names the IP's conflicting user.
        Some(_) if outcome.reason == Reason::AddressOwned => ", which is not announced".to_owned(),
        Some((ip, owner)) => format!(", but {ip} belongs to {owner} and is not announced"),
        None if from.is_some_and(|pool| pools.get(pool).is_some()) => String::new(),
        None if old.iter().any(|ip| pools.containing(*ip).is_none()) => {
            ", but a newly started node does not announce the IP, because it is in no pool"
                .to_owned()
        }
        None => String::new(),
    };
    outcome.until_then(&kept)
}
