//! Schedulers as tables of slots. A connection gets the number of a slot, and goes to the endpoint in it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::net::SocketAddr;

use ferrolb_api::scheduler::Scheduler;

use super::rules::{DEFAULT_SLOTS, HASH_SLOTS};
use crate::datapath::hash;
use crate::linux::nft::rule::Slot;

/// The maximum number of endpoints for the smaller consistent hashing table.
const MAX_ENDPOINTS_IN_SMALL_TABLE: usize = 32;
/// A weighted endpoint selection table is limited to four entries per endpoint. That limit is clamped to this (minimum, maximum).
const WEIGHTED_SLOTS: (usize, usize) = (1024, 8192);

pub(super) const WEIGHTED_ROUND_ROBIN: Scheduler = Scheduler {
    name: "wrr",
    by_port: false,
};

/// The supported scheduler that stands in for `wanted`. nftables rules cannot count an endpoint's connections.
pub(super) fn substitute(wanted: Scheduler) -> Scheduler {
    match wanted.name {
        "sh" | "mh" => wanted,
        "rr" | "lc" | "dh" => Scheduler::ROUND_ROBIN,
        _ => WEIGHTED_ROUND_ROBIN,
    }
}

/// The size of the Maglev hashing table for this many endpoints.
pub(super) fn hash_slots(endpoints: usize) -> u32 {
    let [small, large] = HASH_SLOTS;
    if endpoints <= MAX_ENDPOINTS_IN_SMALL_TABLE {
        small
    } else {
        large
    }
}

/// Maps each endpoint to its weight, which is above 0.
pub(super) type Weights = BTreeMap<SocketAddr, u32>;

/// A virtual server's endpoint selection table: a new connection picks a numbered slot, and goes to the endpoint in that slot.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Slots {
    pick: Slot,
    endpoints: Box<[SocketAddr]>,
}

impl Slots {
    /// Fills the endpoint table for `scheduler`, which must come from [`substitute`]. Weighting uses at most about `room` entries.
    pub(super) fn new(scheduler: Scheduler, weights: &Weights, room: usize) -> Self {
        if scheduler.hashes() && weights.len() > 1 {
            let size = hash_slots(weights.len());
            let pick = if scheduler.by_port {
                Slot::ByAddressAndPort(size)
            } else {
                Slot::ByAddress(size)
            };
            return Self {
                pick,
                endpoints: maglev(weights, size),
            };
        }
        let endpoints = if scheduler == WEIGHTED_ROUND_ROBIN {
            weighted(weights, room)
        } else {
            weights.keys().copied().collect()
        };
        // Repeat a short endpoint list to fill the `DEFAULT_SLOTS` map entries, so that the first random index seldom hits an empty entry.
        let times = (DEFAULT_SLOTS as usize)
            .checked_div(endpoints.len())
            .unwrap_or(0);
        let endpoints: Box<[SocketAddr]> = endpoints.repeat(times.max(1)).into();
        let modulus = (endpoints.len() as u32).next_power_of_two();
        Self {
            pick: Slot::Random(modulus.max(DEFAULT_SLOTS)),
            endpoints,
        }
    }

    pub(super) fn pick(&self) -> Slot {
        self.pick
    }

    pub(super) fn endpoints(&self) -> BTreeSet<SocketAddr> {
        self.endpoints.iter().copied().collect()
    }

    /// Returns the endpoint for each index of the nftables endpoint map. `held` returns the endpoint that the kernel has at an index now;
    /// with random selection, endpoints keep those indexes.
    pub(super) fn assign(&self, held: impl Fn(u32) -> Option<SocketAddr>) -> Vec<SocketAddr> {
        if !matches!(self.pick, Slot::Random(_)) {
            return self.endpoints.to_vec();
        }
        let mut missing = BTreeMap::<SocketAddr, usize>::new();
        for endpoint in &self.endpoints {
            *missing.entry(*endpoint).or_default() += 1;
        }
        let keep = |slot| {
            let endpoint = held(slot)?;
            let count = missing.get_mut(&endpoint)?;
            *count = count.checked_sub(1)?;
            Some(endpoint)
        };
        let kept = Vec::from_iter((0..self.endpoints.len() as u32).map(keep));
        let mut missing = missing
            .into_iter()
            .flat_map(|(endpoint, count)| repeat_n(endpoint, count));
        kept.into_iter()
            .filter_map(|kept| kept.or_else(|| missing.next()))
            .collect()
    }
}

