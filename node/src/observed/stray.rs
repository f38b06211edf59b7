//! Hides stray VIPs, which are in a Service's status but in no pool, from the proxy and the speaker. Otherwise anyone who may write a
//! Service's status could intercept traffic to any IP (CVE-2020-8554). Pure.
//!
//! | VIP outside the pools | result |
//! |---|---|
//! | already served for this Service | stays: its pool has changed, and the controller has no other address yet |
//! | at startup, if the Service names its pool and the controller knows the IP | stays, for the same reason |
//! | there is no pool at all | stays: another load balancer assigns the VIPs |
//! | any other | withheld until a pool has it |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::Change;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;
use ferrolb_controller::state::State;

/// The filtered copies of the Services that have a VIP outside all pools, as passed to the proxy and the speaker.
#[derive(Debug, Default)]
pub(super) struct StrayAddresses {
    passed: BTreeMap<ObjectKey, Arc<Service>>,
}

/// The versions of the changed Services that the proxy and the speaker last received. `None` for the initial list.
pub(super) type PreviousServices = Option<BTreeMap<ObjectKey, Arc<Service>>>;

impl StrayAddresses {
    /// Returns `service` without the VIPs that are withheld because they are in no pool.
    pub(super) fn delivered<'a>(&'a self, service: &'a Arc<Service>) -> &'a Arc<Service> {
        self.passed.get(&service.key).unwrap_or(service)
    }

    /// The Services in `changes`, as the proxy and the speaker last received them. Call this before applying `changes` to `state`.
    pub(super) fn previous_versions(&self, state: &State, changes: &[Change]) -> PreviousServices {
        let known = changes.iter().filter_map(|change| match change {
            Change::Upsert(Object::Service(new)) => state.services().get(&new.key),
            _ => None,
        });
        let seen = known.map(|old| (old.key.clone(), Arc::clone(self.delivered(old))));
        Some(seen.collect())
    }

    /// Removes VIPs outside all pools from `changes`, which must already be applied to `state`. Adds updates for Services whose withheld
    /// VIP is now in a pool.
    pub(super) fn filter_changes(
        &mut self,
        state: &State,
        earlier: &PreviousServices,
        changes: &mut Vec<Change>,
    ) {
        let mut pools_changed = false;
        for change in changes.iter_mut() {
            match change {
                Change::Upsert(Object::Service(service)) => {
                    let had = match earlier {
                        Some(earlier) => earlier.get(&service.key),
                        None => Some(&*service).filter(|s| {
                            s.allocated_from.is_some() && !s.vips().any(|ip| state.is_forged(ip))
                        }),
                    };
                    *service = self.filter_service(state, service, had);
                }
                Change::Remove(Kind::Service, key) => drop(self.passed.remove(key)),
                Change::Upsert(Object::IpAddressPool(_) | Object::LegacyConfig(_))
                | Change::Remove(Kind::IpAddressPool | Kind::LegacyConfig, _) => {
                    pools_changed = true;
                }
                _ => {}
            }
        }
        // Recheck the VIPs that were in no pool: pools and Services have separate watches, so a VIP may arrive before its pool.
        if pools_changed {
            for (key, had) in std::mem::take(&mut self.passed) {
                let shown = state.services().get(&key);
                let now = shown.map(|service| self.filter_service(state, service, Some(&had)));
                let new = now.filter(|now| *now != had);
                changes.extend(new.map(|now| Change::Upsert(Object::Service(now))));
            }
        }
    }

    fn filter_service(
        &mut self,
        state: &State,
        shown: &Arc<Service>,
        had: Option<&Arc<Service>>,
    ) -> Arc<Service> {
        let is_ours = |s: &Service| s.balancer(state.settings().class.as_deref()) == Balancer::Ours;
        let had = had.filter(|had| had.uid == shown.uid && is_ours(had));
        let is_stray = |ip: IpAddr| {
            state.is_outside(ip) && !had.is_some_and(|had| had.vips().any(|old| old == ip))
        };
        if !is_ours(shown) || !shown.vips().any(is_stray) {
            self.passed.remove(&shown.key);
            return Arc::clone(shown);
        }
        let mut passed = Service::clone(shown);
        passed.ingress.retain(|i| !(i.vip && is_stray(i.ip)));
        let passed = Arc::new(passed);
        self.passed.insert(shown.key.clone(), Arc::clone(&passed));
        passed
    }

    /// The first VIP in the Service's status that is withheld because it is in no pool.
    pub(super) fn withheld(&self, shown: &Service) -> Option<IpAddr> {
        let passed = self.passed.get(&shown.key)?;
        shown.vips().find(|ip| passed.vips().all(|p| p != *ip))
    }
}
