//! The `Authority` in a cluster: a Service's VIPs come from its status, except for IPs outside all pools (`stray`).
//!
//! The controller reports why a Service has no VIP. So that a node's status can explain that too, this module runs the same allocator on
//! the API objects, and predicts the controller's decision for Services without a VIP. A Service's actual status always overrides the
//! prediction.

mod api_servers;
mod own_ips;
mod stray;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_api::ObjectKey;
use ferrolb_api::change::{Batch, Change};
use ferrolb_api::delta::Delta;
use ferrolb_api::internal::NODE_IPS_POOL;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::Problem;
use ferrolb_api::problem::list::{lines, news, only_in};
use ferrolb_api::quote::quoted;
use ferrolb_api::reason::Reason;
use ferrolb_api::view::Service;
use ferrolb_api::view::service::Balancer;
use ferrolb_controller::Outcome;
use ferrolb_controller::allocator::Allocator;
use ferrolb_controller::assignment::{Assignment, Assignments};
use ferrolb_controller::cluster::{assignments, lease, shown};
use ferrolb_controller::internal::{ForeignStatuses, NodeIps};
use ferrolb_controller::state::{Dirty, Settings, State};
use ferrolb_speaker::snapshot::{Address, Reserved};
use tokio::sync::watch;
use tracing::{info, warn};

use self::own_ips::OwnIps;
use self::stray::StrayAddresses;
use crate::agreement::machine::View;
use crate::agreement::table::Name;
use crate::authority::{Allocation, Authority, Effects};
use crate::coexist::launch::NO_CLASS;
use crate::lan_owners::LanOwners;
use crate::report::model::{FOREIGN_PREFIX, PoolUsage};
use crate::report::pools;

/// The `Authority` that reads IP assignments from the API server.
pub struct Observed {
    state: State,
    /// The IP assignments from Service statuses, plus the controller's predicted assignments for the Services that have no VIP yet.
    allocator: Allocator,
    /// Services whose IP allocation may have changed.
    touched: BTreeSet<ObjectKey>,
    problems: Vec<Problem>,
    /// Whether the initial list of objects has arrived.
    has_initial_list: bool,
    strays: StrayAddresses,
    node_ips: NodeIps,
    own_ips: OwnIps,
    foreign: ForeignStatuses,
    keeps_foreign: watch::Receiver<bool>,
    /// The name of this node. Empty in a read-only client such as the CLI.
    me: String,
    /// The UID of this node's Node object, for owner references. Kept after the Node is deleted, until a new Node appears, so that the
    /// objects written meanwhile are garbage-collected.
    node_uid: Option<String>,
    lan_owners: LanOwners,
    /// Publishes the IP conflicts that this node detects, for the controller.
    conflict_sender: watch::Sender<lease::ReportedOwners>,
}

impl Observed {
    /// Creates an empty view of a cluster's IP assignments.
    pub fn new(settings: Settings) -> Self {
        Self {
            state: State::new(settings),
            allocator: Allocator::new(Assignments::new()),
            touched: BTreeSet::new(),
            problems: Vec::new(),
            has_initial_list: false,
            strays: StrayAddresses::default(),
            node_ips: NodeIps::default(),
            own_ips: OwnIps::default(),
            foreign: ForeignStatuses::default(),
            keeps_foreign: watch::channel(false).1,
            me: String::new(),
            node_uid: None,
            lan_owners: LanOwners::default(),
            conflict_sender: watch::Sender::default(),
        }
    }

    /// Sets the name of the local node.
    pub fn on(mut self, me: &str) -> Self {
        me.clone_into(&mut self.me);
        self
    }

    /// Sets the channel on which detected IP conflicts are published for the controller.
    pub fn telling(mut self, tell: watch::Sender<lease::ReportedOwners>) -> Self {
        self.conflict_sender = tell;
        self
    }

    /// While `keeps_foreign` is true, serves the IPs that another controller wrote to a Service's status, even outside the pools.
    #[doc(hidden)]
    pub fn keeping_foreign(mut self, keeps_foreign: watch::Receiver<bool>) -> Self {
        self.foreign.are_kept = *keeps_foreign.borrow();
        self.keeps_foreign = keeps_foreign;
        self
    }

    /// Whether `ip` is a node or API server IP that a pool offers as a load-balancer IP.
    #[doc(hidden)]
    pub fn is_lent(&self, ip: IpAddr) -> bool {
        self.state.is_lent(ip)
    }

    /// Records the IP conflicts that nodes reported, for a client that cannot probe the LAN itself.
    #[doc(hidden)]
    pub fn add_found(&mut self, found: lease::ReportedOwners) {
        for (addr, owner) in found {
            self.state.set_found(addr, Some(owner));
        }
        self.follow(&[]);
    }

    /// Publishes and applies this node's detected IP conflicts, if they changed.
    fn find(&mut self, now: Instant) {
        let Some(new) = self.lan_owners.take_changes(now) else {
            return;
        };
        let before = self.state.problems().to_vec();
        let old = self.conflict_sender.send_replace(new.clone());
        for addr in old.keys().filter(|addr| !new.contains_key(*addr)) {
            self.state.set_found(*addr, None);
        }
        for (addr, owner) in new {
            self.state.set_found(*addr, Some(owner.clone()));
        }
        self.follow(&[]);
        self.warn_of_pools(&before);
    }

