//! Which addresses are so new that a Service gets another one if a host turns out to have it. Pure.
//!
//! Later, clients know the address. Then what looks like a host is more often MetalLB or a former member, and a new address would do
//! more harm than a wait.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;

use crate::allocator::Allocator;
use crate::assignment::Assignments;

/// How long an address is new.
const RECENT_FOR: Duration = Duration::from_secs(300);

/// The new addresses with the time until which they are new, the oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentAddresses(VecDeque<(Instant, IpAddr)>);

impl RecentAddresses {
    /// Notes the addresses that the `changed` Services have got since `before`. One that they join is not new.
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

    /// Whether an address is new.
    pub(super) fn has(&self, address: IpAddr, now: Instant) -> bool {
        self.0.iter().any(|(end, ip)| *ip == address && now < *end)
    }
}
