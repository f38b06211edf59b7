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

/// The maximum number of endpoints per Service and IP family, summed over its ports. Ports with identical endpoints count once.
pub const MAX_ENDPOINTS: usize = 100_000;

/// The endpoints of one Service in one family, for each of its ports.
#[derive(Debug, Clone, Default)]
pub struct Choices<'a> {
    shared: Vec<Selection<'a>>,
    ports: Vec<Chosen>,
    limited_to: Option<usize>,
}

/// The endpoint selection and target ports for one Service port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    /// The index in [`Choices::shared`] of this Service port's endpoints. Ports with identical endpoints share one entry.
    pub choice: usize,
    /// The target port numbers.
    pub numbers: Numbers,
}

/// A Service port's sorted, distinct target ports. Endpoints store an index into this list instead of a port number, so that several
/// Service ports can share one endpoint list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Numbers(SmallVec<[u16; 4]>);

impl Numbers {
    /// Returns an endpoint's IP and target port. The port field of `addr` is an index into this list of target ports.
    pub fn resolve(&self, addr: SocketAddr) -> SocketAddr {
        let number = self.0.get(usize::from(addr.port()));
        SocketAddr::new(addr.ip(), number.copied().unwrap_or_default())
    }
}

impl<'a> Choices<'a> {
    /// Selects the endpoints for every Service port as [`select`](super::select) would, up to `MAX_ENDPOINTS`.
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

    /// Repeats the Service's endpoint selection without the endpoints that match `is_left_out`. A Service port that would lose all its
    /// endpoints keeps them.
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

    /// The Service's endpoint sets; ports with identical endpoints share one. [`Numbers::resolve`] gives each endpoint's target port.
    pub fn shared(&self) -> &[Selection<'a>] {
        &self.shared
    }

    /// Whether the Service port at index `port` has an endpoint for new connections.
    pub fn serves(&self, port: usize) -> bool {
        let choice = self.ports.get(port).and_then(|p| self.shared.get(p.choice));
        choice.is_some_and(|selection| !selection.cluster.is_empty())
    }

    /// The endpoint selection and target ports of each Service port, in `spec.ports` order.
    pub fn ports(&self) -> &[Chosen] {
        &self.ports
    }

    /// The number of endpoints to which each Service port is truncated, or `None` if the Service is within `MAX_ENDPOINTS`.
    pub fn limited_to(&self) -> Option<usize> {
        self.limited_to
    }
}

/// The EndpointSlices that serve one Service port, as (slice group index, target port index) pairs. A slice group is the slices with
/// identical `ports`. Service ports with equal pairs have the same endpoints.
type Served = Vec<(usize, u16)>;

/// A Service's EndpointSlices, grouped by identical `ports` lists.
struct Lists<'a> {
    /// By port name and protocol: the groups of EndpointSlices that expose the port, as (group index, target port).
    numbers: HashMap<(&'a str, Protocol), Vec<(usize, u16)>>,
    /// The endpoints of each group of EndpointSlices with identical `ports`. The number is the input order, for choosing among duplicates.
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

    /// Returns the groups of EndpointSlices that expose the Service port, and the port's distinct target ports.
    fn serve(&self, port: &ServicePort) -> (Served, Numbers) {
        let name = (port.name.as_str(), port.protocol);
        let served = self.numbers.get(&name).map_or(&[][..], Vec::as_slice);
        let mut numbers: SmallVec<[u16; 4]> = served.iter().map(|(_, number)| *number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let index = |number| numbers.binary_search(&number).unwrap_or_default();
        let mut served: Served = served
            .iter()
            // The index fits in a `u16`, because the target ports are distinct `u16` values.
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

    /// Sorts ready and local endpoints first, so that they survive truncation at `MAX_ENDPOINTS`. A per-node hash breaks ties, so that
    /// different nodes keep different endpoints.
    fn put_best_first(&mut self, node: &str) {
        for endpoints in &mut self.endpoints {
            endpoints.sort_by_cached_key(|(_, target)| {
                let mut hasher = DefaultHasher::new();
                (node, target.addr).hash(&mut hasher);
                (precedence(target), hasher.finish())
            });
        }
    }

    /// The endpoints of the EndpointSlice groups in `served`, sorted and deduplicated by IP and target port. `most` caps how many are read.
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
