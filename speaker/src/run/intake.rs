//! Takes in changed objects a part at a time: a heartbeat must not wait for a first list. Pure.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

use ferrolb_api::change::{Batch, Change};

use crate::ownership::machine::Moved;
use crate::ownership::portion::portion;
use crate::stale::Dirty;
use crate::state::State;

pub(super) const MAX_CHANGES_PER_STEP: usize = 256;
pub(super) const MAX_NEW_ADDRESSES_PER_STEP: usize = 1024;

/// All changes that were waiting are in the state.
#[derive(Debug)]
pub(super) struct Applied {
    /// The addresses that came and went with them.
    pub moved: Moved,
    /// They were the first list.
    pub first: bool,
    /// There were any.
    pub any: bool,
}

/// What has not been taken in yet. Nothing is decided from a part of a list.
#[derive(Debug, Default)]
pub(super) struct Intake {
    changes: VecDeque<Change>,
    /// New addresses that ownership has not been given yet.
    addresses: BTreeSet<IpAddr>,
    /// The first list is taken in.
    began: bool,
}

impl Intake {
    pub(super) fn push(&mut self, batch: Batch) {
        self.changes.extend(batch.changes);
    }

    /// Whether anything waits.
    pub(super) fn is_busy(&self) -> bool {
        !self.changes.is_empty() || !self.addresses.is_empty()
    }

    /// Applies the next part of the changes. `None`: more are waiting.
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

    /// The next part of the new addresses. Take all of them before the next [`Intake::apply`], which may remove one again.
    pub(super) fn next_addresses(&mut self) -> BTreeSet<IpAddr> {
        portion(&mut self.addresses, MAX_NEW_ADDRESSES_PER_STEP)
    }
}
