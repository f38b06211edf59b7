//! What is out of date. Every part of the speaker marks here what its changes concern, so that only this is computed again.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::ownership::portion::portion;

/// What must be decided or reported again.
#[derive(Debug)]
pub(crate) struct Stale {
    /// Addresses for which it must be decided again whether this node may announce them.
    pub eligibility: Dirty,
    /// Addresses that a status may show differently now.
    pub addresses: BTreeSet<IpAddr>,
    /// The rest of the status may differ.
    pub snapshot: bool,
}

/// The addresses that must be recomputed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Dirty {
    /// These.
    Some(BTreeSet<IpAddr>),
    /// All of them: pools, advertisements, this node or its interfaces changed.
    All,
}

impl Default for Dirty {
    fn default() -> Self {
        Self::Some(BTreeSet::new())
    }
}

impl Dirty {
    /// Adds addresses.
    pub(crate) fn add(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        if let Self::Some(all) = self {
            all.extend(addresses);
        }
    }

    /// Adds every address.
    pub(crate) fn add_all(&mut self) {
        *self = Self::All;
    }

    /// Takes at most `max` addresses out, the lowest first. `all` is what [`Dirty::All`] stands for.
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
