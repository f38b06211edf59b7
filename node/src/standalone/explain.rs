//! Explains why Services have their addresses and what is wrong, for the status and the log.

use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, list};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Service, ServiceType};
use ferrolb_controller::assignment::Assignment;

use super::{Allocation, Standalone};
use crate::store::Store;

impl<S: Store> Standalone<S> {
    /// A Service with its addresses and the reason for them, for the status.
    pub(super) fn explained(&self, key: &ObjectKey) -> Option<Allocation> {
        let service = self.shown.get(key)?;
        let given = self.agreed.assignments.get(key);
        let outcome = self.allocator.outcomes().get(key);
        let (mut reason, mut message) = outcome.map_or((Reason::NotSettled, String::new()), |o| {
            (o.reason, o.message.clone())
        });
        let wants = self.allocator.assignments().get(key);
        if reason == Reason::Allocated && lacks(wants, given) {
            let text;
            (reason, text) = match self.can_agree() {
                (true, true) => (
                    Reason::NotSettled,
                    "the members have not agreed on its addresses yet. If this lasts, see Problems in `ferrolb status`",
                ),
                (true, false) => (
                    Reason::NoMajority,
                    "no majority of the members can save assignments, so nothing new is allocated. Run `ferrolb status` on each node: \
                     under Problems it says what is wrong with its state folder",
                ),
                (false, _) => (
                    Reason::NoMajority,
                    "this node does not hear more than half of the members, so nothing new is allocated. Start the missing nodes. If all run, \
                     `ferrolb status` says under Problems why they do not hear each other. Only nodes that no longer exist may be \
                     removed from --member or from the Node objects",
                ),
            };
            text.clone_into(&mut message);
        }
        Some(Allocation {
            service: Arc::clone(service),
            pool: given.and_then(|a| a.pool.clone()),
            reason,
            message,
        })
    }

    /// Whether this node hears more than half of the members, and whether that many can save what is agreed.
    pub(super) fn can_agree(&self) -> (bool, bool) {
        (self.agreement.has_majority(), self.agreement.can_store())
    }

    /// What is wrong with the input, with the pools and with what Services ask for.
    pub(super) fn all_problems(&self) -> Vec<Problem> {
        let of_pools = self.state.problems().iter().map(|p| self.placed(p.clone()));
        let of_services = self.told.values().cloned();
        let all = self.problems.iter().cloned().chain(of_pools);
        let all = all.chain(self.state.unadvertised().map(|p| self.placed(p)));
        let all = all
            .chain(of_services)
            .chain(self.portless.values().cloned());
        list::limited(all.chain(self.faults.problems()).collect())
    }

    /// The problem, with the place where its object is defined.
    pub(super) fn placed(&self, mut problem: Problem) -> Problem {
        if problem.origin.is_empty()
            && let Some((kind, key)) = problem.subject.object()
            && let Some(origin) = self.origins.get(&(kind, key.clone()))
        {
            problem.origin = origin.to_string();
        }
        problem
    }
}

/// That a Service of type NodePort has a port without a number on the nodes. An API server would choose one.
pub(super) fn portless(service: &Service) -> Option<Problem> {
    let on_nodes = service.service_type == ServiceType::NodePort && !service.headless;
    let mut ports = service.ports.iter();
    let i = ports.position(|port| port.node_port.is_none())?;
    let text =
        "is missing, and no API server is here to choose one: write a port from 30000 to 32767";
    let subject = Subject::object_of(Kind::Service, service.key.clone());
    let problem = Problem::new(subject, Cause::Invalid { text: text.into() });
    let problem = problem.field(format!("spec.ports[{i}].nodePort"));
    on_nodes.then(|| problem.so(Consequence::Partial))
}

/// Whether the allocator would give something that is not agreed.
fn lacks(wants: Option<&Arc<Assignment>>, given: Option<&Arc<Assignment>>) -> bool {
    let addresses = |a: Option<&Arc<Assignment>>| {
        a.map(|a| (a.cluster_ips.clone(), a.addresses.clone()))
            .unwrap_or_default()
    };
    addresses(wants) != addresses(given)
}
