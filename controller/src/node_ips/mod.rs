//! Node IPs as load-balancer IPs, without a pool: decides which Service owns each port on the nodes, and what its status lists. Pure.
//!
//! A Service gets all its ports or none. Ownership does not depend on the health of nodes or pods, so an outage never hands a port to
//! another Service.

mod nodes;
pub(crate) mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_api::ObjectKey;
use ferrolb_api::internal::{NODE_IPS_CONFLICT, NODE_IPS_POOL};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::{Node, Protocol, Service};

use self::nodes::{ENABLE_LABEL, POOL_LABEL, is_selected, node_pool};
use self::scope::{NodeIpScope, uses_node_ips};
use crate::assignment::Assignment;
use crate::outcome::Outcome;
use crate::state::{Dirty, State};

type Port = (u16, Protocol);

/// The desired status of a Service that uses node IPs as its load-balancer IPs, and the reason for it.
#[derive(Debug)]
pub struct Listing {
    /// The IPs and the pool annotation for the Service's status.
    pub assignment: Assignment,
    /// Why the Service has its IPs, or has none.
    pub outcome: Outcome,
}

/// Tracks which Service has each port on the nodes' own IPs, for Services that use those as load-balancer IPs.
#[derive(Debug, Default)]
pub struct NodeIps {
    listings: BTreeMap<ObjectKey, Listing>,
    /// The Services that were granted their ports on the nodes' own IPs. Includes Services that got a node IP from k3s ServiceLB or a pool.
    owners: BTreeMap<ObjectKey, Arc<Service>>,
    by_port: BTreeMap<Port, BTreeSet<ObjectKey>>,
    waiting: BTreeSet<ObjectKey>,
    nodes_version: u64,
    /// Whether any Node has k3s's `enablelb` label, so that only Nodes that opt in serve Services on their own IPs.
    is_opt_in: bool,
}

impl NodeIps {
    /// The desired status of the Service `key`. `None` unless the Service uses node IPs as its load-balancer IPs.
    pub fn get(&self, key: &ObjectKey) -> Option<&Listing> {
        self.listings.get(key)
    }

    /// Whether `node` accepts the Service's traffic on its own IPs. Can be true even if the Service's status omits those IPs.
    pub fn is_served_on(&self, node: &Node, service: &Service) -> bool {
        self.listings.contains_key(&service.key)
            && is_granted(service)
            && is_selected(node, service, self.is_opt_in)
    }

    /// Recomputes which Services get their ports on node IPs, and which IPs their statuses list. Returns the Services that were evaluated.
    pub fn decide(&mut self, state: &State, dirty: &Dirty) -> BTreeSet<ObjectKey> {
        let keys = self.affected(state, dirty);
        let mut candidates = Vec::new();
        for key in &keys {
            let owned = self.release(key);
            if let Some(service) = candidate(state, key) {
                let is_unchanged = owned.as_ref().is_some_and(|old| {
                    ports(old).eq(ports(service)) && node_pool(old) == node_pool(service)
                });
                let is_new = !is_granted(service) && service.ingress.is_empty();
                candidates.push(((!is_unchanged, is_new, service.created), service));
            }
        }
        candidates.sort_by_key(|(rank, _)| *rank);
        for (_, service) in candidates {
            self.place(state, service);
        }
        keys
    }

    fn affected(&mut self, state: &State, dirty: &Dirty) -> BTreeSet<ObjectKey> {
        let all = dirty.all.then(|| state.services().keys());
        let changed = dirty.services.iter().chain(all.into_iter().flatten());
        let is_relevant = |key: &&ObjectKey| {
            self.owners.contains_key(*key)
                || self.waiting.contains(*key)
                || candidate(state, key).is_some()
        };
        let mut keys = BTreeSet::from_iter(changed.filter(is_relevant).cloned());
        let nodes_changed = self.nodes_version != state.nodes_version();
        if nodes_changed {
            self.nodes_version = state.nodes_version();
            self.is_opt_in = state.nodes().any(|n| n.labels.get(ENABLE_LABEL).is_some());
            keys.extend(self.owners.keys().cloned());
        }
        if nodes_changed || !keys.is_empty() {
            keys.append(&mut self.waiting);
        }
        keys
    }

