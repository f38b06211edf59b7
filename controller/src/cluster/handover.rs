//! A Service shows an address only after its previous Service has ceased to. Otherwise both would have it until the slower write is
//! done, and for ever if that one is refused. Pure.
//!
//! A Service that gives up an address itself does not wait: two that exchange theirs would wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ObjectKey;

use super::diff::Write;

/// Addresses that Services show and must give up, and who waits for them.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    by_service: BTreeMap<ObjectKey, Vec<IpAddr>>,
    /// How many Services give up each address.
    leaving: BTreeMap<IpAddr, usize>,
    waiting: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
}

impl Handovers {
    /// Notes what a Service needs now. Returns the Services that may not have to wait any longer.
    pub(super) fn note(&mut self, key: &ObjectKey, write: Option<&Write>) -> Vec<ObjectKey> {
        let lost = |w: &Write| {
            w.before
                .iter()
                .copied()
                .filter(|ip| !w.addresses.contains(ip))
                .collect()
        };
        let now: Vec<IpAddr> = write.map(lost).unwrap_or_default();
        for ip in &now {
            *self.leaving.entry(*ip).or_default() += 1;
        }
        let before = match now.is_empty() {
            true => self.by_service.remove(key),
            false => self.by_service.insert(key.clone(), now),
        };
        let mut released = Vec::new();
        for ip in before.into_iter().flatten() {
            let count = self.leaving.entry(ip).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.leaving.remove(&ip);
                released.extend(self.waiting.remove(&ip).into_iter().flatten());
            }
        }
        released
    }

    /// Whether the write has to wait. If so, [`Handovers::note`] returns its Service later.
    pub(super) fn delays(&mut self, write: &Write) -> bool {
        let mut new = write
            .addresses
            .iter()
            .filter(|ip| !write.before.contains(ip));
        let shown = new.find(|ip| self.leaving.contains_key(ip));
        let shown = shown.filter(|_| !self.by_service.contains_key(&write.key));
        if let Some(ip) = shown {
            self.waiting
                .entry(*ip)
                .or_default()
                .insert(write.key.clone());
        }
        shown.is_some()
    }
}
