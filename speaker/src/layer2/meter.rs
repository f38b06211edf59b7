//! Per-VIP ARP and NDP counters for metrics.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use ferrolb_api::ObjectKey;

/// The maximum number of VIPs with their own counters. Each VIP adds several time series.
const MAX_METERED_ADDRESSES: usize = 1000;

/// The ARP and NDP counters of one VIP that this node announces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The Services that use the VIP.
    pub services: Vec<ObjectKey>,
    /// ARP requests and neighbour solicitations received for the VIP.
    pub requests: u64,
    /// ARP replies and solicited neighbour advertisements sent.
    pub responses: u64,
    /// Announcements: gratuitous ARP, unsolicited neighbour advertisements.
    pub gratuitous: u64,
}

/// The ARP and NDP counters of the VIPs that this node announces; clones share them. They reset if a VIP leaves and comes back.
#[derive(Clone, Debug, Default)]
pub struct Meter(Arc<Mutex<BTreeMap<IpAddr, Counts>>>);

impl Meter {
    /// A copy of the current counters, by VIP.
    pub fn read(&self) -> BTreeMap<IpAddr, Counts> {
        self.with(|all| all.clone())
    }

    /// Sets the Services for which this node announces a VIP. An empty list removes the VIP's counters.
    pub(crate) fn set(&self, address: IpAddr, services: Vec<ObjectKey>) {
        self.with(|all| {
            if services.is_empty() {
                all.remove(&address);
            } else if all.len() < MAX_METERED_ADDRESSES || all.contains_key(&address) {
                all.entry(address).or_default().services = services;
            }
        });
    }

    /// Updates a VIP's ARP and NDP counters, if it has any.
    pub(crate) fn count(&self, address: &IpAddr, change: impl FnOnce(&mut Counts)) {
        self.with(|all| all.get_mut(address).map(change));
    }

    fn with<R>(&self, f: impl FnOnce(&mut BTreeMap<IpAddr, Counts>) -> R) -> R {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;

    #[test]
    fn only_announced_addresses_are_counted_and_no_more_than_a_thousand() {
        let meter = Meter::default();
        let address = |n: u32| IpAddr::from(n.to_be_bytes());
        let web = ObjectKey::new("default", "web");
        for n in 0..2000 {
            meter.set(address(n), vec![web.clone()]);
            meter.count(&address(n), |counts| counts.requests += 1);
        }
        assert_eq!(meter.read().len(), MAX_METERED_ADDRESSES);
        meter.set(address(7), vec![]);
        meter.count(&address(7), |counts| counts.requests += 1);
        assert_eq!(meter.read().get(&address(7)), None);
        meter.set(address(1999), vec![web]);
        assert_eq!(meter.read()[&address(1999)].requests, 0);
        assert_eq!(meter.read()[&address(8)].requests, 1);
    }
}
