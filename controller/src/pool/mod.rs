//! The active pools: their IP ranges, and the Services that may use them.
//!
//! Pools come from IPAddressPool objects or from the ConfigMap of MetalLB 0.9. Every address belongs to at most one pool: if two pools
//! overlap, only one gets the common IPs. A pool keeps the IPs that it already has; the name breaks any remaining tie. So a mistake in a
//! new pool never takes an address from a Service that has it. If two pools have the same name, the older one is active.

pub(crate) mod definition;
pub mod eligible;
mod overlap;
pub mod range;
mod rivals;
pub mod sharing;
pub(crate) mod warning;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::crd::{AddressRange, IpAddressPool};
use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::ownership::Place;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, list};
use ferrolb_api::{Family, ObjectKey};
use smol_str::SmolStr;

use self::definition::Definition;
use self::overlap::Taken;
use crate::assignment::Assignments;

/// A valid set of pools: names are unique, ranges never overlap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pools {
    by_name: BTreeMap<String, Definition>,
    /// The original definitions of the active pools that lost IPs to an overlapping pool.
    whole: BTreeMap<String, Arc<IpAddressPool>>,
    by_start: Taken,
    /// The Services for which a pool reserves an address.
    reserved: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
    /// The pool name and reserved IPs of each Service with a reservation.
    reservations: BTreeMap<ObjectKey, (String, Vec<IpAddr>)>,
    /// Pools that were rejected, entirely or in part, because of an error.
    refused: Vec<Arc<IpAddressPool>>,
    /// The VIPs that Services had before startup, by pool. Each VIP stays in its pool, which takes precedence over overlapping pools.
    used: BTreeMap<SmolStr, Vec<AddressRange>>,
    /// The ranges that each pool had before startup. The pool keeps them if another pool overlaps it.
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

    /// The active pool named `name`.
    pub fn get(&self, name: &str) -> Option<&IpAddressPool> {
        self.by_name.get(name).map(|d| &*d.pool)
    }

    /// All active pools, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &IpAddressPool> {
        self.by_name.values().map(|d| &*d.pool)
    }

    /// The definitions of the active pools, sorted by name.
    pub(crate) fn in_force(&self) -> impl Iterator<Item = &Definition> {
        self.by_name.values()
    }

    /// Whether a pool named `name` was rejected, entirely or in part.
    pub(crate) fn is_refused(&self, name: &str) -> bool {
        self.refused.iter().any(|pool| pool.key.name() == name)
    }

    /// The name of the pool that a misspelt name most likely means.
    pub(crate) fn closest_name(&self, name: &str) -> Option<&str> {
        let known: Vec<&str> = self.by_name.keys().map(String::as_str).collect();
        nearest(name, &known)
    }

    /// The object key and name of each active pool that comes from an IPAddressPool.
    pub(crate) fn of_objects(&self) -> impl Iterator<Item = (&ObjectKey, &str)> {
        let definitions = self.by_name.iter();
        let definitions =
            definitions.filter(|(_, definition)| definition.object.0 == Kind::IpAddressPool);
        definitions.map(|(name, definition)| (&definition.object.1, name.as_str()))
    }

    /// The pool that contains this address.
    pub fn containing(&self, ip: IpAddr) -> Option<&IpAddressPool> {
        let (_, (last, name)) = self.by_start.range(..=ip).next_back()?;
        (ip <= *last).then(|| self.get(name)).flatten()
    }

    /// The last IP of the pool range that contains `ip`.
    pub(crate) fn end_of_range(&self, ip: IpAddr) -> Option<IpAddr> {
        let (_, (last, _)) = self.by_start.range(..=ip).next_back()?;
        (ip <= *last).then_some(*last)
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

    /// The kind of object that defines the active pools, which is the same for all of them.
    pub fn kind(&self) -> Option<Kind> {
        self.in_force().next().map(|definition| definition.object.0)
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

    /// The object that defines an active pool, and the path of the field that lists its ranges.
    pub(crate) fn source(&self, name: &str) -> Option<((Kind, &ObjectKey), &str)> {
        let definition = self.by_name.get(name)?;
        Some((
            (definition.object.0, &definition.object.1),
            &definition.field,
        ))
    }

    /// Whether any pool overlaps the IP or CIDR in `place`.
    pub(crate) fn overlaps(&self, place: &Place) -> bool {
        let (first, last) = match place {
            Place::Address(ip) => (*ip, *ip),
            Place::Range(net) => (net.network(), net.broadcast()),
        };
        let before = self.by_start.range(..=last).next_back();
        before.is_some_and(|(start, (end, _))| {
            Family::of(*start) == Family::of(last) && *end >= first
        })
    }

    /// Whether `ip` is in a rejected pool named `name`, and not in an active pool of that name. A Service keeps such a VIP, because its
    /// pool may have been rejected only for being loaded after an overlapping pool.
    pub(crate) fn refused(&self, name: &str, ip: IpAddr) -> bool {
        if self.containing(ip).is_some_and(|p| p.key.name() == name) {
            return false;
        }
        let mut of_name = self.refused.iter().filter(|p| p.key.name() == name);
        of_name.any(|p| p.ranges.iter().any(|r| r.first <= ip && ip <= r.last))
    }

    /// Computes the active pools for new `definitions`, and the problems of the rejected ones.
    pub(crate) fn renew(&self, definitions: &[Definition]) -> (Self, Vec<Problem>) {
        let in_force = |d: &Definition| {
            let name = d.pool.key.name();
            self.by_name.get(name).is_some_and(|old| {
                let whole = self.whole.get(name).unwrap_or(&old.pool);
                (&old.object, &old.field, whole) == (&d.object, &d.field, &d.pool)
            })
        };
        let mut order: Vec<&Definition> = definitions.iter().collect();
        let seniority = |d: &Definition| d.pool.seniority(d.object.0 == Kind::LegacyConfig);
        let prevailing = rivals::prevailing(definitions, self.kind(), &self.used);
        let rival = |d: &Definition| prevailing.filter(|p| p.object.0 != d.object.0);
        let mut first: BTreeMap<&str, (Option<i64>, bool)> = BTreeMap::new();
        for definition in definitions.iter().filter(|d| rival(d).is_none()) {
            let name = definition.pool.key.name();
            let first = first.entry(name).or_insert_with(|| seniority(definition));
            *first = seniority(definition).min(*first);
        }
        let younger = |d: &Definition| first.get(d.pool.key.name()) != Some(&seniority(d));
        order.sort_by_key(|d| {
            let name = d.pool.key.name();
            let new = !in_force(d);
            // If pools overlap, a pool in use gets the common IPs. A pool with reservations or `serviceAllocation` counts as in use, even
            // before its Services exist.
            let keeps = !d.pool.reserved.is_empty() || d.pool.allocation.is_some();
            let in_use = keeps || self.used.contains_key(name);
            (younger(d), new, !in_use, seniority(d), name, &d.object.1)
        });
        let winners = definitions
            .iter()
            .filter(|d| !younger(d) && rival(d).is_none());
        let kept = winners.clone().flat_map(|d| self.kept(d));
        let mut kept: Taken = kept.collect();
        for before in [&self.used, &self.had] {
            for definition in winners.clone() {
                let name = definition.pool.key.name();
                let ranges = before.get(name).into_iter().flatten();
                for range in
                    ranges.flat_map(|range| overlap::common(&definition.pool.ranges, range))
                {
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
        for definition in order {
            let added = match rival(definition) {
                Some(prevailing) => Err(rivals::refusal(prevailing)),
                None => next.add(definition, &kept),
            };
            let (text, so) = match added {
                Ok(None) => continue,
                Ok(Some(text)) => (text, Consequence::Partial),
                Err(text) if rival(definition).is_some() => (text, Consequence::Unused),
                Err(text) => {
                    let name = definition.pool.key.name();
                    // The pool's last valid version from the same object stays active, unless another pool took its place.
                    let last_good = self
                        .by_name
                        .get(name)
                        .filter(|d| d.object == definition.object);
                    if last_good.is_some_and(|d| next.add(d, &kept).is_ok()) {
                        (text, Consequence::Kept)
                    } else {
                        (text, Consequence::Unused)
                    }
                }
            };
            next.refused.push(Arc::clone(&definition.pool));
            if problems.len() > list::MAX_PROBLEMS {
                // Cap the reported problems: a 1 MiB ConfigMap can define tens of thousands of pools.
                continue;
            }
            let (kind, key) = definition.object.clone();
            let cause = Cause::Pool { text };
            problems.push(
                Problem::new(Subject::object_of(kind, key), cause)
                    .field(definition.field.clone())
                    .so(so),
            );
        }
        (next, problems)
    }

    /// The IP ranges that are in both a pool's active version and its new `definition`.
    fn kept(&self, definition: &Definition) -> Vec<(IpAddr, (IpAddr, String))> {
        let name = definition.pool.key.name();
        let old = self
            .by_name
            .get(name)
            .filter(|d| d.object == definition.object);
        let old = old.into_iter().flat_map(|old| &old.pool.ranges);
        let common = old.flat_map(|range| overlap::common(&definition.pool.ranges, range));
        common
            .map(|r| (r.first, (r.last, name.to_owned())))
            .collect()
    }

    /// Activates a pool without the IPs that belong to other pools: pools added earlier, and the ranges that pools retain from their
    /// previous versions (`kept`). Returns a warning if the pool lost IPs, or an error if it is rejected.
    fn add(&mut self, definition: &Definition, kept: &Taken) -> Result<Option<String>, String> {
        let key = definition.pool.key.clone();
        let name = key.name();
        if let Some(other) = self.by_name.get(name) {
            return Err(format!(
                "pool {name} is already defined in {} {}: rename one of them",
                other.object.0, other.object.1
            ));
        }
        if definition.pool.ranges.is_empty() {
            return Err(format!("pool {name} has no addresses: add a range to it"));
        }
        let (mut free, mut lacks) = (Vec::new(), None);
        for range in &definition.pool.ranges {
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
                        "range {range} of pool {name} overlaps {other} of pool {owner}, which keeps the overlapping IPs: remove them from one pool"
                    )
                });
            }
        }
        let mut definition = definition.clone();
        if let Some(text) = &lacks {
            if free.is_empty() {
                return Err(text.clone());
            }
            self.whole
                .insert(name.to_owned(), Arc::clone(&definition.pool));
            let pool = Arc::make_mut(&mut definition.pool);
            pool.reserved
                .retain(|(ip, _)| free.iter().any(|range| range.contains(*ip)));
            pool.ranges.clone_from(&free);
        }
        let ranges = free
            .into_iter()
            .map(|r| (r.first, (r.last, name.to_owned())));
        self.by_start.extend(ranges);
        for (ip, service) in &definition.pool.reserved {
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
        self.by_name.insert(name.to_owned(), definition);
        Ok(lacks)
    }
}

#[cfg(test)]
mod tests;
