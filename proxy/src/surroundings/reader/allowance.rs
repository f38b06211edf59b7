//! Limits how many neighbours the kernel is made to resolve at once. Pure.
//!
//! The kernel sends these ARP requests itself, bypassing the speaker's queue: three per host, a second apart. So with an ARP rate
//! limit, they get a small fraction of that limit as an extra budget.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

/// The maximum number of hosts probed by ARP or NDP in one reading of the neighbour table.
const MAX_PROBED_HOSTS: usize = 256;
/// How long the kernel tries to resolve a neighbour (`mcast_solicit` times `retrans_time_ms`).
const RESOLUTION_TIME: Duration = Duration::from_secs(3);
/// The ARP rate limit divided by this number gives how many hosts may be probed at once.
const FRAMES_PER_HOST: u32 = 5;

/// The budget for neighbour probes.
#[derive(Debug)]
pub(super) struct Allowance {
    arp_limit: Option<NonZeroU32>,
    /// The start time of each ARP resolution that may still be running.
    resolving: Vec<Instant>,
}

impl Allowance {
    pub(super) fn new(arp_limit: Option<NonZeroU32>) -> Self {
        let resolving = Vec::new();
        Self {
            arp_limit,
            resolving,
        }
    }

    /// Splits `all` into the IPs to probe now and the IPs that wait for a later reading.
    pub(super) fn split(
        &mut self,
        all: impl Iterator<Item = IpAddr>,
        now: Instant,
    ) -> (Vec<IpAddr>, BTreeSet<IpAddr>) {
        self.resolving
            .retain(|since| now < *since + RESOLUTION_TIME);
        let hosts = |limit: NonZeroU32| limit.get().div_ceil(FRAMES_PER_HOST) as usize;
        let max_resolving = self.arp_limit.map_or(usize::MAX, hosts);
        let (mut asked, mut waiting) = (Vec::new(), BTreeSet::new());
        for address in all {
            let has_room = address.is_ipv6() || self.resolving.len() < max_resolving;
            if has_room && asked.len() < MAX_PROBED_HOSTS {
                if address.is_ipv4() {
                    self.resolving.push(now);
                }
                asked.push(address);
            } else {
                waiting.insert(address);
            }
        }
        (asked, waiting)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn under_a_limit_for_arp_few_hosts_are_asked_for_at_a_time() {
        let v4 = || (0..300).map(|n| IpAddr::from(Ipv4Addr::from_bits(n)));
        let start = Instant::now();
        let (asked, waiting) = Allowance::new(None).split(v4(), start);
        assert_eq!((asked.len(), waiting.len()), (256, 44));
        let mut allowance = Allowance::new(NonZeroU32::new(10));
        for (second, of_v4) in [(0, 2), (2, 0), (3, 2)] {
            let all = v4().chain([Ipv6Addr::LOCALHOST.into()]);
            let (asked, waiting) = allowance.split(all, start + Duration::from_secs(second));
            assert_eq!((asked.len(), waiting.len()), (of_v4 + 1, 300 - of_v4));
        }
    }
}
