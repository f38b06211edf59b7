//! The routes for one peer (Adj-RIB-Out), and which of them are still to be sent. A prefix is queued at most once, so a slow peer cannot
//! make the queue grow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_api::Family;
use ferrolb_api::delta::Delta;
use ipnet::IpNet;

use crate::message::{self, Attributes, Path};

/// How many prefixes are encoded at once.
const MAX_PREFIXES_PER_STEP: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct Rib {
    routes: BTreeMap<IpNet, Arc<Attributes>>,
    pending: BTreeSet<IpNet>,
    /// The families whose End-of-RIB is still to be sent.
    unfinished: Vec<Family>,
}

impl Rib {
    pub(super) fn change(&mut self, changes: Delta<IpNet, Arc<Attributes>>, is_established: bool) {
        for (prefix, new) in changes {
            let old = match new.clone() {
                Some(attributes) => self.routes.insert(prefix, attributes),
                None => self.routes.remove(&prefix),
            };
            if is_established && old != new {
                self.pending.insert(prefix);
            }
        }
    }

    /// Queues all routes of `families` for a new session, followed by End-of-RIB.
    pub(super) fn begin(&mut self, families: &[Family]) {
        self.pending.clear();
        families.iter().for_each(|family| self.repeat(*family));
        self.unfinished = families.to_vec();
    }

    pub(super) fn repeat(&mut self, family: Family) {
        self.pending.extend(
            self.routes
                .keys()
                .filter(|prefix| Family::of(prefix.addr()) == family),
        );
    }

    /// Withdraws every route of a family that the peer may have. Returns the number of UPDATE messages.
    pub(super) fn withdraw(&mut self, family: Family, out: &mut Vec<u8>) -> usize {
        self.repeat(family);
        let is_of_family = |prefix: &IpNet| Family::of(prefix.addr()) == family;
        let prefixes = Vec::from_iter(self.pending.extract_if(.., is_of_family));
        message::withdraw(family, &prefixes, out)
    }

    pub(super) fn count(&self, paths: &[Path]) -> usize {
        let is_sent = |prefix: &&IpNet| {
            paths
                .iter()
                .any(|path| path.next_hop.is_ipv4() == prefix.addr().is_ipv4())
        };
        match paths.len() {
            2 => self.routes.len(),
            _ => self.routes.keys().filter(is_sent).count(),
        }
    }

    /// Encodes the next batch of pending prefixes. Skips IP families without a next hop. Returns the number of UPDATE messages.
    pub(super) fn encode(&mut self, paths: &[Path], out: &mut Vec<u8>) -> usize {
        let mut updates = 0;
        while updates == 0 && !self.pending.is_empty() {
            let mut groups = BTreeMap::<_, Vec<IpNet>>::new();
            for prefix in
                std::iter::from_fn(|| self.pending.pop_first()).take(MAX_PREFIXES_PER_STEP)
            {
                // Sort announcements before withdrawals, so that the router has a new aggregate route before it loses the prefixes that it
                // replaces.
                let attributes = std::cmp::Reverse(self.routes.get(&prefix));
                groups
                    .entry((attributes, Family::of(prefix.addr())))
                    .or_default()
                    .push(prefix);
            }
            for ((std::cmp::Reverse(attributes), family), prefixes) in groups {
                updates += match (
                    attributes,
                    paths
                        .iter()
                        .find(|path| Family::of(path.next_hop) == family),
                ) {
                    (_, None) => 0,
                    (Some(attributes), Some(path)) => {
                        message::announce(&prefixes, attributes, path, out)
                    }
                    (None, Some(_)) => message::withdraw(family, &prefixes, out),
                };
            }
        }
        if self.pending.is_empty() {
            self.unfinished
                .drain(..)
                .for_each(|family| message::end_of_rib(family, out));
        }
        updates
    }
}
