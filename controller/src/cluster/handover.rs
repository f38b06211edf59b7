//! Delays writing a VIP to a Service's status until it is gone from the previous holder's status. Otherwise both Services would have the
//! VIP until the slower write completes, or forever if that write is refused. Pure.
//!
//! Services that swap VIPs do not wait, because they would deadlock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_api::ObjectKey;

use super::diff::Write;

/// The VIPs still to be removed from Service statuses, and the Services that wait for them.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    by_service: BTreeMap<ObjectKey, Move>,
    /// For each VIP, the Services from whose status it must still be removed.
    leaving: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
    waiting: BTreeMap<IpAddr, BTreeSet<ObjectKey>>,
}

/// The VIPs that a pending status write removes and adds. Tracked only for writes that remove one.
#[derive(Debug)]
struct Move {
    loses: Vec<IpAddr>,
    gains: Vec<IpAddr>,
}

fn only_in(these: &[IpAddr], others: &[IpAddr]) -> Vec<IpAddr> {
    these
        .iter()
        .copied()
        .filter(|ip| !others.contains(ip))
        .collect()
}

impl Handovers {
    /// Records a Service's pending status write. Returns the Services that were waiting for a VIP that is now released.
    pub(super) fn note(&mut self, key: &ObjectKey, write: Option<&Write>) -> Vec<ObjectKey> {
        let now = write.map(|w| Move {
            loses: only_in(&w.before, &w.addresses),
            gains: only_in(&w.addresses, &w.before),
        });
        let now = now.filter(|now| !now.loses.is_empty());
        let before = self.by_service.remove(key).map(|before| before.loses);
        let loses = now.as_ref().map_or(&[][..], |now| &now.loses);
        for ip in loses {
            self.leaving.entry(*ip).or_default().insert(key.clone());
        }
        let mut released = Vec::new();
        for ip in only_in(&before.unwrap_or_default(), loses) {
            let others = self.leaving.entry(ip).or_default();
            others.remove(key);
            if others.is_empty() {
                self.leaving.remove(&ip);
                released.extend(self.waiting.remove(&ip).into_iter().flatten());
            }
        }
        self.by_service.extend(now.map(|now| (key.clone(), now)));
        released
    }

    /// Whether `write` must wait for another Service to release a VIP. If so, [`Handovers::note`] returns its Service later.
    pub(super) fn delays(&mut self, write: &Write) -> bool {
        let mut new = only_in(&write.addresses, &write.before).into_iter();
        let shown = new.find(|ip| self.leaving.contains_key(ip) && !self.leads_to(*ip, &write.key));
        if let Some(ip) = shown {
            self.waiting
                .entry(ip)
                .or_default()
                .insert(write.key.clone());
        }
        shown.is_some()
    }

    /// Whether `service` would deadlock by waiting for the VIP `ip`: a Service that must release `ip` is itself waiting, directly or
    /// transitively, for a VIP of `service`.
    fn leads_to(&self, ip: IpAddr, service: &ObjectKey) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), vec![ip]);
        while let Some(ip) = next.pop().filter(|_| self.by_service.contains_key(service)) {
            for key in self.leaving.get(&ip).into_iter().flatten() {
                if key == service {
                    return true;
                }
                let of = self.by_service.get(key).filter(|_| seen.insert(key));
                next.extend(of.into_iter().flat_map(|of| &of.gains));
            }
        }
        false
    }
}
