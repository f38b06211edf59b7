//! The implementation of [`Datapath`] that IPVS and nftables share. Each is a [`Backend`], which turns plans into kernel operations.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::kinds;

use super::inspector::Inspector;
use super::kernel::{Damage, Inspect, Kernel};
use super::{Audit, Datapath, Error, Pass, Report, ServiceReport};
use crate::plan::{FrontKey, Update};
use crate::planner::Planner;
use crate::reconciler::{Reading, Reconciler, Resync};
use crate::snapshot::proxy_problem;
use crate::surroundings::Surroundings;

/// The parts of a datapath that differ between IPVS and nftables.
pub(super) trait Backend: Send {
    type Kernel: Kernel + Inspect;

    fn reconciler(&self) -> &Reconciler<Self::Kernel>;

    fn parts(&mut self) -> (&mut Reconciler<Self::Kernel>, &mut Inspector);

    fn kernel(&mut self) -> &mut Self::Kernel {
        self.parts().0.kernel()
    }

    /// Adopts the previous agent's choices, such as firewall marks, from the first read of the kernel.
    fn inherit(&mut self) {}

    /// Programs the changed Services into the kernel, for [`Datapath::program`].
    fn sync_changes(
        &mut self,
        update: Update,
        planner: &Planner,
    ) -> impl Future<Output = Pass> + Send;

    /// Runs the full sync that ends startup or an audit, for [`Datapath::reconcile`].
    fn sync_all(&mut self, update: Update, planner: &Planner) -> impl Future<Output = Pass> + Send;

    /// Spot-checks a fixed number of programmed kernel objects. Returns which kind of object was flushed or replaced, if any.
    fn find_damage(&mut self) -> impl Future<Output = Result<Option<Damage>, Error>> + Send;

    /// Names the kernel objects that were flushed or replaced, and the likely causes, for the status.
    fn describe(damage: Damage) -> (&'static str, &'static str);

    /// After a failed resync, marks the Services that are missing from the kernel as not programmed.
    fn withdraw_lost(&mut self);

    /// Passes the traffic counters last read from the kernel to the inspector, which exports them per Service.
    fn take_counters(&mut self, planner: &Planner) -> impl Future<Output = ()> + Send;

    /// When [`Backend::sync_changes`] must next run even if no Service changes, for example to end an endpoint's drain.
    fn deadline(&self) -> Option<Instant>;

    /// The Service IPs and Services that changed since the last call, and the backend's own problems.
    fn take_changes(&mut self, planner: &Planner) -> Report;

    fn service_report(&self, key: &ObjectKey) -> ServiceReport;
}

impl<B: Backend> Datapath for B {
    fn set_node(&mut self, addresses: &[IpAddr]) {
        let (reconciler, _) = self.parts();
        reconciler.kernel().set_node(addresses);
        // Reread the kernel to find the Service IP routes whose source is the old node IP. The cached state does not store route sources.
        reconciler.request(Resync::BeforeNextChange);
    }

    async fn prepare(&mut self) -> Result<(), Error> {
        self.kernel().prepare().await
    }

    fn prepare_ipv6(&mut self) -> Result<(), Error> {
        self.kernel().prepare_ipv6()
    }

    async fn tune(&mut self, planner: &Planner) {
        self.kernel().tune(planner.state().proxy());
        if let Err(error) = self.kernel().correct_settings().await {
            tracing::warn!(%error, "cannot set the KubeProxyConfiguration's timeouts and limits; retrying at the next audit");
        }
    }

    async fn adopt(&mut self, planner: &Planner) -> Result<(), Error> {
        let (reconciler, inspector) = self.parts();
        inspector.search_kube_proxy(reconciler.kernel()).await;
        reconciler.resync(Reading::Expected).await?;
        inspector.check_affinity(reconciler.kernel()).await;
        self.take_counters(planner).await;
        self.inherit();
        Ok(())
    }

    async fn program(&mut self, update: Update, planner: &Planner) -> Pass {
        self.sync_changes(update, planner).await
    }

    async fn reconcile(&mut self, update: Update, planner: &Planner) -> Pass {
        self.sync_all(update, planner).await
    }

    async fn check(&mut self) -> bool {
        let result = self.find_damage().await;
        let (reconciler, _) = self.parts();
        if matches!(result, Ok(None)) {
            reconciler.kernel().catch_up().await;
        }
        reconciler.checked(result)
    }

    async fn audit(&mut self, planner: &Planner) -> Result<Audit, Error> {
        let (reconciler, _) = self.parts();
        let result = reconciler.audit().await;
        match result {
            Ok(Audit::Unfinished) => {}
            Ok(Audit::Finished) => {
                self.take_counters(planner).await;
                let (reconciler, inspector) = self.parts();
                inspector.audit(reconciler.kernel()).await;
            }
            Err(_) => self.withdraw_lost(),
        }
        result
    }

    async fn inspect(&mut self, planner: &Planner) {
        let (reconciler, inspector) = self.parts();
        let (kernel, held) = reconciler.split();
        if inspector.read_counters(kernel, held).await {
            self.take_counters(planner).await;
        }
        let (reconciler, inspector) = self.parts();
        inspector.inspect(reconciler.kernel()).await;
    }

    async fn cleanup(&mut self) -> Vec<Error> {
        let (reconciler, _) = self.parts();
        reconciler.request(Resync::BeforeNextChange);
        reconciler.kernel().cleanup().await
    }

    fn needs_resync(&self) -> bool {
        self.reconciler().needs_resync()
    }

    fn next_deadline(&self) -> Option<Instant> {
        // Report no deadline while the kernel's state must be reread: the audit that rereads it also runs all timed work.
        self.deadline().filter(|_| !self.needs_resync())
    }

    async fn surroundings(&mut self, ask: &[IpAddr]) -> Result<Surroundings, Error> {
        self.kernel().read_surroundings(ask).await
    }

    async fn active_servers(&mut self) -> Vec<FrontKey> {
        let attempts = self.kernel().attempts().await;
        attempts.unwrap_or_default().into_keys().collect()
    }

    fn local_addresses(&self) -> &BTreeSet<IpAddr> {
        &self.reconciler().record().addresses
    }

    fn take_report(&mut self, planner: &Planner) -> Report {
        let changes = self.take_changes(planner);
        let (reconciler, inspector) = self.parts();
        let flushed = reconciler.recent_damage().map(B::describe).map(|(objects, causes)| {
            let text = format!(
                "something on this node has just removed or replaced {objects}. ferrolb repairs the damage immediately, but connections \
                 may have failed. Look for {causes}"
            );
            proxy_problem(kinds::FLUSHED, &text)
        });
        let problems = (reconciler.problems())
            .chain(inspector.foreign_rules())
            .chain(flushed)
            .chain(inspector.changed_settings())
            .chain(changes.problems)
            .chain(inspector.affinity_problems());
        Report {
            problems: problems.collect(),
            firewall: inspector.suspected_firewalls(),
            losses: inspector.losses(),
            ..changes
        }
    }

    fn service(&self, key: &ObjectKey) -> ServiceReport {
        self.service_report(key)
    }
}
