//! The order in which Services without a creation timestamp claimed external IPs or node ports. On a conflict, the proxy serves the
//! earliest Service.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use ferrolb_api::ObjectKey;
use ferrolb_api::view::Service;

use super::node_ports::gets_node_ports;

/// The order in which Services claimed external IPs or node ports. The earliest Service wins a conflict.
#[derive(Debug, Default)]
pub(super) struct Arrivals(BTreeSet<(NonZeroU32, ObjectKey)>);

impl Arrivals {
    pub(super) fn insert(&mut self, place: Option<NonZeroU32>, key: &ObjectKey) {
        self.0.extend(place.map(|place| (place, key.clone())));
    }

    pub(super) fn remove(&mut self, place: Option<NonZeroU32>, key: &ObjectKey) {
        if let Some(place) = place {
            self.0.remove(&(place, key.clone()));
        }
    }

    /// The next sequence number for ranking Services in external IP and node port conflicts. It exceeds all stored numbers, and the numbers
    /// in `open`, which belong to the Services being reallocated.
    pub(super) fn next(&self, open: impl Iterator<Item = NonZeroU32>) -> NonZeroU32 {
        let last = open.chain(self.0.last().map(|(place, _)| *place)).max();
        last.map_or(NonZeroU32::MIN, |last| last.saturating_add(1))
    }

    /// Stores and returns `place`, the Service's rank in external IP and node port conflicts. Returns `None` if the Service needs no rank,
    /// because it uses neither or has a creation timestamp.
    pub(super) fn place(
        &mut self,
        service: &Service,
        place: Option<NonZeroU32>,
    ) -> Option<NonZeroU32> {
        let names = !service.external_ips.is_empty()
            || gets_node_ports(service)
            || service.ports.iter().any(|port| port.node_port.is_some());
        let place = place.filter(|_| names && service.created.is_none());
        self.insert(place, &service.key);
        place
    }
}
