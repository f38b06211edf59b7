//! An index of the Services that hold each VIP, which also finds the next free or shareable IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::internal::uncount;
use ferrolb_api::ownership::Owner;
use ferrolb_api::reason::Reason;
use smallvec::SmallVec;

use super::request::Family;
use super::vacancies::Vacancies;
use crate::pool::Pools;
use crate::pool::range::{Runs, is_buggy};
use crate::pool::sharing::Terms;

/// The sharing key (`allow-shared-ip`) and ports of a Service that holds a VIP. `None` if the Service object is missing or belongs to
/// another load balancer; no new Service may then share the VIP.
type Holder = Option<Arc<Terms>>;

/// The Services that hold each VIP.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The holders of each VIP, sorted by key. Almost every VIP has a single holder, which needs no heap allocation.
    holders: BTreeMap<IpAddr, SmallVec<[(ObjectKey, Holder); 1]>>,
    taken: Runs,
    vacancies: Vacancies,
    /// Maps each sharing key (`allow-shared-ip`) to the VIPs of the Services that use the key.
    shared: BTreeMap<String, BTreeSet<IpAddr>>,
    /// One placeholder for the IP sharing settings of all Services without `allow-shared-ip`, so that their ports need not be stored.
    unshared: Arc<Terms>,
    /// Namespace -> VIP -> number of the namespace's Services that hold the VIP. `None` if no pool has a quota.
    namespaces: Option<BTreeMap<String, BTreeMap<IpAddr, usize>>>,
    /// Ranges whose IPs may be shared only within a namespace.
    fenced: Vec<AddressRange>,
    /// IPs that Services request explicitly but do not have. Other Services get them only if nothing else is left.
    wanted: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
}

impl Index {
    pub(super) fn new(pools: &Pools) -> Self {
        let fenced = pools.iter().filter(|pool| pool.fenced);
        Self {
            vacancies: Vacancies::new(pools),
            namespaces: pools.have_quotas().then(BTreeMap::new),
            fenced: fenced.flat_map(|pool| &pool.ranges).copied().collect(),
            ..Self::default()
        }
    }

    /// Whether any pool has a namespace quota.
    pub(super) fn has_quotas(&self) -> bool {
        self.namespaces.is_some()
    }

    /// Returns the pool's quota for the Service's namespace, if other Services there have used it up for `family`.
    pub(super) fn quota_reached(
        &self,
        pool: &IpAddressPool,
        family: Family,
        key: &ObjectKey,
    ) -> Option<u32> {
        let most = pool.quota(key.namespace())?;
        let of = self.namespaces.as_ref()?.get(key.namespace());
        let ranges = pool.ranges.iter().filter(|r| Family::of(r.first) == family);
        let held = of.into_iter();
        let held = held.flat_map(|of| ranges.clone().flat_map(|r| of.range(r.first..=r.last)));
        let others = held.filter(|(ip, count)| **count > 1 || !self.is_holder(**ip, key));
        (others.count() >= most as usize).then_some(most)
    }

