//! When an IPv4 address appears in `ip address show kube-ipvs0`.
//!
//! Its route alone makes it local; the entry on the interface is for people. Linux walks all addresses of an interface to add one
//! (`__inet_insert_ifa`), so their cost grows with the square of their number, and every program that lists addresses pays too
//! (kubernetes#138927). So no Service waits for its entry if there are many, and their number has a limit.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::message::{add_address, del_kernels_route};
use super::{LINK, Message};

/// So many addresses get their entry together with their route.
const MAX_LISTED_AT_ONCE: usize = 1024;
/// How many of the others get it in one turn.
const MAX_LISTED_PER_TURN: usize = 64;
/// The most entries that are added.
const MAX_LISTED_ADDRESSES: usize = 16_384;

/// The entries of the dummy. Each reading of the kernel corrects this.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// How many there are.
    listed: usize,
    /// The addresses that lack theirs.
    waiting: BTreeSet<IpAddr>,
    /// The log has said that there are too many.
    is_logged: bool,
}

impl Listing {
    /// Takes in how many entries the kernel has, and which addresses have only a route. Returns those that need not wait.
    pub(super) fn read(&mut self, listed: usize, bare: BTreeSet<IpAddr>) -> Vec<IpAddr> {
        self.listed = listed;
        self.waiting = bare;
        self.take(MAX_LISTED_AT_ONCE.saturating_sub(listed))
    }

    /// An address gets its route. Returns whether it gets its entry now.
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

    /// An address is deleted. Returns one that must get its entry before that: an interface that loses its last address loses all its
    /// routes (`fib_inetaddr_event`).
    pub(super) fn remove(&mut self, addr: IpAddr) -> Option<IpAddr> {
        if addr.is_ipv6() || self.waiting.remove(&addr) {
            return None;
        }
        self.listed = self.listed.saturating_sub(1);
        let next = *self.waiting.first()?;
        self.add(next).then_some(next)
    }

    /// The addresses whose turn it is.
    pub(super) fn turn(&mut self) -> Vec<IpAddr> {
        if self.listed + self.waiting.len() > MAX_LISTED_ADDRESSES
            && !std::mem::replace(&mut self.is_logged, true)
        {
            tracing::info!(
                "all addresses are served, but no more than {MAX_LISTED_ADDRESSES} are added to {LINK}, because more slow the kernel down; \
                 `ip route show table local dev {LINK}` shows all"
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

/// The two messages that give an address with a route its entry. The kernel appends a route of its own, behind ours.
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
