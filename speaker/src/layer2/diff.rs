//! The difference between the current and the desired announcements. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Interfaces, by index.
pub(crate) type Interfaces = Arc<BTreeSet<u32>>;

/// Announced VIPs, each with its interfaces.
pub(crate) type Announced = BTreeMap<IpAddr, Interfaces>;

/// The announcements to start and to stop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Diff {
    /// Start announcing on these interfaces and send gratuitous ARP.
    pub start: Announced,
    /// Stop announcing on these interfaces. Nothing is sent: the successor announces itself.
    pub stop: Announced,
}

pub(crate) fn diff(old: &Announced, new: &Announced) -> Diff {
    Diff {
        start: difference(new, old),
        stop: difference(old, new),
    }
}

fn difference(from: &Announced, minus: &Announced) -> Announced {
    let none = Interfaces::default();
    from.iter()
        .map(|(a, interfaces)| (*a, &**interfaces - minus.get(a).unwrap_or(&none)))
        .filter(|(_, interfaces)| !interfaces.is_empty())
        .map(|(a, interfaces)| (a, interfaces.into()))
        .collect()
}