    /// The VIPs of each namespace. Empty unless a pool has a quota.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = IpAddr>)> {
        let all = self.namespaces.iter().flatten();
        all.map(|(namespace, held)| (namespace.as_str(), held.keys().copied()))
    }

    /// Whether any Service in `namespace` has the VIP `ip`. Always false unless a pool has a quota.
    pub(super) fn is_in_namespace(&self, ip: IpAddr, namespace: &str) -> bool {
        let of = self.namespaces.as_ref().and_then(|all| all.get(namespace));
        of.is_some_and(|addresses| addresses.contains_key(&ip))
    }

    pub(super) fn insert(&mut self, ips: &[IpAddr], key: &ObjectKey, terms: Holder) {
        // A Service without a sharing key never shares its VIP, so store a common placeholder instead of its ports.
        let terms = terms.map(|terms| match terms.key {
            Some(_) => terms,
            None => Arc::clone(&self.unshared),
        });
        for ip in ips {
            if let Some(name) = terms.as_ref().and_then(|t| t.name()) {
                self.shared.entry(name.to_owned()).or_default().insert(*ip);
            }
            self.taken.insert(*ip);
            self.vacancies.update(*ip, &self.taken);
            let holders = self.holders.entry(*ip).or_default();
            match find(holders, key) {
                Ok(at) => holders[at].1 = terms.clone(),
                Err(at) => {
                    holders.insert(at, (key.clone(), terms.clone()));
                    if let Some(namespaces) = &mut self.namespaces {
                        let of = namespaces.entry(key.namespace().to_owned());
                        *of.or_default().entry(*ip).or_default() += 1;
                    }
                }
            }
        }
    }

    /// The number of assigned VIPs from `first` to `last`.
    pub(super) fn taken(&self, first: IpAddr, last: IpAddr) -> u128 {
        self.taken.count(first, last)
    }

    /// The contiguous runs of assigned IPs within `range`.
    pub(super) fn runs(&self, range: &AddressRange) -> impl Iterator<Item = AddressRange> {
        let runs = self.taken.within(range.first, range.last);
        runs.map(|(first, last)| AddressRange { first, last })
    }

    pub(super) fn remove(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        for ip in ips {
            let Some(holders) = self.holders.get_mut(ip) else {
                continue;
            };
            let Ok(at) = find(holders, key) else {
                continue;
            };
            let (_, gone) = holders.remove(at);
            let of = self.namespaces.as_mut();
            if let Some(addresses) = of.and_then(|all| all.get_mut(key.namespace())) {
                uncount(addresses, ip);
            }
            let name = gone.as_ref().and_then(|t| t.name());
            let still = |h: &Holder| h.as_ref().and_then(|t| t.name()) == name;
            if let Some(name) = name
                && !holders.iter().any(|(_, h)| still(h))
                && let Some(addresses) = self.shared.get_mut(name)
            {
                addresses.remove(ip);
                if addresses.is_empty() {
                    self.shared.remove(name);
                }
            }
            if holders.is_empty() {
                self.holders.remove(ip);
                self.taken.remove(*ip);
                self.vacancies.update(*ip, &self.taken);
            }
        }
    }

    /// Replaces the set of IPs that Services request explicitly but do not hold.
    pub(super) fn set_wanted<'a>(
        &mut self,
        requests: impl Iterator<Item = (&'a ObjectKey, &'a [IpAddr])>,
    ) {
        self.wanted.clear();
        for (key, ips) in requests {
            for ip in ips {
                self.wanted.entry(*ip).or_default().insert(key.clone());
            }
        }
    }

    /// Records that a Service no longer waits for these addresses.
    pub(super) fn remove_wanted(&mut self, ips: &[IpAddr], key: &ObjectKey) {
        for ip in ips {
            if let Some(by) = self.wanted.get_mut(ip) {
                by.remove(key);
            }
        }
    }

    /// Whether any Service holds `ip`.
    pub(super) fn holds(&self, ip: IpAddr) -> bool {
        self.holders.contains_key(&ip)
    }

    /// Whether the Service `key` holds `ip`.
    pub(super) fn is_holder(&self, ip: IpAddr, key: &ObjectKey) -> bool {
        self.holders.get(&ip).is_some_and(|h| find(h, key).is_ok())
    }

    /// The Services other than `key` that hold any of the VIPs in `ips`.
    pub(super) fn others(&self, ips: &[IpAddr], key: &ObjectKey) -> Vec<ObjectKey> {
        let holders = ips.iter().filter_map(|ip| self.holders.get(ip));
        let holders = holders.flatten().map(|(holder, _)| holder);
        holders.filter(|holder| *holder != key).cloned().collect()
    }

    /// Why the Service `key` may not share the VIP `ip`, and the Service that prevents it. `None` if there is no conflict.
    pub(super) fn clash(
        &self,
        ip: IpAddr,
        key: &ObjectKey,
        terms: &Terms,
    ) -> Option<(Reason, &ObjectKey)> {
        let fenced = || self.fenced.iter().any(|range| range.contains(ip));
        self.holders
            .get(&ip)
            .into_iter()
            .flatten()
            .filter(|(holder, _)| holder != key)
            .find_map(|(holder, theirs)| {
                let reason = match theirs {
                    None => Some(Reason::AddressInUse),
                    Some(theirs) => terms.clash(theirs),
                };
                let is_fenced_off = || holder.namespace() != key.namespace() && fenced();
                let reason = reason.or_else(|| is_fenced_off().then_some(Reason::NamespaceFenced));
                reason.map(|r| (r, holder))
            })
    }

    /// Finds a Service whose sharing key or ports conflict with `terms` on VIPs that the Service `key` already has. Tolerates existing
    /// sharing across namespaces, and with Services whose object is missing or that belong to another load balancer.
    pub(super) fn clash_of(
        &self,
        ips: &[IpAddr],
        key: &ObjectKey,
        terms: &Terms,
    ) -> Option<(Reason, &ObjectKey)> {
        let holders = ips.iter().filter_map(|ip| self.holders.get(ip)).flatten();
        holders
            .filter(|(holder, _)| holder != key)
            .find_map(|(holder, theirs)| Some((terms.clash(theirs.as_ref()?)?, holder)))
    }

    /// Picks a VIP of `family` from `pool`: an assigned VIP that the Service may share, or else the first free IP. With `spare`, skips free
    /// IPs that other Services request explicitly. `bars` returns the node, host or other user that makes an IP unavailable.
    pub(super) fn find(
        &self,
        pool: &IpAddressPool,
        family: Family,
        key: &ObjectKey,
        terms: &Terms,
        spare: bool,
        bars: impl Fn(IpAddr) -> Option<Owner>,
    ) -> Option<IpAddr> {
        let full = self.quota_reached(pool, family, key).is_some();
        let usable = |ip: IpAddr, last: IpAddr| {
            if full && !self.is_in_namespace(ip, key.namespace()) {
                return Err(last);
            }
            let asked_for = |by: &BTreeSet<ObjectKey>| by.iter().any(|k| k != key);
            let buggy = pool.avoid_buggy_ips && is_buggy(ip);
            if buggy || spare && !self.holds(ip) && self.wanted.get(&ip).is_some_and(asked_for) {
                return Err(ip);
            }
            match bars(ip) {
                None => Ok(()),
                Some(Owner::ServiceRange(net) | Owner::PodRange(net)) => Err(net.broadcast()),
                Some(_) => Err(ip),
            }
        };
        let of_key = terms.name().and_then(|name| self.shared.get(name));
        let shared = of_key.into_iter().flatten().copied().find(|&ip| {
            Family::of(ip) == family
                && self.vacancies.index(pool, ip).is_some()
                && self.clash(ip, key, terms).is_none()
                && usable(ip, ip).is_ok()
        });
        shared.or_else(|| {
            self.vacancies.of(pool, family).find_map(|index| {
                let r = pool.ranges.get(index)?;
                self.taken
                    .first_free(r.first, r.last, |ip| usable(ip, r.last))
            })
        })
    }
}

/// Binary search for the Service in the sorted `holders`.
fn find(holders: &[(ObjectKey, Holder)], key: &ObjectKey) -> Result<usize, usize> {
    holders.binary_search_by(|(holder, _)| holder.cmp(key))
}
