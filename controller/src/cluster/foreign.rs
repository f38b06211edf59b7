//! Until ferrolb takes over from another load balancer, presents each Service whose status another controller wrote as a Service of another
//! `loadBalancerClass`. Its status is then left alone, and its IPs are proxied, but neither announced nor given to another Service. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::internal::{FOREIGN_CLASS, STATUS_MANAGER, UNKNOWN_MANAGER};
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::pools::Pools;
use ferrolb_api::view::Service;

/// The field manager names that may belong to a MetalLB too old to write `ip-allocated-from-pool`. A Service status from such a manager
/// counts as MetalLB's if all its IPs are in the configured pools.
const AMBIGUOUS_MANAGERS: [&str; 3] = ["controller", "before-first-apply", UNKNOWN_MANAGER];

/// Tracks the Services whose status another controller may have written.
#[derive(Debug, Default)]
pub struct ForeignStatuses {
    /// Whether statuses that another controller wrote are left alone. After changing this, pass [`Self::originals`] through [`Self::hide`]
    /// again.
    pub are_kept: bool,
    pools: Pools,
    services: BTreeMap<ObjectKey, Arc<Service>>,
}

impl ForeignStatuses {
    /// Makes ferrolb skip the Services of `class` whose status another controller wrote, by giving them a placeholder `loadBalancerClass`
    /// in `changes`. After a pool change, appends all such Services to `changes` for re-evaluation.
    ///
    /// A caller that announces VIPs sets `announces`. Services whose IPs are all in ferrolb's pools are then not skipped, because the other
    /// load balancer may have been stopped.
    pub fn hide(&mut self, changes: &mut Vec<Change>, class: Option<&str>, announces: bool) {
        let mut pools_changed = false;
        for change in changes.iter() {
            match change {
                Change::Upsert(Object::Service(new)) => _ = self.services.remove(&new.key),
                Change::Remove(Kind::Service, key) => _ = self.services.remove(key),
                _ => pools_changed |= self.pools.apply(change).is_some(),
            }
        }
        if pools_changed {
            changes.extend(self.originals());
        }
        for change in changes {
            if let Change::Upsert(Object::Service(service)) = change
                && service.labels.get(STATUS_MANAGER).is_some()
                && service.load_balancer_class.as_deref() == class
            {
                self.services.insert(service.key.clone(), service.clone());
                let is_announced = announces && self.is_in_pools(service);
                if !is_announced && self.manager(&service.key).is_some() {
                    Arc::make_mut(service).load_balancer_class = Some(FOREIGN_CLASS.to_owned());
                }
            }
        }
    }

    /// An upsert, with the real `loadBalancerClass`, for each Service whose status another controller may have written.
    pub fn originals(&self) -> Vec<Change> {
        let all = self.services.values().cloned().map(Object::Service);
        all.map(Change::Upsert).collect()
    }

    /// The field manager of the other controller that still owns the Service's status, if any.
    pub fn manager(&self, key: &ObjectKey) -> Option<&str> {
        let service = self.services.get(key).filter(|_| self.are_kept)?;
        let manager = service.labels.get(STATUS_MANAGER)?;
        let is_metallb = AMBIGUOUS_MANAGERS.contains(&manager) && self.is_in_pools(service);
        (!is_metallb).then_some(manager)
    }

    fn is_in_pools(&self, service: &Service) -> bool {
        service.vips().next().is_some() && service.vips().all(|ip| self.pools.of(ip).is_some())
    }
}
