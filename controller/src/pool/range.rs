//! IP sets stored as contiguous ranges, so that the lowest free address of a pool is found without walking the pool.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ferrolb_api::Family;
use ferrolb_api::crd::AddressRange;
use ferrolb_api::internal::ip_bits;

/// The address after this one, within its family.
pub fn next(ip: IpAddr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(a) => a
            .to_bits()
            .checked_add(1)
            .map(|b| Ipv4Addr::from_bits(b).into()),
        IpAddr::V6(a) => a
            .to_bits()
            .checked_add(1)
            .map(|b| Ipv6Addr::from_bits(b).into()),
    }
}

/// The address before this one, within its family.
pub fn previous(ip: IpAddr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(a) => a
            .to_bits()
            .checked_sub(1)
            .map(|b| Ipv4Addr::from_bits(b).into()),
        IpAddr::V6(a) => a
            .to_bits()
            .checked_sub(1)
            .map(|b| Ipv6Addr::from_bits(b).into()),
    }
}

/// Whether old firmware mistakes the address for a network or broadcast address (`avoidBuggyIPs`): IPv4, ends in 0 or 255.
pub fn is_buggy(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(a) if matches!(a.octets(), [.., 0 | 255]))
}

/// The number of addresses from `first` to `last`, which have the same family.
pub fn size(first: IpAddr, last: IpAddr) -> u128 {
    AddressRange { first, last }.len()
}

/// Counts the IPs from `first` to `last` that [`is_buggy`] rejects.
pub fn buggy(first: IpAddr, last: IpAddr) -> u128 {
    // `avoidBuggyIPs` excludes two IPs per /24: the ones that end in 0 and 255.
    let before = |end: u128| end / 256 * 2 + u128::from(!end.is_multiple_of(256));
    match first {
        IpAddr::V4(_) => before(ip_bits(last) + 1) - before(ip_bits(first)),
        IpAddr::V6(_) => 0,
    }
}

/// A set of IPs, stored as maximal contiguous ranges (runs). Every operation is logarithmic in the number of runs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Runs {
    /// Maps the first IP of each contiguous range to its last IP.
    runs: BTreeMap<IpAddr, IpAddr>,
}

impl Runs {
    fn run_of(&self, ip: IpAddr) -> Option<(IpAddr, IpAddr)> {
        let (first, last) = self.runs.range(..=ip).next_back()?;
        (ip <= *last).then_some((*first, *last))
    }

    /// Whether the address is in the set.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.run_of(ip).is_some()
    }

    /// Whether all addresses from `first` to `last` are in the set.
    pub fn covers(&self, first: IpAddr, last: IpAddr) -> bool {
        self.run_of(first).is_some_and(|(_, end)| last <= end)
    }

    /// How many addresses from `first` to `last` are in the set.
    pub fn count(&self, first: IpAddr, last: IpAddr) -> u128 {
        let runs = self.within(first, last);
        runs.map(|(start, end)| size(start, end)).sum()
    }

    /// The set's contiguous IP ranges, clipped to `first..=last`, as (first IP, last IP).
    pub fn within(&self, first: IpAddr, last: IpAddr) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let before = self.run_of(first).map(|(start, _)| start);
        let runs = self.runs.range(before.unwrap_or(first)..=last);
        runs.map(move |(start, end)| ((*start).max(first), (*end).min(last)))
    }

    /// Adds an address.
    pub fn insert(&mut self, ip: IpAddr) {
        if self.contains(ip) {
            return;
        }
        let first = previous(ip)
            .and_then(|p| self.run_of(p))
            .map_or(ip, |(first, _)| first);
        let last = next(ip).and_then(|n| self.runs.remove(&n)).unwrap_or(ip);
        self.runs.insert(first, last);
    }

    /// Removes an address.
    pub fn remove(&mut self, ip: IpAddr) {
        let Some((first, last)) = self.run_of(ip) else {
            return;
        };
        self.runs.remove(&first);
        if let Some(before) = previous(ip).filter(|_| first < ip) {
            self.runs.insert(first, before);
        }
        if let Some(after) = next(ip).filter(|_| ip < last) {
            self.runs.insert(after, last);
        }
    }

    /// The lowest address from `first` to `last` that is not in the set and that `usable` accepts. `usable` is called only for addresses
    /// outside the set. Its error is the last IP to skip for the same reason.
    pub fn first_free(
        &self,
        first: IpAddr,
        last: IpAddr,
        usable: impl Fn(IpAddr) -> Result<(), IpAddr>,
    ) -> Option<IpAddr> {
        let mut at = first;
        loop {
            if let Some((_, end)) = self.run_of(at) {
                at = next(end)?;
            }
            if at > last || Family::of(at) != Family::of(last) {
                return None;
            }
            if !self.contains(at) {
                match usable(at) {
                    Ok(()) => return Some(at),
                    Err(until) => at = next(until.max(at))?,
                }
            }
        }
    }
}
