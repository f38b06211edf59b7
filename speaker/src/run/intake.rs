//! Applies object changes in chunks, so that the initial list never delays a heartbeat. Pure.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use ferrolb_api::change::{Batch, Change};

use crate::ownership::machine::Moved;
use crate::ownership::portion::portion;
use crate::stale::Dirty;
use crate::state::State;

pub(super) const MAX_CHANGES_PER_STEP: usize = 256;
pub(super) const MAX_NEW_ADDRESSES_PER_STEP: usize = 1024;

/// The result of applying all pending changes.
#[derive(Debug)]
pub(super) struct Applied {
    /// The VIPs that the changes added and removed.
    pub moved: Moved,
    /// The changes were the initial list of Kubernetes objects.
    pub first: bool,
    /// At least one change was applied.
    pub any: bool,
}

/// Object changes that have not been applied yet. No decision is based on a partial list.
#[derive(Debug, Default)]
pub(super) struct Intake {
    changes: VecDeque<Change>,
    /// New VIPs that have not been passed to the ownership state machine yet.
    addresses: BTreeSet<IpAddr>,
    /// The initial list of Kubernetes objects has been applied.
    began: bool,
}

impl Intake {
    pub(super) fn push(&mut self, batch: Batch) {
        self.changes.extend(batch.changes);
    }

    /// Whether any changes or new VIPs are pending.
    pub(super) fn is_busy(&self) -> bool {
        !self.changes.is_empty() || !self.addresses.is_empty()
    }

    /// Applies the next chunk of object changes. Returns `None` while more are pending.
    pub(super) fn apply(&mut self, state: &mut State, dirty: &mut Dirty) -> Option<Applied> {
        let count = self.changes.len().min(MAX_CHANGES_PER_STEP);
        for change in self.changes.drain(..count) {
            state.apply(change, dirty);
        }
        if !self.changes.is_empty() {
            return None;
        }
        let moved = state.complete();
        self.addresses.extend(&moved.added);
        Some(Applied {
            moved,
            first: !std::mem::replace(&mut self.began, true),
            any: count > 0,
        })
    }

    /// Takes the next batch of newly added VIPs. Take all batches before the next [`Intake::apply`], which may delete one of those VIPs.
    pub(super) fn next_addresses(&mut self) -> BTreeSet<IpAddr> {
        portion(&mut self.addresses, MAX_NEW_ADDRESSES_PER_STEP)
    }
}
