//! The pools in force: which addresses exist, and which Services may use them.
//!
//! Pools come from IPAddressPool objects or from the ConfigMap of MetalLB 0.9. Every address belongs to at most one pool: if two
//! pools overlap, one lacks the common addresses. Each pool keeps those that it has; otherwise the lower name wins. So a mistake in
//! a new pool never takes an address from a Service that has it. Of two pools of one name the older one is in force.

pub mod eligible;
mod overlap;
pub mod range;
mod rivals;
pub mod sharing;
mod warning;
pub(crate) use warning::without_nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::object::Kind;
use ferrolb_api::ownership::Place;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, list};
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

use self::overlap::Taken;
use crate::assignment::Assignments;

/// A pool as an object defines it, with what messages about it must name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The object that defines it.
    pub(crate) object: (Kind, ObjectKey),
    /// The field with its addresses.
    pub(crate) field: String,
    /// The pool.
    pub(crate) pool: Arc<IpAddressPool>,
}

/// A valid set of pools: names are unique, ranges never overlap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pools {
    by_name: BTreeMap<String, Offer>,
    /// Pools in force that lack addresses of others, as their objects define them.
    whole: BTreeMap<String, Arc<IpAddressPool>>,
    by_start: Taken,
    /// The Services for which a pool reserves an address.
    reserved: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
    /// The same by Service, with the pool.
    reservations: BTreeMap<ObjectKey, (String, Vec<IpAddr>)>,
    /// Pools that are not in force, or not with all their addresses, because of a mistake.
    refused: Vec<Arc<IpAddressPool>>,
    /// The addresses that Services had before this start, by pool. They stay in these pools, which go before others that overlap them.
    used: BTreeMap<SmolStr, Vec<AddressRange>>,
    /// The same for the ranges that pools had before this start.
    had: BTreeMap<SmolStr, Vec<AddressRange>>,
}

impl Pools {
    pub(crate) fn used(&mut self, assignments: &Assignments, had: &[(AddressRange, String)]) {
        for (range, pool) in had {
            self.had.entry(pool.into()).or_default().push(*range);
        }
        for assignment in assignments.values() {
            if let Some(pool) = assignment.origin(had) {
                let addresses = self.used.entry(pool).or_default();
                addresses.extend(assignment.addresses.iter().map(|&ip| AddressRange {
                    first: ip,
                    last: ip,
                }));
            }
        }
    }

    /// Whether there is no pool.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The pool of that name.
    pub fn get(&self, name: &str) -> Option<&IpAddressPool> {
        self.by_name.get(name).map(|o| &*o.pool)
    }

    /// All pools, by name.
    pub fn iter(&self) -> impl Iterator<Item = &IpAddressPool> {
        self.by_name.values().map(|o| &*o.pool)
    }

    /// The IPAddressPools among them, with the names of their pools.
    pub(crate) fn of_objects(&self) -> impl Iterator<Item = (&ObjectKey, &str)> {
        let offers = self.by_name.iter();
        let offers = offers.filter(|(_, offer)| offer.object.0 == Kind::IpAddressPool);
        offers.map(|(name, offer)| (&offer.object.1, name.as_str()))
    }

    /// The pool that contains this address.
    pub fn containing(&self, ip: IpAddr) -> Option<&IpAddressPool> {
        let (_, (last, name)) = self.by_start.range(..=ip).next_back()?;
        (ip <= *last).then(|| self.get(name)).flatten()
    }

    /// The Services for which the address is reserved; `None`: any Service may have it.
    pub(crate) fn reserved(&self, ip: IpAddr) -> Option<&BTreeSet<ObjectKey>> {
        self.reserved.get(&ip)
    }

    /// The reserved addresses in a range.
    pub(crate) fn reserved_in(&self, range: &AddressRange) -> impl Iterator<Item = IpAddr> {
        let reserved = self.reserved.range(range.first..=range.last);
        reserved.map(|(ip, _)| *ip)
    }

    /// The addresses that a pool reserves for a Service, and the name of the pool.
    pub(crate) fn reservation(&self, service: &ObjectKey) -> Option<(&str, &[IpAddr])> {
        let (pool, addresses) = self.reservations.get(service)?;
        Some((pool, addresses))
    }

