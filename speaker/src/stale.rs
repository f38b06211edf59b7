//! Tracks stale state. Each part of the speaker marks the state that its changes affect, so that nothing else is recomputed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::ownership::portion::portion;

/// The state that must be re-evaluated or reported again.
#[derive(Debug)]
pub(crate) struct Stale {
    /// VIPs for which this node's eligibility must be recomputed.
    pub eligibility: Dirty,
    /// VIPs whose status may have changed.
    pub addresses: BTreeSet<IpAddr>,
    /// The status snapshot may have changed.
    pub snapshot: bool,
}

/// The VIPs that must be recomputed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Dirty {
    /// Only the listed VIPs.
    Some(BTreeSet<IpAddr>),
    /// Every VIP, because pools, advertisements, this node or its interfaces changed.
    All,
}

impl Default for Dirty {
    fn default() -> Self {
        Self::Some(BTreeSet::new())
    }
}

impl Dirty {
    pub(crate) fn add(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        if let Self::Some(all) = self {
            all.extend(addresses);
        }
    }

    pub(crate) fn add_all(&mut self) {
        *self = Self::All;
    }

    /// Takes at most `max` VIPs out, the lowest first. `all` is what [`Dirty::All`] stands for.
    pub(crate) fn take(
        &mut self,
        max: usize,
        all: impl FnOnce() -> BTreeSet<IpAddr>,
    ) -> BTreeSet<IpAddr> {
        let mut rest = match std::mem::take(self) {
            Self::Some(some) => some,
            Self::All => all(),
        };
        let part = portion(&mut rest, max);
        *self = Self::Some(rest);
        part
    }

    /// Whether there is nothing to recompute.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Some(all) if all.is_empty())
    }
}
