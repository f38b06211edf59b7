//! Reports the endpoints that are excluded because their nodes are unreachable.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::abridged;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Part, Problem, Subject, shown};
use ferrolb_api::traffic::LeftOut;
use smol_str::SmolStr;

use crate::plan::ServicePlan;
use crate::snapshot::{UNREACHABLE_ENDPOINTS, UNREACHABLE_NODE};
use crate::state::State;

/// The maximum number of endpoints listed in a problem message.
const MAX_NAMED_ENDPOINTS: usize = 3;

/// The problem to report if a Service still uses endpoints on an unreachable node, because it has no others.
pub(super) fn no_other_endpoint(
    state: &State,
    key: &ObjectKey,
    plan: &ServicePlan,
) -> Option<Problem> {
    let used = plan
        .backends
        .iter()
        .flatten()
        .filter(|b| b.cluster.weight > Some(0));
    let node = used
        .filter_map(|b| b.node.as_deref())
        .find(|node| state.is_unreachable(node))?;
    let text = format!(
        "this node reaches none of the Service's endpoints, such as those on node {}. They still get new connections, because no other \
         endpoint is left",
        shown(node)
    );
    let subject = Subject::object_of(Kind::Service, key.clone());
    Some(Problem::new(
        subject,
        Cause::reported(UNREACHABLE_ENDPOINTS, text),
    ))
}

#[derive(Debug, Default)]
pub(super) struct LeftOutIndex {
    services: BTreeMap<ObjectKey, LeftOut>,
    /// The excluded endpoints on each node, with the number of Services that list each endpoint.
    nodes: BTreeMap<SmolStr, BTreeMap<IpAddr, usize>>,
}

impl LeftOutIndex {
    pub(super) fn set(&mut self, key: &ObjectKey, new: Option<&LeftOut>) {
        for (node, endpoints) in self.services.remove(key).unwrap_or_default() {
            let mut all = self.nodes.remove(&node).unwrap_or_default();
            for endpoint in endpoints {
                if let Some(users @ 2..) = all.remove(&endpoint) {
                    all.insert(endpoint, users - 1);
                }
            }
            if !all.is_empty() {
                self.nodes.insert(node, all);
            }
        }
        let Some(new) = new.filter(|new| !new.is_empty()) else {
            return;
        };
        for (node, endpoints) in new {
            let all = self.nodes.entry(node.clone()).or_default();
            for endpoint in endpoints {
                *all.entry(*endpoint).or_default() += 1;
            }
        }
        self.services.insert(key.clone(), new.clone());
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = (&str, usize)> {
        self.nodes.iter().map(|(node, all)| (&**node, all.len()))
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.nodes.iter().map(|(node, all)| {
            let named = abridged(all.keys(), MAX_NAMED_ENDPOINTS);
            let text = format!(
                "the node or its pods have not responded recently, so its endpoints ({named}) get no new connections if their Service has \
                 other endpoints. Check that node, and the pod network on both nodes"
            );
            let (part, of) = (Part::Proxy, format!("node {}", shown(node)));
            Problem::new(Subject::Part { part, of }, Cause::reported(UNREACHABLE_NODE, text))
        })
    }
}