    /// The problems with IP pools. Empty while ferrolb leaves all Services to MetalLB, whose VIPs would look like conflicts with the pools.
    fn pool_problems(&self) -> &[Problem] {
        match self.state.settings().class.as_deref() {
            Some(NO_CLASS) => &[],
            _ => self.state.problems(),
        }
    }

    /// Logs the pool problems that are not in `before`.
    fn warn_of_pools(&self, before: &[Problem]) {
        for problem in news(self.pool_problems(), before) {
            warn!("{problem}");
        }
    }

    /// Applies `changes`, and updates the predicted IP assignments for affected Services that have no VIP.
    fn follow(&mut self, changes: &[Change]) {
        let dirty = self.apply_changes(changes);
        self.decide(&dirty);
    }

    fn decide(&mut self, dirty: &Dirty) {
        let changed = self.allocator.decide(&self.state, dirty);
        self.touched.extend(changed);
    }

    /// Applies `changes`, and adopts the VIPs in Service statuses. Returns the Services that the allocator must evaluate again.
    fn apply_changes(&mut self, changes: &[Change]) -> Dirty {
        let services = |change: &Change| match change {
            Change::Upsert(Object::Service(service)) => Some(service.key.clone()),
            Change::Remove(Kind::Service, key) => Some(key.clone()),
            _ => None,
        };
        let keys: BTreeSet<ObjectKey> = changes.iter().filter_map(services).collect();
        let before: Vec<(ObjectKey, bool)> = keys
            .into_iter()
            .map(|key| {
                let gave = self.status_assignment(&key).is_some();
                (key, gave)
            })
            .collect();
        self.state.apply_all(changes);
        let mut dirty = self.state.take_dirty();
        for (key, gave) in before {
            let given = self.status_assignment(&key);
            // If the Service's status has no VIP and had none before, keep this node's prediction of the IP that the controller will
            // assign.
            if given.is_some() || gave {
                for other in self.allocator.observe(&key, given) {
                    if self.status_assignment(&other).is_none()
                        && self.state.services().contains_key(&other)
                    {
                        self.allocator.observe(&other, None);
                        dirty.services.insert(other);
                    }
                }
            }
            self.touched.insert(key);
        }
        let on_nodes = self.node_ips.decide(&self.state, &dirty);
        self.touched.extend(on_nodes.iter().cloned());
        self.own_ips.mark_stale(on_nodes);
        if dirty.all {
            // Any VIP may now belong to a different pool, so refresh the status of every Service.
            self.touched.extend(self.state.services().keys().cloned());
        }
        dirty
    }

    /// The IP assignment in a Service's status, if our controller is responsible for the Service.
    fn status_assignment(&self, key: &ObjectKey) -> Option<Assignment> {
        let service = self.state.services().get(key)?;
        shown(service, self.state.settings().class.as_deref())
    }

    fn explain(&self, service: &Arc<Service>, outcome: Option<&Outcome>) -> Allocation {
        let pools = self.state.pools();
        let pool = service.vips().find_map(|ip| pools.containing(ip));
        let balancer = service.balancer(self.state.settings().class.as_deref());
        let foreign = self.foreign.manager(&service.key).map(|manager| {
            format!(
                "{FOREIGN_PREFIX} (field manager {}): `ferrolb migrate apply` takes over",
                quoted(manager)
            )
        });
        let is_pool_deleted = service.vips().any(|ip| self.state.offered(ip).is_none())
            && matches!(&service.allocated_from, Some(name) if pools.get(name).is_none());
        let (reason, message) = match outcome {
            _ if balancer == Balancer::None => (Reason::NotLoadBalancer, String::new()),
            _ if balancer == Balancer::Other => (Reason::OtherClass, foreign.unwrap_or_default()),
            _ if let Some(ip) = self.strays.withheld(service) => (
                Reason::OutsidePools,
                format!(
                    "the Service's status shows {ip}, which is in no pool, so no node serves it: add the IP to a pool, or start `ferrolb \
                     controller`, which corrects the status"
                ),
            ),
            // Report a deleted pool although the Service's VIP still works: the agents serve that VIP only until they restart.
            Some(why) if is_pool_deleted && why.is_problem() => (why.reason, why.message.clone()),
            _ if !service.ingress.is_empty() => (Reason::Allocated, foreign.unwrap_or_default()),
            _ => explain_status(service, outcome),
        };
        Allocation {
            service: Arc::clone(self.strays.delivered(service)),
            pool: pool.map(|p| p.key.name().into()),
            reason,
            message,
        }
    }

    fn set_problems(&mut self, problems: Vec<Problem>) {
        for line in lines(only_in(&problems, &self.problems)) {
            warn!("{line}");
        }
        for problem in only_in(&self.problems, &problems) {
            info!("resolved: {problem}");
        }
        self.problems = problems;
    }
}

