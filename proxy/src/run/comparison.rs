//! Spreads the comparison of the kernel with the record over audits, so that each costs about the same however many Services there are.
//!
//! IPVS tells nobody of a change, and real servers take a request for each virtual server.

use std::ops::Bound::{Excluded, Unbounded};

use crate::kernel::{Observed, VirtualServerId};

/// How many requests for real servers one audit may take.
const SHARE: usize = 400;
/// So many entries of a dump cost about as much as one such request.
const IN_A_DUMP: usize = 5;

/// One part of a comparison, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    /// The real servers of one virtual server.
    Reals(VirtualServerId),
    /// All addresses and their routes.
    Addresses,
    /// All virtual servers, and the table with its sets. This ends the comparison and the audit.
    Servers,
}

/// How far a comparison is.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    last: Option<Check>,
    /// What this audit has used of its share. A dump cannot be split, so the following audits pay for what it took too much.
    spent: usize,
}

impl Comparison {
    /// What to check now. `None`: this audit has done its share, and the next call belongs to the next one.
    pub(super) fn next(&mut self, held: &Observed) -> Option<Check> {
        if self.spent >= SHARE {
            self.spent -= SHARE;
            return None;
        }
        let reals = |after| {
            let next = held.servers.range((after, Unbounded)).next();
            next.map_or(Check::Addresses, |(id, _)| Check::Reals(*id))
        };
        let check = match self.last {
            None | Some(Check::Servers) => reals(Unbounded),
            Some(Check::Reals(id)) => reals(Excluded(id)),
            Some(Check::Addresses) => Check::Servers,
        };
        self.spent = match check {
            Check::Reals(_) => self.spent + 1,
            Check::Addresses => self.spent + held.addresses.len() / IN_A_DUMP,
            Check::Servers => (self.spent + held.servers.len() / IN_A_DUMP).saturating_sub(SHARE),
        };
        self.last = Some(check);
        Some(check)
    }
}

/// Over how many audits the comparison of all this is spread, at most.
pub fn audits_for(held: &Observed) -> usize {
    let (servers, addresses) = (held.servers.len(), held.addresses.len());
    (servers + (servers + addresses) / IN_A_DUMP) / SHARE + 1
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use ferrolb_api::view::Protocol;

    use super::*;
    use crate::lower::ipvs::ordinary;
    use crate::testing::config;

    fn held(count: u32) -> Observed {
        let (mut held, scheduler) = (Observed::default(), config("A").proxy.scheduler);
        for address in (0..count).map(|n| IpAddr::V4(n.into())) {
            let server = ordinary((address, 80, Protocol::Tcp), scheduler, None);
            held.addresses.insert(address);
            held.servers.insert(server.id, (server, Default::default()));
        }
        held
    }

    /// The checks of so many audits.
    fn audits(held: &Observed, count: usize) -> Vec<Vec<Check>> {
        let mut comparison = Comparison::default();
        let audit = |_| {
            let mut checks = Vec::new();
            while checks.last() != Some(&Check::Servers)
                && let Some(check) = comparison.next(held)
            {
                checks.push(check);
            }
            checks
        };
        (0..count).map(audit).collect()
    }

    #[test]
    fn everything_is_checked_in_any_so_many_audits_in_a_row() {
        for (count, expected) in [(0, 1), (1, 1), (280, 1), (399, 2), (400, 2), (10_000, 36)] {
            let held = held(count);
            assert_eq!(audits_for(&held), expected, "{count}");
            for window in audits(&held, 4 * expected).windows(expected) {
                let seen: BTreeSet<_> = window.iter().flatten().collect();
                assert_eq!(seen.len(), count as usize + 2, "{count}");
            }
        }
    }

    #[test]
    fn two_large_dumps_do_not_follow_each_other() {
        let is_dump = |check: &&Check| !matches!(check, Check::Reals(_));
        let audits = audits(&held(10_000), 100);
        assert!(audits.iter().flatten().filter(is_dump).count() >= 4);
        for pair in audits.windows(2) {
            assert!(pair.iter().flatten().filter(is_dump).count() <= 1);
        }
    }
}
