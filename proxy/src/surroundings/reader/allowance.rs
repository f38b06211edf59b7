//! For how many hosts the kernel is made to ask at once. Pure.
//!
//! The kernel sends these ARP requests itself, past the speaker's queue: one a second for each host, three times. So under a limit for
//! ARP they get a small part of it, in addition.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

/// How many hosts are asked for in one reading.
const MAX_PROBED_HOSTS: usize = 256;
/// For how long the kernel asks (`mcast_solicit` times `retrans_time_ms`).
const RESOLUTION_TIME: Duration = Duration::from_secs(3);
/// One host is asked for for so many frames of the limit.
const FRAMES_PER_HOST: u32 = 5;

/// What may be asked.
#[derive(Debug)]
pub(super) struct Allowance {
    arp_limit: Option<NonZeroU32>,
    /// Since when the kernel may be asking for each IPv4 host.
    asking: Vec<Instant>,
}

impl Allowance {
    pub(super) fn new(arp_limit: Option<NonZeroU32>) -> Self {
        let asking = Vec::new();
        Self { arp_limit, asking }
    }

    /// The addresses to ask for now, and those that wait for a later reading.
    pub(super) fn split(
        &mut self,
        all: impl Iterator<Item = IpAddr>,
        now: Instant,
    ) -> (Vec<IpAddr>, BTreeSet<IpAddr>) {
        self.asking.retain(|since| now < *since + RESOLUTION_TIME);
        let hosts = |limit: NonZeroU32| limit.get().div_ceil(FRAMES_PER_HOST) as usize;
        let max_asking = self.arp_limit.map_or(usize::MAX, hosts);
        let (mut asked, mut waiting) = (Vec::new(), BTreeSet::new());
        for address in all {
            let has_room = address.is_ipv6() || self.asking.len() < max_asking;
            if has_room && asked.len() < MAX_PROBED_HOSTS {
                if address.is_ipv4() {
                    self.asking.push(now);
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
