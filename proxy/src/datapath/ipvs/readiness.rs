//! Tracks which Services and IPs are fully programmed, and which may have changed since the last report.
//!
//! A dual-stack Service that is incomplete in one IP family keeps its IPs in the other family.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::{Family, ObjectKey};

use super::apply::{holds, holds_in, stands, stands_in};
use super::lower::service::LoweredService;
use super::lower::{Lowered, Touched};
use crate::datapath::kernel::Observed;
use crate::plan::Planned;

#[derive(Debug, Default)]
pub(super) struct Readiness {
    /// True if `kube-ipvs0` or the nftables table is missing or damaged, so that no Service is served.
    is_unprepared: bool,
    unprogrammed: BTreeSet<ObjectKey>,
    /// The `unprogrammed` Services that are fully programmed in one IP family, each with that family.
    partial: BTreeMap<ObjectKey, Family>,
    changed_addresses: BTreeSet<IpAddr>,
    changed_services: Planned,
}

impl Readiness {
    pub(super) fn set_prepared(&mut self, is_prepared: bool) {
        self.is_unprepared = !is_prepared;
    }

    pub(super) fn is_programmed(&self, key: &ObjectKey) -> bool {
        !self.unprogrammed.contains(key)
    }

    fn is_programmed_in(&self, key: &ObjectKey, family: Family) -> bool {
        self.is_programmed(key) || self.partial.get(key) == Some(&family)
    }

    /// Marks a Service as not fully programmed. The first IP family for which `is_complete` returns true still counts as served. Returns
    /// true if the Service was fully programmed before.
    fn set_unprogrammed(
        &mut self,
        key: &ObjectKey,
        service: &LoweredService,
        is_complete: impl Fn(&Self, Family) -> bool,
    ) -> bool {
        let has = |family: &Family| service.servers().keys().any(|id| id.family() == *family);
        let mut families = Family::ALL.into_iter().filter(has);
        let complete = families.find(|family| !self.is_unprepared && is_complete(self, *family));
        let before = match complete {
            Some(family) => self.partial.insert(key.clone(), family),
            None => self.partial.remove(key),
        };
        let was_complete = self.unprogrammed.insert(key.clone());
        if was_complete || before != complete {
            self.changed_addresses.extend(service.addresses());
        }
        was_complete
    }

    pub(super) fn unprogrammed(&self) -> &BTreeSet<ObjectKey> {
        &self.unprogrammed
    }

    /// After a failed repair, marks the Services whose IPs or virtual servers are gone as unprogrammed.
    pub(super) fn withdraw_lost(&mut self, held: &Observed, lowered: &Lowered) {
        for (key, service) in lowered.services() {
            let is_lost = self.is_unprepared || !stands(held, service);
            let is_left = |all: &Self, family| {
                all.is_programmed_in(key, family) && stands_in(held, service, Some(family))
            };
            if is_lost && self.set_unprogrammed(key, service, is_left) {
                self.changed_services.entry(key.clone()).or_default();
            }
        }
    }

    /// After a sync, marks each touched Service as programmed if all its objects are in the kernel.
    pub(super) fn update(&mut self, touched: Touched, held: &Observed, lowered: &Lowered) {
        self.changed_addresses.extend(touched.addresses);
        for (key, plan) in touched.services {
            let service = lowered.service(&key);
            let has_changed = match service.filter(|s| self.is_unprepared || !holds(held, s)) {
                Some(s) => {
                    self.set_unprogrammed(&key, s, |_, family| holds_in(held, s, Some(family)))
                }
                None => {
                    self.partial.remove(&key);
                    self.unprogrammed.remove(&key)
                }
            };
            if has_changed || plan.is_some() || service.is_none() {
                self.changed_services.insert(key, plan);
            }
        }
    }

    /// The Service IPs that may have changed since the last call, each with whether all of its Services are programmed in its family.
    pub(super) fn take_addresses(&mut self, lowered: &Lowered) -> BTreeMap<IpAddr, bool> {
        let changed = std::mem::take(&mut self.changed_addresses).into_iter();
        let is_ready = |addr| {
            let is_programmed = |key| self.is_programmed_in(key, Family::of(addr));
            lowered.has_address(addr) && lowered.users(addr).all(is_programmed)
        };
        changed.map(|addr| (addr, is_ready(addr))).collect()
    }

    /// The Services whose status may have changed since the last call.
    pub(super) fn take_services(&mut self) -> Planned {
        std::mem::take(&mut self.changed_services)
    }

    pub(super) fn is_failing(&self, lowered: &Lowered) -> bool {
        let complete = lowered
            .owners()
            .map(|key| self.is_programmed(key) || self.partial.contains_key(key));
        fails(self.is_unprepared, complete)
    }
}

/// Whether the kernel lets this node serve nothing. Either `kube-ipvs0` or the nftables table is missing and cannot be created, or the
/// kernel has refused a part of every Service. `complete` says for each virtual server whether its Service is in the kernel, at least in
/// one family.
///
/// While one Service is complete, the kernel works. Refusals for other Services are problems of those Services, not of the node.
fn fails(unprepared: bool, complete: impl Iterator<Item = bool>) -> bool {
    let mut complete = complete.peekable();
    unprepared || (complete.peek().is_some() && !complete.any(|complete| complete))
}

#[cfg(test)]
mod tests {
    use super::fails;

    #[test]
    fn the_kernel_fails_if_it_cannot_be_prepared_or_no_service_is_complete() {
        for (unprepared, complete, expected) in [
            (false, &[][..], false),
            (true, &[], true),
            (true, &[true, true], true),
            (false, &[true, true], false),
            (false, &[false, false, true], false),
            (false, &[true, false], false),
            (false, &[false], true),
            (false, &[false, false], true),
        ] {
            let seen = fails(unprepared, complete.iter().copied());
            assert_eq!(seen, expected, "{unprepared} {complete:?}");
        }
    }
}
