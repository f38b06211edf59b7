//! Computes Service plans and their desired IPVS state, without a sync loop or a kernel. For tests and benchmarks.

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

/// The Service plans and the kernel state that implements them.
#[derive(Debug, Clone)]
pub struct Desired {
    plans: Plans,
    lowered: Lowered,
}

impl Desired {
    /// Creates an empty state that allocates firewall marks from `marks`.
    pub fn new(marks: Range<u32>) -> Self {
        Self {
            plans: Plans::default(),
            lowered: Lowered::new(marks),
        }
    }

    /// Records the firewall marks that the previous agent assigned. Call this before the first [`Desired::update`].
    pub fn adopt(&mut self, held: &Observed) {
        self.lowered.adopt(held);
    }

    /// Records the IPs and ports that all Services request, so that port conflicts are resolved correctly when Services
    /// are updated in batches.
    pub fn claim(&mut self, state: &State) {
        self.plans.claim(state);
    }

    /// Frees the previous agent's firewall marks that no Service port has requested.
    pub fn adopted(&mut self) {
        self.lowered.adopted();
    }

    /// Recomputes the dirty Services and their dependents. Returns the kernel objects that may have changed.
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

    /// Sets the IPVS schedulers missing from the kernel; their Services use the default. Returns the kernel objects that may have changed.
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

    /// Builds a Service's plan: the IPs, ports and endpoints that this node programs for the Service.
    pub fn plan(&self, state: &State, key: &ObjectKey) -> Option<Arc<ServicePlan>> {
        self.plans.plan(state, key)
    }

    /// The desired IPVS and nftables state for all Services.
    pub fn lowered(&self) -> &Lowered {
        &self.lowered
    }

    /// Builds a Service's status from its plan (frontends and endpoints), without checking whether the Service is programmed.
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
