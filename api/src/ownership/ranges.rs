//! A set of CIDRs. The cost of an IP lookup grows with the number of distinct prefix lengths, not with the number of CIDRs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::counts::uncount;

use super::owner::Place;

/// A reference-counted set of CIDRs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ranges {
    /// The reference count of each CIDR, grouped by (is IPv6, prefix length).
    lengths: BTreeMap<(bool, u8), BTreeMap<IpNet, usize>>,
}

impl Ranges {
    /// Adds a range; bits beyond its prefix are cleared.
    pub fn add(&mut self, net: IpNet) {
        let net = net.trunc();
        let nets = self.lengths.entry(class(&net)).or_default();
        *nets.entry(net).or_default() += 1;
    }

    /// Undoes one [`Ranges::add`].
    pub fn remove(&mut self, net: IpNet) {
        let net = net.trunc();
        let Some(nets) = self.lengths.get_mut(&class(&net)) else {
            return;
        };
        uncount(nets, &net);
        if nets.is_empty() {
            self.lengths.remove(&class(&net));
        }
    }

    /// Replaces the CIDRs in `before` with those in `after`. Returns the CIDRs that were removed or added.
    pub(super) fn update(
        &mut self,
        before: &BTreeSet<IpNet>,
        after: &BTreeSet<IpNet>,
    ) -> Vec<Place> {
        before.difference(after).for_each(|net| self.remove(*net));
        after.difference(before).for_each(|net| self.add(*net));
        let changed = before.symmetric_difference(after);
        changed.copied().map(Place::Range).collect()
    }

    /// The widest CIDR in the set that contains `addr`.
    pub fn containing(&self, addr: IpAddr) -> Option<IpNet> {
        let six = addr.is_ipv6();
        let lengths = self.lengths.range((six, 0)..=(six, u8::MAX));
        lengths.into_iter().find_map(|((_, length), nets)| {
            let net = IpNet::new(addr, *length).ok()?.trunc();
            nets.contains_key(&net).then_some(net)
        })
    }

    /// All CIDRs in the set.
    pub fn nets(&self) -> BTreeSet<IpNet> {
        self.lengths
            .values()
            .flat_map(|nets| nets.keys().copied())
            .collect()
    }
}

fn class(net: &IpNet) -> (bool, u8) {
    (net.addr().is_ipv6(), net.prefix_len())
}