    /// Whether a pool limits how many addresses a namespace gets.
    pub(crate) fn have_quotas(&self) -> bool {
        self.iter().any(|pool| !pool.quota.is_empty())
    }

    /// Whether a pool selects namespaces by their labels.
    pub(crate) fn select_namespaces(&self) -> bool {
        let mut allocations = self.iter().filter_map(|p| p.allocation.as_ref());
        allocations.any(|a| !a.namespace_selectors.is_empty())
    }

    /// The object that defines a pool in force, and the field with its addresses.
    pub(crate) fn source(&self, name: &str) -> Option<((Kind, &ObjectKey), &str)> {
        let offer = self.by_name.get(name)?;
        Some(((offer.object.0, &offer.object.1), &offer.field))
    }

    /// Whether a pool has an address there.
    pub(crate) fn touches(&self, place: &Place) -> bool {
        let (first, last) = match place {
            Place::Address(ip) => (*ip, *ip),
            Place::Range(net) => (net.network(), net.broadcast()),
        };
        let before = self.by_start.range(..=last).next_back();
        before.is_some_and(|(start, (end, _))| {
            Family::of(*start) == Family::of(last) && *end >= first
        })
    }

    /// Whether a pool of that name that contains this address was refused, and no pool of that name in force contains it. Which
    /// of two overlapping pools is in force depends on which came first, so a refusal is no reason to withdraw an address that
    /// the other pool supplied.
    pub(crate) fn refused(&self, name: &str, ip: IpAddr) -> bool {
        if self.containing(ip).is_some_and(|p| p.key.name() == name) {
            return false;
        }
        let mut of_name = self.refused.iter().filter(|p| p.key.name() == name);
        of_name.any(|p| p.ranges.iter().any(|r| r.first <= ip && ip <= r.last))
    }

    /// The pools in force after `offers` replace the earlier offers, and the problems of those refused.
    pub(crate) fn renew(&self, offers: &[Offer]) -> (Self, Vec<Problem>) {
        let in_force = |o: &Offer| {
            let name = o.pool.key.name();
            self.by_name.get(name).is_some_and(|old| {
                let whole = self.whole.get(name).unwrap_or(&old.pool);
                (&old.object, &old.field, whole) == (&o.object, &o.field, &o.pool)
            })
        };
        let mut order: Vec<&Offer> = offers.iter().collect();
        let seniority = |o: &Offer| o.pool.seniority(o.object.0 == Kind::LegacyConfig);
        let prevailing = self.prevailing(offers);
        let rival = |o: &Offer| prevailing.filter(|p| p.object.0 != o.object.0);
        let mut first: BTreeMap<&str, (Option<i64>, bool)> = BTreeMap::new();
        for offer in offers.iter().filter(|o| rival(o).is_none()) {
            let name = offer.pool.key.name();
            let first = first.entry(name).or_insert_with(|| seniority(offer));
            *first = seniority(offer).min(*first);
        }
        let younger = |o: &Offer| first.get(o.pool.key.name()) != Some(&seniority(o));
        order.sort_by_key(|o| {
            let name = o.pool.key.name();
            let new = !in_force(o);
            // A pool that keeps addresses for certain Services is in use before they exist.
            let keeps = !o.pool.reserved.is_empty() || o.pool.allocation.is_some();
            let in_use = keeps || self.used.contains_key(name);
            (younger(o), new, !in_use, seniority(o), name, &o.object.1)
        });
        let winners = offers.iter().filter(|o| !younger(o) && rival(o).is_none());
        let kept = winners.clone().flat_map(|o| self.kept(o));
        let mut kept: Taken = kept.collect();
        for before in [&self.used, &self.had] {
            for offer in winners.clone() {
                let name = offer.pool.key.name();
                let ranges = before.get(name).into_iter().flatten();
                for range in ranges.flat_map(|range| overlap::common(&offer.pool.ranges, range)) {
                    let mut taken = overlap::within(&kept, &range);
                    taken.reverse();
                    let free = overlap::without(&range, &taken).into_iter();
                    kept.extend(free.map(|free| (free.first, (free.last, name.to_owned()))));
                }
            }
        }
        let mut next = Self {
            used: self.used.clone(),
            had: self.had.clone(),
            ..Self::default()
        };
        let mut problems = Vec::new();
        for offer in order {
            let added = match rival(offer) {
                Some(prevailing) => Err(rivals::refusal(prevailing)),
                None => next.add(offer, &kept),
            };
            let (text, so) = match added {
                Ok(None) => continue,
                Ok(Some(text)) => (text, Consequence::Partial),
                Err(text) if rival(offer).is_some() => (text, Consequence::Unused),
                Err(text) => {
                    let name = offer.pool.key.name();
                    // The last valid form of the pool from the same object stays in force, unless something else took its place.
                    let last_good = self.by_name.get(name).filter(|o| o.object == offer.object);
                    match last_good.is_some_and(|o| next.add(o, &kept).is_ok()) {
                        true => (text, Consequence::Kept),
                        false => (text, Consequence::Unused),
                    }
                }
            };
            next.refused.push(Arc::clone(&offer.pool));
            if problems.len() > list::MAX_PROBLEMS {
                // A megabyte of text may hold tens of thousands of pools.
                continue;
            }
            let (kind, key) = offer.object.clone();
            let cause = Cause::Pool { text };
            problems.push(
                Problem::new(Subject::object_of(kind, key), cause)
                    .field(offer.field.clone())
                    .so(so),
            );
        }
        (next, problems)
    }

