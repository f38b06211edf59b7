//! Serves TCP NodePorts on localhost from user space, as KEP-6032 does. DNAT would need `route_localnet`, which exposes the node's loopback
//! services to the LAN and has no IPv6 equivalent.
//!
//! Each connection is relayed to another frontend of its Service, so the datapath still chooses the endpoint.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ferrolb_api::problem::{Problem, kinds};
use ferrolb_api::view::{Protocol, TrafficPolicy};
use ferrolb_api::{Family, ObjectKey};

use crate::plan::{Clients, Planned, PortPlan, Reach, ServicePlan};
use crate::snapshot::proxy_problem;
use crate::state::State;

mod relay;

use relay::{Limits, Listener};

/// The ClusterIP or NodePort address to which localhost connections for `port` are relayed. `None` if there are no endpoints, or this node
/// refuses the NodePort.
fn target(port: &PortPlan, family: Family) -> Option<SocketAddr> {
    let mut node_ports = port
        .fronts
        .iter()
        .filter(|front| front.reach == Reach::NodePort)
        .peekable();
    if node_ports.peek().is_some() && node_ports.all(|front| front.served().is_none()) {
        return None;
    }
    let usable = port.served().filter(|(front, served)| {
        Family::of(front.addr) == family
            && matches!(front.reach, Reach::ClusterIp | Reach::NodePort)
            && served.clients != Clients::Rejected
    });
    // Relay to a ClusterIP with `internalTrafficPolicy: Local` only as a last resort, because that policy should not restrict a NodePort.
    let (front, _) = usable.min_by_key(|(front, served)| {
        front.policy == TrafficPolicy::Local && !served.inside_reaches_all
    })?;
    Some((front.addr, front.port).into())
}

/// Maps each of a Service's NodePorts on localhost to the ClusterIP or NodePort address to which its connections are relayed.
fn desired(state: &State, key: &ObjectKey, plan: &ServicePlan) -> BTreeMap<SocketAddr, SocketAddr> {
    let mut all = BTreeMap::new();
    let Some(service) = state
        .service(key)
        .filter(|service| service.has_node_ports())
    else {
        return all;
    };
    for ip in state.proxy().localhost_node_port_ips() {
        let tcp = service
            .ports
            .iter()
            .filter(|port| port.protocol == Protocol::Tcp);
        let numbers =
            BTreeMap::from_iter(tcp.map(|port| ((port.port, port.protocol), port.node_port)));
        for port in &plan.ports {
            if let Some(&Some(number @ 1..)) = numbers.get(&(port.port, port.protocol)) {
                all.extend(target(port, Family::of(ip)).map(|to| ((ip, number).into(), to)));
            }
        }
    }
    all
}

/// The listeners for all NodePorts on localhost.
#[derive(Debug, Default)]
pub(crate) struct LocalhostPorts {
    open: BTreeMap<ObjectKey, BTreeMap<SocketAddr, Listener>>,
    /// Each Service's localhost NodePort listeners that are not open yet, as listen address and the Service address to relay to.
    pending: BTreeMap<ObjectKey, BTreeMap<SocketAddr, SocketAddr>>,
    problem: Option<Problem>,
    limits: Limits,
}

impl LocalhostPorts {
    /// Closes the localhost NodePort listeners that the changed `services` no longer need, and queues new ones. Open connections survive.
    pub(crate) fn plan(&mut self, services: &Planned, state: &State) {
        for (key, plan) in services {
            let mut missing = plan
                .as_ref()
                .map(|plan| desired(state, key, plan))
                .unwrap_or_default();
            let mut open = self.open.remove(key).unwrap_or_default();
            open.retain(|addr, listener| missing.get(addr) == Some(&listener.target()));
            missing.retain(|addr, _| !open.contains_key(addr));
            if !open.is_empty() {
                self.open.insert(key.clone(), open);
            }
            self.pending.insert(key.clone(), missing);
        }
    }

    /// Opens the queued listeners, and keeps those that fail for the next call. Returns whether [`Self::problem`] has changed.
    pub(crate) fn listen(&mut self) -> bool {
        let mut first_error = None;
        self.pending.retain(|key, missing| {
            missing.retain(
                |addr, target| match Listener::open(*addr, *target, &self.limits) {
                    Ok(listener) => {
                        self.open
                            .entry(key.clone())
                            .or_default()
                            .insert(*addr, listener);
                        false
                    }
                    Err(why) => {
                        first_error.get_or_insert_with(|| {
                            format!("Service {key} is not served on {addr}: {why}")
                        });
                        true
                    }
                },
            );
            !missing.is_empty()
        });
        let problem = first_error.map(|text| proxy_problem(kinds::NO_LOCALHOST_PORT, &text));
        let has_changed = self.problem != problem;
        if has_changed && let Some(problem) = &problem {
            tracing::warn!("{problem}");
        }
        self.problem = problem;
        has_changed
    }

    /// The problem with the first listener that could not be opened.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }
}
