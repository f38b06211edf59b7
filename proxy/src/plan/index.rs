//! The plans of Services. A plan follows from the state, so it is made when it is needed and not kept. What is kept are the claims to
//! addresses and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Service;

use super::ServicePlan;
use super::claims::Claims;
use super::fronts::{Wish, wishes};
use super::service::plan;
use crate::state::State;

/// Services and their new plans. A deleted Service has none.
pub type Planned = BTreeMap<ObjectKey, Option<Arc<ServicePlan>>>;

/// Plans Services.
#[derive(Debug, Clone, Default)]
pub struct Plans {
    claims: Claims,
}

impl Plans {
    /// Takes in what all Services claim, so that they can be planned one after the other: no key goes to the wrong one for a moment.
    pub fn claim(&mut self, state: &State) {
        let mut affected = BTreeSet::new();
        for key in state.everything().services {
            let new = state.service(&key).map(|s| (s, wishes(state, s)));
            let claims = new.as_ref().map(|(s, w)| (*s, w.as_slice()));
            self.claims.set(&key, claims, &mut affected);
            affected.clear();
        }
        self.claims.pack();
    }

    /// Takes in changes of these Services. Returns their plans, and those of the Services that win or lose a key as a result.
    pub fn update(&mut self, state: &State, dirty: &BTreeSet<ObjectKey>) -> Planned {
        let mut affected = dirty.clone();
        let mut known: BTreeMap<&ObjectKey, Vec<Vec<Wish>>> = BTreeMap::new();
        for key in dirty {
            let new = state.service(key).map(|s| (s, wishes(state, s)));
            let claims = new.as_ref().map(|(s, w)| (*s, w.as_slice()));
            self.claims.set(key, claims, &mut affected);
            known.extend(new.map(|(_, w)| (key, w)));
        }
        self.claims.pack();
        let planned = affected.into_iter().map(|key| {
            let plan = match (state.service(&key), known.remove(&key)) {
                (Some(service), Some(wishes)) => Some(self.of(state, service, &wishes)),
                _ => self.plan(state, &key),
            };
            (key, plan)
        });
        planned.collect()
    }

    /// The plan of a Service.
    pub fn plan(&self, state: &State, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        let service = state.service(key)?;
        Some(self.of(state, service, &wishes(state, service)))
    }

    fn of(&self, state: &State, service: &Service, wishes: &[Vec<Wish>]) -> Arc<ServicePlan> {
        Arc::new(plan(state, service, wishes, |key| self.claims.holder(key)))
    }
}