/// Explains the status of a Service, given the predicted `outcome` of its allocation.
fn explain_status(service: &Service, outcome: Option<&Outcome>) -> (Reason, String) {
    match outcome {
        _ if !service.ingress.is_empty() => (Reason::Allocated, String::new()),
        Some(outcome) if outcome.is_problem() => (outcome.reason, outcome.message.clone()),
        _ => (
            Reason::NotSettled,
            "the controller has not assigned a load-balancer IP yet: is `ferrolb controller` running?".to_owned(),
        ),
    }
}

fn explain_node_ips(service: &Arc<Service>, outcome: &Outcome) -> Allocation {
    let (reason, message) = explain_status(service, Some(outcome));
    Allocation {
        service: Arc::clone(service),
        pool: Some(NODE_IPS_POOL.into()),
        reason,
        message,
    }
}

impl Authority for Observed {
    fn source(&mut self, mut batch: Batch, now: Instant) -> Effects {
        self.allocator.advance(now);
        let class = self.state.settings().class.as_deref();
        self.foreign.hide(&mut batch.changes, class, true);
        if let Some(problems) = batch.problems {
            self.state.set_unreadable(&problems);
            self.set_problems(problems);
        }
        let before = self.state.problems().to_vec();
        let earlier = if std::mem::replace(&mut self.has_initial_list, true) {
            self.strays.previous_versions(&self.state, &batch.changes)
        } else {
            // Record the existing VIPs, so that this node resolves overlapping pools as the controller does.
            let class = self.state.settings().class.as_deref();
            let adopted = assignments(&batch.changes, class);
            self.state.used(&adopted);
            None
        };
        let dirty = self.apply_changes(&batch.changes);
        // Do not run the IP allocator on the initial object list, which would delay traffic. The run only yields status messages, so it can
        // wait until `touched` is called.
        if earlier.is_some() {
            self.decide(&dirty);
        }
        self.strays
            .filter_changes(&self.state, &earlier, &mut batch.changes);
        self.warn_of_pools(&before);
        for change in &batch.changes {
            if let Change::Upsert(Object::Node(node)) = change
                && node.name == self.me
            {
                let uid = Some(&node.uid).filter(|uid| !uid.is_empty());
                self.node_uid = uid.cloned();
            }
        }
        let mut speaker = batch.changes.clone();
        self.own_ips.rewrite(
            &mut batch.changes,
            &self.me,
            &self.state,
            &self.node_ips,
            &self.strays,
        );
        if earlier.is_none() {
            let servers = self.state.settings().api_servers.iter();
            speaker.splice(..0, servers.map(api_servers::slice));
        }
        Effects {
            speaker,
            proxy: Some(batch.changes),
            send: Vec::new(),
        }
    }

    fn view(&mut self, view: View, _now: Instant) -> Effects {
        self.lan_owners.view(&view, &self.me);
        Effects::default()
    }

    fn received(&mut self, _from: Name, _bytes: Vec<u8>, _now: Instant) -> Effects {
        Effects::default()
    }

    fn addresses(&mut self, changes: &Delta<IpAddr, Arc<Address>>, now: Instant) -> Effects {
        self.lan_owners.record(changes, now);
        Effects::default()
    }

    fn reserved(&mut self, reserved: &Arc<Reserved>, now: Instant) -> Effects {
        self.lan_owners.reserved(reserved);
        self.find(now);
        Effects::default()
    }

    fn tick(&mut self, now: Instant) -> Effects {
        if self.allocator.advance(now) {
            self.follow(&[]);
        }
        self.find(now);
        let keeps = *self.keeps_foreign.borrow();
        if std::mem::replace(&mut self.foreign.are_kept, keeps) != keeps && self.has_initial_list {
            let batch = Batch {
                changes: self.foreign.originals(),
                ..Batch::default()
            };
            return self.source(batch, now);
        }
        Effects::default()
    }

    fn node_uid(&self) -> Option<&str> {
        self.node_uid.as_deref()
    }

    fn allocation(&self, service: &ObjectKey) -> Option<Allocation> {
        let outcome = self.allocator.outcomes().get(service);
        let service = self.state.services().get(service)?;
        Some(match self.node_ips.get(&service.key) {
            Some(listing) => explain_node_ips(service, &listing.outcome),
            None => self.explain(service, outcome),
        })
    }

    fn touched(&mut self) -> BTreeSet<ObjectKey> {
        if self.has_initial_list {
            self.decide(&Dirty::default());
        }
        std::mem::take(&mut self.touched)
    }

    fn pools(&self) -> Vec<PoolUsage> {
        pools::usage(&self.state, &self.allocator)
    }

    fn pool_kind(&self) -> Option<Kind> {
        self.state.pools().kind()
    }

    fn problems(&self) -> Vec<Problem> {
        let of_pools = self.pool_problems().iter();
        let known = self.problems.iter().chain(of_pools).cloned();
        known.chain(self.state.unadvertised()).collect()
    }
}

#[cfg(test)]
mod tests;
