//! Maps health check node ports to Services. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_api::ObjectKey;

/// The health check port of a Service, and the Service's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Health {
    /// `spec.healthCheckNodePort`.
    pub(crate) port: u16,
    /// The number of the Service's ready endpoints on this node. Terminating ones do not count, even while they take new connections.
    pub(crate) local: usize,
    /// Whether the Service is fully programmed in the kernel.
    pub(crate) programmed: bool,
}

/// All Services with a health check port.
#[derive(Debug, Default)]
pub(super) struct PortIndex {
    services: BTreeMap<ObjectKey, Health>,
    ports: BTreeMap<u16, BTreeSet<ObjectKey>>,
}

impl PortIndex {
    /// Records the health of a Service. Returns the ports whose responses may have changed.
    pub(super) fn update(&mut self, key: &ObjectKey, health: Option<Health>) -> BTreeSet<u16> {
        let before = match health {
            Some(health) => self.services.insert(key.clone(), health),
            None => self.services.remove(key),
        };
        if before == health {
            return BTreeSet::new();
        }
        if let Some(before) = before
            && let Some(keys) = self.ports.get_mut(&before.port)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.ports.remove(&before.port);
            }
        }
        if let Some(now) = health {
            self.ports.entry(now.port).or_default().insert(key.clone());
        }
        before.into_iter().chain(health).map(|h| h.port).collect()
    }

    /// The Service for which a health check node port answers, and its health. If several Services have the port, the first by name.
    pub(super) fn answer(&self, port: u16) -> Option<(&ObjectKey, Health)> {
        let key = self.ports.get(&port)?.first()?;
        Some((key, *self.services.get(key)?))
    }

    /// The `healthCheckNodePort` conflicts, each as the losing Service, the port, and the Service that has the port.
    pub(super) fn port_conflicts(&self) -> impl Iterator<Item = (&ObjectKey, u16, &ObjectKey)> {
        let shared = self.ports.iter().filter(|(_, keys)| keys.len() > 1);
        shared.flat_map(|(port, keys)| {
            let first = keys.first();
            let others = keys.iter().skip(1);
            others.filter_map(move |key| Some((key, *port, first?)))
        })
    }
}