/// Builds a selection table in which each endpoint appears in proportion to its weight, and at least once.
fn weighted(weights: &Weights, room: usize) -> Box<[SocketAddr]> {
    let sum: u64 = weights.values().copied().map(u64::from).sum();
    let exact = sum / u64::from(weights.values().copied().fold(0, gcd).max(1));
    let most = (weights.len() * 4).clamp(WEIGHTED_SLOTS.0, WEIGHTED_SLOTS.1);
    let slots = exact.min(most.min(room) as u64);
    let share = |weight: u32| ((u64::from(weight) * slots + sum / 2) / sum.max(1)).max(1);
    weights
        .iter()
        .flat_map(|(endpoint, weight)| repeat_n(*endpoint, share(*weight) as usize))
        .collect()
}

fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Maglev hashing, as `mh` of IPVS has it: each endpoint has its own order of all slots, and in turn takes its next free one.
fn maglev(weights: &Weights, size: u32) -> Box<[SocketAddr]> {
    let heaviest = weights.values().copied().max().map_or(1, u64::from);
    let mut turns = Vec::from_iter(weights.iter().map(|(endpoint, weight)| {
        let [first, step] = [0, 1].map(|seed| hash::lookup3(&hash::bytes(*endpoint), seed));
        // The Maglev table's size is a prime, so any step reaches every slot.
        let order = (0..size).map(move |i| (first % size + i * (1 + step % (size - 1))) % size);
        (*endpoint, u64::from(*weight), order)
    }));
    let (mut table, mut free) = (vec![None; size as usize], size);
    for round in 0..u64::from(size) {
        let due = turns
            .iter_mut()
            .filter(|(_, weight, _)| round * weight % heaviest < *weight);
        for (endpoint, _, order) in due.take(free as usize) {
            let slot = order.find(|slot| table.get(*slot as usize) == Some(&None));
            if let Some(slot) = slot.and_then(|slot| table.get_mut(slot as usize)) {
                (*slot, free) = (Some(*endpoint), free - 1);
            }
        }
    }
    table.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::datapath::nftables::rules::MAX_SLOTS;

    fn endpoint(n: usize) -> SocketAddr {
        ([10, 244, (n >> 8) as u8, n as u8], 8080).into()
    }

    fn table(scheduler: &str, weights: &[u32]) -> Vec<SocketAddr> {
        let weights = (0..).map(endpoint).zip(weights.iter().copied());
        let weights = weights.filter(|(_, weight)| *weight > 0).collect();
        Slots::new(substitute(scheduler.parse().unwrap()), &weights, usize::MAX).assign(|_| None)
    }

    #[test]
    fn endpoints_get_slots_by_their_weights() {
        for (scheduler, weights, slots) in [
            ("rr", [1, 2, 3], [1, 1, 1]),
            ("lc", [1, 2, 3], [1, 1, 1]),
            ("wrr", [100, 200, 300], [1, 2, 3]),
            ("sed", [7, 7, 7], [1, 1, 1]),
            ("wrr", [1, 65535, 65535], [1, 512, 512]),
            ("mh", [1, 1, 1], [84, 84, 83]),
            ("sh", [1, 1, 3], [51, 50, 150]),
            ("sh", [1, 1, 65535], [1, 1, 249]),
            ("mh", [0, 9, 0], [0, 4, 0]),
            ("rr", [1, 0, 1], [2, 0, 2]),
        ] {
            let table = table(scheduler, &weights);
            let count = |n| table.iter().filter(|e| **e == endpoint(n)).count();
            assert_eq!([0, 1, 2].map(count), slots, "{scheduler} {weights:?}");
        }
    }

    #[test]
    fn the_largest_service_fits_the_largest_chain() {
        let weights = Vec::from_iter((0..20_000).map(|n| if n < 50 { 65535 } else { 1 }));
        assert!(table("wrr", &weights).len() <= MAX_SLOTS as usize);
    }

    #[test]
    fn under_a_hash_an_endpoint_that_leaves_moves_few_clients_of_the_others() {
        for count in [3, 10, 32, 100] {
            let mut weights = vec![1; count];
            let before = table("mh", &weights);
            weights[1] = 0;
            let pairs = before.iter().zip(table("mh", &weights));
            let moved = pairs
                .filter(|(old, new)| *old != new && **old != endpoint(1))
                .count();
            assert!(moved * 10 < before.len(), "{count}: {moved}");
        }
    }
}
