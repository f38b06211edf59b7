//! Tracks which kernel objects are not programmed yet, and which Services and IPs they affect. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ObjectKey;

use super::desired::{Desired, Object};
use crate::plan::Planned;

#[derive(Debug, Default)]
pub(super) struct Readiness {
    pending: BTreeSet<Object>,
    changed_addresses: BTreeSet<IpAddr>,
    changed_services: Planned,
}

/// The Services that cannot be served without the kernel object `object`.
fn users(object: Object, desired: &Desired) -> Vec<&ObjectKey> {
    match object {
        Object::Server(front) => Vec::from_iter(desired.server(&front).map(|s| &s.service)),
        Object::Address(addr) => desired.servers_on(addr).map(|(_, s)| &s.service).collect(),
        Object::Ranges | Object::Hairpin(_) => Vec::new(),
    }
}

impl Readiness {
    pub(super) fn planned(&mut self, services: Planned) {
        self.changed_services.extend(services);
    }

    pub(super) fn set_pending(&mut self, object: Object, is_pending: bool, desired: &Desired) {
        let has_changed = if is_pending {
            self.pending.insert(object)
        } else {
            self.pending.remove(&object)
        };
        match object {
            Object::Address(addr) => _ = self.changed_addresses.insert(addr),
            Object::Server((addr, ..)) if has_changed => _ = self.changed_addresses.insert(addr),
            _ => {}
        }
        if has_changed {
            for key in users(object, desired) {
                self.changed_services.entry(key.clone()).or_default();
            }
        }
    }

    pub(super) fn pending(&self) -> &BTreeSet<Object> {
        &self.pending
    }

    pub(super) fn is_programmed(&self, key: &ObjectKey, desired: &Desired) -> bool {
        let mut objects = desired.objects_of(key).iter();
        objects.all(|object| matches!(object, Object::Hairpin(_)) || !self.pending.contains(object))
    }

    pub(super) fn unprogrammed(&self, desired: &Desired) -> usize {
        let all = self
            .pending
            .iter()
            .flat_map(|object| users(*object, desired));
        BTreeSet::from_iter(all).len()
    }

    /// Whether there are virtual servers, and none of them works.
    pub(super) fn is_failing(&self, desired: &Desired) -> bool {
        let mut fronts = desired.fronts();
        let lacks = |object| self.pending.contains(&object);
        fronts.len() > 0 && fronts.all(|f| lacks(Object::Server(f)) || lacks(Object::Address(f.0)))
    }

    /// The Service IPs that may have changed since the last call, each with whether it and all its virtual servers are programmed.
    pub(super) fn take_addresses(&mut self, desired: &Desired) -> BTreeMap<IpAddr, bool> {
        let changed = std::mem::take(&mut self.changed_addresses).into_iter();
        let is_ready = |addr| {
            let servers = desired
                .servers_on(addr)
                .map(|(front, _)| Object::Server(*front));
            let mut objects = servers.chain([Object::Address(addr)]);
            desired.has_address(addr) && objects.all(|object| !self.pending.contains(&object))
        };
        changed.map(|addr| (addr, is_ready(addr))).collect()
    }

    /// The Services whose status may have changed since the last call.
    pub(super) fn take_services(&mut self) -> Planned {
        std::mem::take(&mut self.changed_services)
    }
}
