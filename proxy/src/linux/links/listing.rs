//! Decides when an IPv4 Service IP is assigned to the interface, and so appears in `ip address show kube-ipvs0`.
//!
//! The route alone makes an IP local; the assignment is only for operators. Linux walks all addresses of an interface to add one
//! (`__inet_insert_ifa`), so the total cost is quadratic, and every program that lists addresses slows down too (kubernetes#138927). With
//! many IPs, assignments are therefore deferred and capped, and no Service waits for them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::message::{add_address, del_kernels_route};
use super::{LINK, Message};

/// Up to this many IPs are assigned to `kube-ipvs0` immediately, together with their route.
const MAX_LISTED_AT_ONCE: usize = 1024;
/// The number of deferred IPs that are assigned to `kube-ipvs0` in one batch.
const MAX_LISTED_PER_TURN: usize = 64;
/// The maximum number of IPs assigned to `kube-ipvs0`.
const MAX_LISTED_ADDRESSES: usize = 16_384;

/// Tracks which IPv4 Service IPs still have to be assigned to `kube-ipvs0`. Resynchronised whenever the kernel's state is read.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The number of IPs assigned to `kube-ipvs0`.
    listed: usize,
    /// The IPs that have a local route but are not yet assigned to `kube-ipvs0`.
    waiting: BTreeSet<IpAddr>,
    /// Whether exceeding `MAX_LISTED_ADDRESSES` has been logged.
    is_logged: bool,
}

impl Listing {
    /// Records the kernel's count of assigned IPs, and the `bare` IPs that have only a route. Returns the IPs to assign immediately.
    pub(super) fn read(&mut self, listed: usize, bare: BTreeSet<IpAddr>) -> Vec<IpAddr> {
        self.listed = listed;
        self.waiting = bare;
        self.take(MAX_LISTED_AT_ONCE.saturating_sub(listed))
    }

    /// Records a newly routed IP. Returns whether to assign it to `kube-ipvs0` immediately.
    pub(super) fn add(&mut self, addr: IpAddr) -> bool {
        let now = self.listed < MAX_LISTED_AT_ONCE;
        if now {
            self.listed += 1;
            self.waiting.remove(&addr);
        } else {
            self.waiting.insert(addr);
        }
        now
    }

    /// Records the deletion of an IP from `kube-ipvs0`. May return a routed but unassigned IP to assign first, because an interface that
    /// loses its last address loses all its routes (`fib_inetaddr_event`).
    pub(super) fn remove(&mut self, addr: IpAddr) -> Option<IpAddr> {
        if addr.is_ipv6() || self.waiting.remove(&addr) {
            return None;
        }
        self.listed = self.listed.saturating_sub(1);
        let next = *self.waiting.first()?;
        self.add(next).then_some(next)
    }

    /// Takes the next batch of waiting IPs to assign to `kube-ipvs0`.
    pub(super) fn turn(&mut self) -> Vec<IpAddr> {
        if self.listed + self.waiting.len() > MAX_LISTED_ADDRESSES
            && !std::mem::replace(&mut self.is_logged, true)
        {
            tracing::info!(
                "all Service IPs are served, but no more than {MAX_LISTED_ADDRESSES} are added to {LINK}, because more slow the kernel \
                 down; `ip route show table local dev {LINK}` lists them all"
            );
        }
        let turn = self.take(
            MAX_LISTED_ADDRESSES
                .saturating_sub(self.listed)
                .min(MAX_LISTED_PER_TURN),
        );
        self.listed += turn.len();
        turn
    }

    fn take(&mut self, most: usize) -> Vec<IpAddr> {
        std::iter::from_fn(|| self.waiting.pop_first())
            .take(most)
            .collect()
    }
}

/// The two messages that assign an already routed IP to `kube-ipvs0`, and delete the extra route that the kernel appends after ours.
pub(super) fn entry(addr: IpAddr, index: u32) -> impl Iterator<Item = Message> {
    add_address(addr, index)
        .into_iter()
        .chain([del_kernels_route(addr, index)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: usize) -> IpAddr {
        IpAddr::V4((n as u32).into())
    }

    #[test]
    fn few_addresses_are_listed_at_once_and_the_others_in_turns_up_to_a_limit() {
        let mut listing = Listing::default();
        let at_once = (0..2 * MAX_LISTED_ADDRESSES).filter(|n| listing.add(address(*n)));
        assert_eq!(at_once.count(), MAX_LISTED_AT_ONCE);
        listing.remove(address(MAX_LISTED_AT_ONCE));
        let turns: Vec<_> = (0..MAX_LISTED_ADDRESSES).map(|_| listing.turn()).collect();
        assert!(turns.iter().all(|turn| turn.len() <= MAX_LISTED_PER_TURN));
        let expected: Vec<_> = (MAX_LISTED_AT_ONCE + 1..=MAX_LISTED_ADDRESSES)
            .map(address)
            .collect();
        assert_eq!(turns.concat(), expected, "without the one that was deleted");
        listing.remove(address(0));
        assert_eq!(listing.turn(), [address(MAX_LISTED_ADDRESSES + 1)]);
    }

    #[test]
    fn an_entry_that_somebody_deleted_is_repaired_at_once_or_in_its_turn() {
        let (mut listing, bare) = (Listing::default(), [address(1)]);
        assert_eq!(listing.read(5, bare.into()), bare);
        assert!(listing.turn().is_empty());
        assert!(listing.read(MAX_LISTED_AT_ONCE, bare.into()).is_empty());
        assert_eq!(listing.turn(), bare);
    }
}