    /// What the pool of an offer has now and still defines.
    fn kept(&self, offer: &Offer) -> Vec<(IpAddr, (IpAddr, String))> {
        let name = offer.pool.key.name();
        let old = self.by_name.get(name).filter(|o| o.object == offer.object);
        let old = old.into_iter().flat_map(|old| &old.pool.ranges);
        let common = old.flat_map(|range| overlap::common(&offer.pool.ranges, range));
        common
            .map(|r| (r.first, (r.last, name.to_owned())))
            .collect()
    }

    /// Adds a pool without the addresses that others have, or keep: `kept`. Returns what is wrong with it if it lacks some.
    fn add(&mut self, offer: &Offer, kept: &Taken) -> Result<Option<String>, String> {
        let key = offer.pool.key.clone();
        let name = key.name();
        if let Some(other) = self.by_name.get(name) {
            return Err(format!(
                "pool {name} is defined in {} {} already: give one of them another name",
                other.object.0, other.object.1
            ));
        }
        if offer.pool.ranges.is_empty() {
            return Err(format!("pool {name} has no addresses: add a range to it"));
        }
        let (mut free, mut lacks) = (Vec::new(), None);
        for range in &offer.pool.ranges {
            let (first, last) = (range.first, range.last);
            if first > last || Family::of(first) != Family::of(last) {
                return Err(format!(
                    "range {first}-{last} of pool {name} is backwards or mixes families: write the lower address first"
                ));
            }
            let mut taken = overlap::within(&self.by_start, range);
            taken.extend(
                overlap::within(kept, range)
                    .into_iter()
                    .filter(|t| t.1 != name),
            );
            taken.sort_unstable();
            free.extend(overlap::without(range, &taken));
            if let Some((other, owner)) = taken.first() {
                lacks.get_or_insert_with(|| {
                    format!(
                        "range {range} of pool {name} overlaps {other} of pool {owner}, which keeps the common addresses: take them out of one"
                    )
                });
            }
        }
        let mut offer = offer.clone();
        if let Some(text) = &lacks {
            if free.is_empty() {
                return Err(text.clone());
            }
            self.whole.insert(name.to_owned(), Arc::clone(&offer.pool));
            let pool = Arc::make_mut(&mut offer.pool);
            pool.reserved
                .retain(|(ip, _)| free.iter().any(|range| range.contains(*ip)));
            pool.ranges.clone_from(&free);
        }
        let ranges = free
            .into_iter()
            .map(|r| (r.first, (r.last, name.to_owned())));
        self.by_start.extend(ranges);
        for (ip, service) in &offer.pool.reserved {
            self.reserved
                .entry(*ip)
                .or_default()
                .insert(service.clone());
            let first = || (name.to_owned(), Vec::new());
            let (pool, addresses) = self
                .reservations
                .entry(service.clone())
                .or_insert_with(first);
            if pool == name {
                addresses.push(*ip);
            }
        }
        self.by_name.insert(name.to_owned(), offer);
        Ok(lacks)
    }
}

#[cfg(test)]
mod tests;
