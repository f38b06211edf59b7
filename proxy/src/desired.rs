//! What the kernel should hold: first a plan for each Service ([`crate::plan`]), then the plan in terms of the kernel
//! ([`crate::lower`]).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::view::{ServiceType, TrafficPolicy};
use ferrolb_api::{Family, ObjectKey};

use crate::config::Config;
use crate::kernel::Observed;
use crate::lower::leaving::Clock;
use crate::lower::service::scheduler_field;
use crate::lower::{Lowered, Touched};
use crate::plan::ranges::ranges;
use crate::plan::{Planned, Plans, ServicePlan, refusal};
use crate::snapshot::{self, NoScheduler, ServiceStatus};
use crate::state::{Dirty, State};

#[cfg(test)]
mod tests;

/// The plans and what they need in the kernel.
#[derive(Debug, Clone)]
pub struct Desired {
    plans: Plans,
    lowered: Lowered,
}

impl Desired {
    /// Empty. Firewall marks come from this range.
    pub fn new(marks: Range<u32>) -> Self {
        Self {
            plans: Plans::default(),
            lowered: Lowered::new(marks),
        }
    }

    /// Remembers the marks that a predecessor assigned. Call it before the first [`Desired::update`].
    pub fn adopt(&mut self, held: &Observed) {
        self.lowered.adopt(held);
    }

    /// Takes in what all Services claim. After that they may be updated in portions.
    pub fn claim(&mut self, state: &State) {
        self.plans.claim(state);
    }

    /// Every port with an adopted mark has asked for it by now, so the remaining found marks are free.
    pub fn adopted(&mut self) {
        self.lowered.adopted();
    }

    /// Recomputes what is dirty and everything that depends on it. Returns what may have changed.
    pub fn update(
        &mut self,
        state: &State,
        config: &Config,
        dirty: &Dirty,
        held: &Observed,
        clock: Clock,
    ) -> Touched {
        let mut touched = Touched::default();
        if dirty.globals {
            let ranges = Family::ALL.map(|family| ranges(state, config, family));
            self.lowered.set_ranges(&ranges, &mut touched);
        }
        let mut planned = self.plans.update(state, &dirty.services);
        let left = self.lowered.left(clock.now).into_iter();
        for key in left.chain(self.lowered.unmarked(held)) {
            let plan = |key: &ObjectKey| self.plans.plan(state, key);
            planned.entry(key).or_insert_with_key(plan);
        }
        self.lower(state, planned, held, clock, &mut touched);
        touched
    }

    /// Uses the usual scheduler for Services that ask for one of these, which the kernel lacks. Returns what may have changed.
    pub fn set_lacking(
        &mut self,
        state: &State,
        lacking: BTreeSet<&'static str>,
        held: &Observed,
        clock: Clock,
    ) -> Touched {
        let mut touched = Touched::default();
        let keys = self.lowered.set_lacking(lacking).into_iter();
        let planned = keys.map(|key| (key.clone(), self.plans.plan(state, &key)));
        let planned: Planned = planned.collect();
        if !planned.is_empty() {
            self.lower(state, planned, held, clock, &mut touched);
        }
        touched
    }

    fn lower(
        &mut self,
        state: &State,
        planned: Planned,
        held: &Observed,
        clock: Clock,
        touched: &mut Touched,
    ) {
        let usual = state.proxy().scheduler;
        self.lowered.update(planned, usual, held, clock, touched);
    }

    /// The plan of a Service.
    pub fn plan(&self, state: &State, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        self.plans.plan(state, key)
    }

    /// What they need in the kernel.
    pub fn lowered(&self) -> &Lowered {
        &self.lowered
    }

    /// The status of a Service with this plan, but for whether it is in the kernel.
    pub fn status(
        &self,
        state: &State,
        key: &ObjectKey,
        plan: &ServicePlan,
    ) -> Option<ServiceStatus> {
        let service = state.service(key)?;
        let mut problems = refusal::problems(service, plan);
        let lowered = self.lowered.service(key);
        let misread = match &service.annotations().scheduler {
            Some(Err(text)) => Some(text),
            _ => None,
        };
        problems.extend(misread.map(|text| {
            let subject = Subject::object_of(Kind::Service, key.clone());
            let text = format!("{} is used, because {text}", state.proxy().scheduler);
            Problem::new(subject, Cause::reported("UnknownScheduler", text))
                .field(scheduler_field())
        }));
        problems.extend(lowered.into_iter().flat_map(|s| s.problems(key)));
        let lacks = lowered.and_then(|s| s.lack());
        let asked = service.service_type == ServiceType::LoadBalancer
            && service.external_policy == TrafficPolicy::Local;
        Some(ServiceStatus {
            problems,
            health_check_node_port: service.health_check_node_port.filter(|_| asked),
            scheduler_refused: misread
                .map(|_| NoScheduler::Unknown)
                .or(lacks.map(|_| NoScheduler::Lacking)),
            ..snapshot::status(plan)
        })
    }
}