    /// Frees the ports that the Service `key` has on node IPs. Returns the stored Service, or `None` if it had not been granted its ports.
    fn release(&mut self, key: &ObjectKey) -> Option<Arc<Service>> {
        self.listings.remove(key);
        let service = self.owners.remove(key)?;
        for port in ports(&service) {
            let owners = self.by_port.entry(port).or_default();
            owners.remove(key);
            if owners.is_empty() {
                self.by_port.remove(&port);
            }
        }
        Some(service)
    }

    fn place(&mut self, state: &State, service: &Arc<Service>) {
        let (key, conflict) = (&service.key, self.conflict(service));
        // An agent waits for the controller to grant a Service its ports on node IPs. The agent may see Services in a different order, and
        // so could pick a different winner for a contested port.
        let awaits_controller = state.node_ip_scope() == NodeIpScope::Marked
            && !is_granted(service)
            && service.ingress.is_empty();
        if conflict.is_some() || awaits_controller {
            self.waiting.insert(key.clone());
        } else {
            for port in ports(service) {
                self.by_port.entry(port).or_default().insert(key.clone());
            }
            self.owners.insert(key.clone(), Arc::clone(service));
        }
        if uses_node_ips(state, service) {
            let listing = match conflict {
                Some(outcome) => listing(NODE_IPS_CONFLICT, Err(outcome)),
                None => listing(
                    NODE_IPS_POOL,
                    nodes::addresses(state, service, self.is_opt_in),
                ),
            };
            self.listings.insert(key.clone(), listing);
        }
    }

    /// A `PortClash` outcome if another Service already has one of `service`'s ports on the node IPs. Services that k3s's `lbpool` label
    /// confines to different nodes do not clash.
    fn conflict(&self, service: &Service) -> Option<Outcome> {
        let shares_nodes = |other: &&Arc<Service>| {
            let pools = node_pool(service).zip(node_pool(other));
            !self.is_opt_in || pools.is_none_or(|(ours, theirs)| ours == theirs)
        };
        ports(service).find_map(|(port, protocol)| {
            let keys = self.by_port.get(&(port, protocol))?.iter();
            let owner = keys.filter_map(|key| self.owners.get(key)).find(shares_nodes);
            let text = format!(
                "port {port}/{protocol} of the node IPs belongs to Service {}: change the port, or give the Services separate nodes with \
                 the labels {ENABLE_LABEL} and {POOL_LABEL}",
                owner?.key
            );
            Some(Outcome::new(Reason::PortClash, "spec.ports", text))
        })
    }
}

/// Looks up the Service `key`. Returns `None` unless it has, or should get, a node IP as its load-balancer IP.
fn candidate<'a>(state: &'a State, key: &ObjectKey) -> Option<&'a Arc<Service>> {
    let service = state.services().get(key)?;
    let has_node_ip = service.vips().any(|ip| state.ownership().is_of_a_node(ip));
    (has_node_ip || uses_node_ips(state, service)).then_some(service)
}

fn is_granted(service: &Service) -> bool {
    service.allocated_from.as_deref() == Some(NODE_IPS_POOL)
}

fn ports(service: &Service) -> impl Iterator<Item = Port> {
    service.ports.iter().map(|port| (port.port, port.protocol))
}

fn listing(pool: &str, addresses: Result<Vec<IpAddr>, Outcome>) -> Listing {
    let (addresses, outcome) = match addresses {
        Ok(addresses) => (addresses, Outcome::new(Reason::Allocated, "", "")),
        Err(outcome) => (Vec::new(), outcome),
    };
    let assignment = Assignment {
        addresses,
        pool: Some(pool.into()),
        ..Assignment::default()
    };
    Listing {
        assignment,
        outcome,
    }
}
