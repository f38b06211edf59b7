//! Chooses the endpoints of all ports of a Service at once.
//!
//! Which endpoints a node may use depends on the endpoints, not on the port. So ports that are served by the same endpoints share
//! one choice and differ only in the numbers of the target port. The work is ports + endpoints, whereas [`select`] for each port
//! would take ports x endpoints: 1,000 ports with 5,000 endpoints take milliseconds instead of seconds. Slices can be written so that
//! no two ports have the same endpoints. Therefore the choices of one Service consider at most [`MAX_ENDPOINTS`] endpoints together.
//!
//! [`select`]: super::select

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use smallvec::SmallVec;

use super::{Selection, Target, choose, choose_without, precedence};
use crate::Family;
use crate::view::{Endpoint, EndpointPort, EndpointSlice, Protocol, Service, ServicePort};

#[cfg(test)]
mod tests;

/// The most endpoints that the choices of one Service consider in one family, counted once for each choice.
pub const MAX_ENDPOINTS: usize = 100_000;

/// The endpoints of one Service in one family, for each of its ports.
#[derive(Debug, Clone, Default)]
pub struct Choices<'a> {
    shared: Vec<Selection<'a>>,
    ports: Vec<Chosen>,
    limited_to: Option<usize>,
}

/// The endpoints of one port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    /// The index into [`Choices::shared`].
    pub choice: usize,
    /// The target port numbers.
    pub numbers: Numbers,
}

/// The target port numbers of a port, each once, in order. A target of a choice has the index of its number in place of its port.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Numbers(SmallVec<[u16; 4]>);

impl Numbers {
    /// The address and port of a target, from its address in a choice.
    pub fn resolve(&self, addr: SocketAddr) -> SocketAddr {
        let number = self.0.get(usize::from(addr.port()));
        SocketAddr::new(addr.ip(), number.copied().unwrap_or_default())
    }
}

impl<'a> Choices<'a> {
    /// For every port of a Service, chooses what [`select`](super::select) would choose for it, within the limit.
    pub fn new(
        slices: impl Iterator<Item = &'a EndpointSlice>,
        service: &Service,
        family: Family,
        node: &str,
        zone: Option<&str>,
    ) -> Self {
        let mut lists = Lists::new(slices, family, node);
        let mut known: HashMap<Served, usize> = HashMap::new();
        let ports = service.ports.iter().map(|port| {
            let (served, numbers) = lists.serve(port);
            let next = known.len();
            let choice = *known.entry(served).or_insert(next);
            Chosen { choice, numbers }
        });
        let ports = ports.collect();
        let mut distinct: Vec<(Served, usize)> = known.into_iter().collect();
        distinct.sort_unstable_by_key(|(_, choice)| *choice);
        let all: usize = distinct.iter().map(|(served, _)| lists.count(served)).sum();
        let limited_to = (all > MAX_ENDPOINTS).then(|| (MAX_ENDPOINTS / distinct.len()).max(1));
        if limited_to.is_some() {
            lists.put_best_first(node);
        }
        let shared = distinct.iter().map(|(served, _)| {
            let targets = lists.targets(served, limited_to);
            choose(&targets, service, node, zone)
        });
        Self {
            shared: shared.collect(),
            ports,
            limited_to,
        }
    }

    /// Chooses again without some endpoints, wherever another one is left. The other arguments are those of [`Choices::new`].
    pub fn leave_out(
        &mut self,
        is_left_out: impl Fn(&Endpoint) -> bool,
        service: &Service,
        node: &str,
        zone: Option<&str>,
    ) {
        for selection in &mut self.shared {
            if let Some(rest) = choose_without(selection, &is_left_out, service, node, zone) {
                *selection = rest;
            }
        }
    }

    /// The distinct choices. Pass the addresses of their targets to [`Numbers::resolve`].
    pub fn shared(&self) -> &[Selection<'a>] {
        &self.shared
    }

    /// Whether a port, by its index, has an endpoint for new connections.
    pub fn serves(&self, port: usize) -> bool {
        let choice = self.ports.get(port).and_then(|p| self.shared.get(p.choice));
        choice.is_some_and(|selection| !selection.cluster.is_empty())
    }

