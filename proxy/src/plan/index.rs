//! Builds Service plans on demand. A plan is derived from the state, so it is not stored. Only the Services' claims to IPs and ports are
//! stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::view::Service;
use ferrolb_api::{Family, ObjectKey};

use super::claims::Claims;
use super::fronts::{FrontRequest, requests};
use super::ranges::{FamilyRanges, ranges};
use super::service::plan;
use super::{FrontKey, Reach, ServicePlan};
use crate::config::Config;
use crate::state::{Dirty, State};

/// Services and their new plans. A deleted Service has none.
pub type Planned = BTreeMap<ObjectKey, Option<Arc<ServicePlan>>>;

/// The Service plan and CIDR changes that one planning pass hands to a datapath.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    /// The changed Services, each with its recomputed plan (frontends and endpoints).
    pub services: Planned,
    /// The pod and Service CIDRs for each of [`Family::ALL`], if the CIDRs or the configuration may have changed.
    pub ranges: Option<[FamilyRanges; 2]>,
}

impl Update {
    /// Whether the update has neither Service plans nor CIDRs.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.ranges.is_none()
    }
}

/// Builds Service plans, and tracks which Service owns each IP and port.
#[derive(Debug, Clone, Default)]
pub struct Plans {
    claims: Claims,
}

impl Plans {
    pub(crate) fn holder(&self, key: &FrontKey) -> Option<(&ObjectKey, Reach)> {
        self.claims.holder(key)
    }

    /// Records all Services' IP and port claims up front, so that planning them one by one never briefly gives a
    /// frontend to the wrong Service.
    pub fn claim(&mut self, state: &State) {
        let mut affected = BTreeSet::new();
        for key in state.everything().services {
            let new = state.service(&key).map(|s| (s, requests(state, s)));
            let claims = new.as_ref().map(|(s, w)| (*s, w.as_slice()));
            self.claims.set(&key, claims, &mut affected);
            affected.clear();
        }
    }

    /// Updates the IP and port claims of the `dirty` Services. Returns new plans for them and for Services that win or
    /// lose a frontend as a result.
    pub fn update(&mut self, state: &State, dirty: &BTreeSet<ObjectKey>) -> Planned {
        let mut affected = dirty.clone();
        let mut known: BTreeMap<&ObjectKey, Vec<Vec<FrontRequest>>> = BTreeMap::new();
        for key in dirty {
            let new = state.service(key).map(|s| (s, requests(state, s)));
            let claims = new.as_ref().map(|(s, w)| (*s, w.as_slice()));
            self.claims.set(key, claims, &mut affected);
            known.extend(new.map(|(_, w)| (key, w)));
        }
        let planned = affected.into_iter().map(|key| {
            let plan = match (state.service(&key), known.remove(&key)) {
                (Some(service), Some(requests)) => Some(self.of(state, service, &requests)),
                _ => self.plan(state, &key),
            };
            (key, plan)
        });
        planned.collect()
    }

    /// Recomputes the frontends and endpoints of the `dirty` Services, and also the pod and Service CIDRs if `dirty.globals` is set.
    pub fn take_in(&mut self, state: &State, config: &Config, dirty: &Dirty) -> Update {
        let all_ranges = || Family::ALL.map(|family| ranges(state, config, family));
        Update {
            ranges: dirty.globals.then(all_ranges),
            services: self.update(state, &dirty.services),
        }
    }

    /// Builds a Service's plan. `None` if the Service does not exist.
    pub fn plan(&self, state: &State, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        let service = state.service(key)?;
        Some(self.of(state, service, &requests(state, service)))
    }

    fn of(
        &self,
        state: &State,
        service: &Service,
        requests: &[Vec<FrontRequest>],
    ) -> Arc<ServicePlan> {
        Arc::new(plan(state, service, requests, |key| {
            self.claims.holder(key)
        }))
    }
}
