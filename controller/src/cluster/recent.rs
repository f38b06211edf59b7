//! Tracks recently assigned VIPs. A Service is moved off a VIP that conflicts with a LAN host only while the VIP is recent. Pure.
//!
//! Later, clients depend on the VIP. An apparent host is then more often MetalLB or a former ferrolb node, and changing the VIP would do
//! more harm than waiting.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;

use crate::allocator::Allocator;
use crate::assignment::Assignments;

/// How long a newly assigned VIP counts as recent.
const RECENT_FOR: Duration = Duration::from_secs(300);

/// The recently assigned VIPs with their expiry times, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentAddresses(VecDeque<(Instant, IpAddr)>);

impl RecentAddresses {
    /// Records the VIPs that the `changed` Services have gained since `before`, except shared VIPs that were already in use.
    pub(super) fn begin(
        &mut self,
        changed: &BTreeSet<ObjectKey>,
        before: &Assignments,
        allocator: &Allocator,
        now: Instant,
    ) {
        let ended = self.0.partition_point(|(end, _)| *end <= now);
        self.0.drain(..ended);
        for key in changed {
            let given = allocator.assignments().get(key);
            for ip in given.into_iter().flat_map(|given| &given.addresses) {
                let had = |key: &ObjectKey| {
                    before
                        .get(key)
                        .is_some_and(|old| old.addresses.contains(ip))
                };
                if !had(key) && !allocator.holders(*ip, key).iter().any(had) {
                    self.0.push_back((now + RECENT_FOR, *ip));
                }
            }
        }
    }

    /// Whether `address` was assigned within the last `RECENT_FOR`.
    pub(super) fn has(&self, address: IpAddr, now: Instant) -> bool {
        self.0.iter().any(|(end, ip)| *ip == address && now < *end)
    }
}