    /// What each port of the Service uses, in port order.
    pub fn ports(&self) -> &[Chosen] {
        &self.ports
    }

    /// How many endpoints of each choice were considered, if there were too many.
    pub fn limited_to(&self) -> Option<usize> {
        self.limited_to
    }
}

/// The port lists that contain a port, each with the index of its number there. Ports for which this is the same have the same endpoints.
type Served = Vec<(usize, u16)>;

/// The slices of a Service, grouped by port list.
struct Lists<'a> {
    /// The lists in which a port appears, and its numbers there.
    numbers: HashMap<(&'a str, Protocol), Vec<(usize, u16)>>,
    /// The endpoints under each list, with their position in all slices.
    endpoints: Vec<Vec<(usize, Target<'a>)>>,
}

impl<'a> Lists<'a> {
    fn new(slices: impl Iterator<Item = &'a EndpointSlice>, family: Family, node: &str) -> Self {
        let mut known: HashMap<&[EndpointPort], usize> = HashMap::new();
        let mut lists = Self {
            numbers: HashMap::new(),
            endpoints: Vec::new(),
        };
        let mut position = 0..;
        for slice in slices {
            let list = *known.entry(slice.ports.as_slice()).or_insert_with(|| {
                let list = lists.endpoints.len();
                for port in slice.ports.iter().filter(|p| p.port != 0) {
                    let name = (port.name.as_str(), port.protocol);
                    let numbers = lists.numbers.entry(name).or_default();
                    numbers.push((list, port.port));
                }
                lists.endpoints.push(Vec::new());
                list
            });
            let of_family = slice.endpoints.iter();
            let of_family = of_family.filter(|e| Family::of(e.address) == family);
            let targets = of_family.map(|endpoint| Target {
                addr: SocketAddr::new(endpoint.address, 0),
                endpoint,
                local: endpoint.node.as_deref() == Some(node),
            });
            if let Some(endpoints) = lists.endpoints.get_mut(list) {
                endpoints.extend(position.by_ref().zip(targets));
            }
        }
        lists
    }

    /// Where a port is served, and its numbers.
    fn serve(&self, port: &ServicePort) -> (Served, Numbers) {
        let name = (port.name.as_str(), port.protocol);
        let served = self.numbers.get(&name).map_or(&[][..], Vec::as_slice);
        let mut numbers: SmallVec<[u16; 4]> = served.iter().map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let index = |number| numbers.binary_search(&number).unwrap_or_default();
        let mut served: Served = served
            .iter()
            // There are no more numbers than ports.
            .map(|(list, number)| (*list, u16::try_from(index(*number)).unwrap_or_default()))
            .collect();
        served.dedup();
        (served, Numbers(numbers))
    }

    fn of(&self, list: usize) -> &[(usize, Target<'a>)] {
        self.endpoints.get(list).map_or(&[], Vec::as_slice)
    }

    fn count(&self, served: &Served) -> usize {
        served.iter().map(|(list, _)| self.of(*list).len()).sum()
    }

    /// Orders the endpoints so that the first ones are the best to keep. Of equally good ones, every node keeps others.
    fn put_best_first(&mut self, node: &str) {
        for endpoints in &mut self.endpoints {
            endpoints.sort_by_cached_key(|(_, target)| {
                let mut hasher = DefaultHasher::new();
                (node, target.addr).hash(&mut hasher);
                (precedence(target), hasher.finish())
            });
        }
    }

    /// The targets of a choice, each address and number once, in order. `most`: how many of them are considered.
    fn targets(&self, served: &Served, most: Option<usize>) -> Vec<Target<'a>> {
        let each = most.map_or(usize::MAX, |most| (most / served.len().max(1)).max(1));
        let mut targets: Vec<(usize, Target<'a>)> = Vec::new();
        for (list, number) in served {
            let endpoints = self.of(*list).iter().take(each).copied();
            targets.extend(endpoints.map(|(position, mut target)| {
                target.addr.set_port(*number);
                (position, target)
            }));
        }
        targets.sort_unstable_by_key(|(position, t)| (t.addr, precedence(t), *position));
        targets.dedup_by_key(|(_, target)| target.addr);
        targets.into_iter().map(|(_, target)| target).collect()
    }
}

#[doc(hidden)]
pub use crate::compat::traffic::MOST;
