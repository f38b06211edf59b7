//! Planning and lowering in one value, without a loop or a kernel: for tests and benchmarks of these pure stages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use ferrolb_api::ObjectKey;

use crate::config::Config;
use crate::datapath::ipvs::lower::leaving::Clock;
use crate::datapath::ipvs::lower::{Lowered, Touched};
use crate::datapath::kernel::Observed;
use crate::plan::{Plans, ServicePlan};
use crate::report::service_status;
use crate::snapshot::ServiceStatus;
use crate::state::{Dirty, State};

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
        let update = self.plans.take_in(state, config, dirty);
        let plan = |key: &ObjectKey| self.plans.plan(state, key);
        self.lowered
            .take_in(update, plan, state.proxy().scheduler, held, clock)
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
        let usual = state.proxy().scheduler;
        self.lowered
            .update(planned.collect(), usual, held, clock, &mut touched);
        touched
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
        let report = self.lowered.service(key).map(|s| s.report(key));
        service_status(state, key, plan, report.unwrap_or_default())
    }
}

impl AsRef<Lowered> for Desired {
    fn as_ref(&self) -> &Lowered {
        &self.lowered
    }
}
