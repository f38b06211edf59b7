//! Node ports in standalone mode, where ferrolb takes the API server's role: each port of a Service of type NodePort without a `nodePort`
//! gets one, and keeps it. Unlike with an API server, a LoadBalancer Service gets none, because `loadBalancerSourceRanges` would not limit
//! it.
//!
//! The search starts at a hash of the Service's name and port, so the same node port is usually chosen again if the assignment table is
//! lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use ferrolb_api::ObjectKey;
use ferrolb_api::hash::fnv1a;
use ferrolb_api::view::{Protocol, Service, ServicePort, ServiceType};

use crate::assignment::NodePort;

/// Kubernetes' default node port range has two bands. The lower one is meant for explicit requests, and is used last (KEP-3668).
const UPPER_BAND: RangeInclusive<u16> = 30_086..=32_767;
const LOWER_BAND: RangeInclusive<u16> = 30_000..=30_085;

/// Whether node ports are allocated for the Service's ports that set no `nodePort`.
pub fn gets_node_ports(service: &Service) -> bool {
    service.service_type == ServiceType::NodePort && !service.headless
}

/// A Service's node ports after an allocation pass.
#[derive(Default)]
pub(super) struct Numbered {
    pub(super) ports: Vec<NodePort>,
    /// Whether one of the Service's ports is waiting for a node port that another Service may release.
    pub(super) waits: bool,
}

/// The Services that use each node port. As in Kubernetes, a node port belongs to one Service for all protocols.
#[derive(Debug, Default)]
pub(super) struct NodePorts {
    chosen: BTreeMap<u16, ObjectKey>,
    /// The Services that request, or were allocated, each node port.
    users: BTreeMap<u16, BTreeSet<ObjectKey>>,
    numbers: BTreeMap<ObjectKey, Vec<u16>>,
}

impl NodePorts {
    /// Records the node ports allocated to a Service.
    pub(super) fn insert(&mut self, ports: &[NodePort], key: &ObjectKey) {
        for number in ports.iter().filter_map(|port| port.number) {
            self.chosen.insert(number, key.clone());
            self.note(number, key);
        }
    }

    fn note(&mut self, number: u16, key: &ObjectKey) {
        if self.users.entry(number).or_default().insert(key.clone()) {
            self.numbers.entry(key.clone()).or_default().push(number);
        }
    }

    pub(super) fn remove(&mut self, key: &ObjectKey) {
        for number in self.numbers.remove(key).unwrap_or_default() {
            if self.chosen.get(&number) == Some(key) {
                self.chosen.remove(&number);
            }
            let users = self.users.entry(number).or_default();
            users.remove(key);
            if users.is_empty() {
                self.users.remove(&number);
            }
        }
    }

    /// The Service to which a node port was automatically allocated.
    pub(super) fn holder(&self, number: u16) -> Option<&ObjectKey> {
        self.chosen.get(&number)
    }

    /// The Services that request, or were allocated, a node port.
    pub(super) fn users(&self, number: u16) -> impl Iterator<Item = &ObjectKey> {
        self.users.get(&number).into_iter().flatten()
    }

    /// Assigns node ports to `services`, each paired with its previous node ports. Remove the Services from this index first. The results
    /// are in input order.
    pub(super) fn assign(&mut self, services: &[(&Service, &[NodePort])]) -> Vec<Numbered> {
        let mut all = Vec::with_capacity(services.len());
        for &(service, old) in services {
            let named = service.ports.iter().filter_map(|port| port.node_port);
            let named = named.filter(|_| service.has_node_ports());
            for number in named.chain(service.health_check_node_port) {
                self.note(number, &service.key);
            }
            all.push(self.adopt(service, old));
        }
        let services = services.iter().zip(all);
        let filled = services.map(|((service, _), kept)| self.fill(service, kept));
        filled.collect()
    }

    /// Returns the previous node port that each Service port keeps, matched by port and protocol, or else by name.
    fn adopt(&mut self, service: &Service, old: &[NodePort]) -> Vec<Option<u16>> {
        if old.is_empty() || !gets_node_ports(service) {
            return Vec::new();
        }
        let ports = &service.ports;
        let mut own = named(service);
        let mut kept = vec![None; ports.len()];
        let ways: [fn(&NodePort, &ServicePort) -> bool; 2] =
            [NodePort::is_of, |old, port| old.name == port.name];
        for is_same in ways {
            for (port, kept) in ports.iter().zip(&mut kept) {
                if port.node_port.is_none()
                    && kept.is_none()
                    && let Some(old) = old.iter().find(|old| is_same(old, port))
                    && let Some(number) = old.number
                    && self.holder(number).is_none_or(|key| *key == service.key)
                    && own.insert((number, port.protocol))
                {
                    self.insert(std::slice::from_ref(old), &service.key);
                    *kept = Some(number);
                }
            }
        }
        kept
    }

    /// Allocates the missing node ports, and refuses requested ones that were allocated to another Service.
    fn fill(&mut self, service: &Service, kept: Vec<Option<u16>>) -> Numbered {
        let mut numbered = Numbered::default();
        let (key, chooses) = (&service.key, gets_node_ports(service));
        if !chooses && !service.has_node_ports() {
            return numbered;
        }
        let kept = kept.into_iter().chain(std::iter::repeat(None));
        let ports: Vec<_> = service.ports.iter().zip(kept).collect();
        // TCP and UDP on the same port share one node port.
        let (mut own, mut by_port) = (named(service), BTreeMap::new());
        for (port, number) in ports
            .iter()
            .filter_map(|(port, kept)| Some((port, (*kept)?)))
        {
            own.insert((number, port.protocol));
            by_port.insert(port.port, number);
        }
        for (port, kept) in ports {
            let number = match port.node_port {
                Some(number) if self.holder(number).is_some_and(|other| other != key) => None,
                None if chooses => kept
                    .or_else(|| {
                        let number = *by_port.get(&port.port)?;
                        own.insert((number, port.protocol)).then_some(number)
                    })
                    .or_else(|| self.free(key, port.port)),
                _ => continue,
            };
            numbered.waits |= number.is_none();
            if number.is_none() && port.node_port.is_none() {
                continue;
            }
            by_port.extend(number.map(|number| (port.port, number)));
            let entry = NodePort {
                name: port.name.clone(),
                port: port.port,
                protocol: port.protocol,
                number,
            };
            self.insert(std::slice::from_ref(&entry), key);
            numbered.ports.push(entry);
        }
        numbered
    }

    fn free(&self, key: &ObjectKey, port: u16) -> Option<u16> {
        let hash = fnv1a(format!("{key}:{port}").into_bytes());
        let skipped = usize::try_from(hash % UPPER_BAND.len() as u64).unwrap_or(0);
        let upper = UPPER_BAND.skip(skipped).chain(UPPER_BAND.take(skipped));
        let mut all = upper.chain(LOWER_BAND);
        all.find(|number| !self.users.contains_key(number))
    }
}

/// The node ports that a Service requests explicitly.
fn named(service: &Service) -> BTreeSet<(u16, Protocol)> {
    let ports = service.ports.iter();
    let named = ports.filter_map(|port| Some((port.node_port?, port.protocol)));
    named.collect()
}
