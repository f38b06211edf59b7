//! Sends operations to the kernel and updates the record of the kernel's state.
//!
//! Only successful operations are recorded, so the next diff repeats refused and unsent ones. An unanswered operation may or may not have
//! taken effect: the record drops its object, and the kernel must be read before the next diff.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;

use ferrolb_api::scheduler::NAMES;

use super::kernel::{Kernel, Observed};
use super::source_ranges::{self, front_of};
use crate::linux::{KernelError, Op};

/// The result of sending a batch of operations to the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The error messages for failed operations, one per kind of operation and cause. Errors that follow from another are omitted.
    pub errors: Vec<String>,
    /// The IPVS schedulers that are missing from the kernel, each with its error. These errors are not in `errors`.
    pub lacking: BTreeMap<&'static str, String>,
    /// Whether the result of some operations is unknown. The cached kernel state is then incomplete, and the kernel must be read.
    pub unknown: bool,
    /// The operations that were not done, or not answered.
    pub failed: Vec<Op>,
}

impl Applied {
    /// Merges in the errors and failed operations of a later batch of kernel operations.
    pub fn extend(&mut self, later: Self) {
        self.errors.extend(later.errors);
        self.lacking.extend(later.lacking);
        self.unknown |= later.unknown;
        self.failed.extend(later.failed);
    }
}

/// Applies `ops` to the kernel, and records the successful ones in `held`, the cached kernel state.
pub async fn apply<K: Kernel>(kernel: &mut K, held: &mut Observed, ops: &[Op]) -> Applied {
    let Some([limits, others, lifts]) = source_ranges::phases(ops, held) else {
        return send(kernel, held, ops).await;
    };
    let mut applied = send(kernel, held, &limits).await;
    let mut skipped = source_ranges::left_open(&applied.failed);
    let closing = source_ranges::close(&skipped, held);
    for (ops, may_skip) in [(closing, false), (others, true), (lifts, true)] {
        let is_skipped = |op: &Op| {
            applied.unknown
                || may_skip && front_of(op).is_some_and(|front| skipped.contains(&front))
        };
        let (unsent, ops): (Vec<Op>, Vec<Op>) = ops.into_iter().partition(is_skipped);
        let done = send(kernel, held, &ops).await;
        skipped.extend(done.failed.iter().filter_map(front_of));
        applied.failed.extend(unsent);
        applied.extend(done);
    }
    applied
}

async fn send<K: Kernel>(kernel: &mut K, held: &mut Observed, ops: &[Op]) -> Applied {
    let mut applied = Applied::default();
    if ops.is_empty() {
        return applied;
    }
    let mut failed = kernel.apply(ops).await;
    failed.sort_by_key(|(index, _)| *index);
    let mut failed = failed.into_iter().peekable();
    let (mut unmade, mut seen) = (BTreeSet::new(), BTreeSet::new());
    let mut failures: Vec<Failures> = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        let Some((_, error)) = failed.next_if(|(at, _)| *at == index) else {
            note(held, op);
            continue;
        };
        applied.failed.push(op.clone());
        if error.is_unanswered() {
            forget(held, op);
            applied.unknown = true;
        }
        // If a virtual server could not be created, its real servers cannot be created either. Their errors add nothing.
        match op {
            Op::SetVirtualServer(server) => {
                unmade.insert(server.id);
            }
            Op::SetRealServer(id, _) if unmade.contains(id) => continue,
            _ => {}
        }
        let text = error.to_string();
        if let KernelError::NoScheduler { name } = &error
            && let Some(name) = NAMES.into_iter().find(|n| n == name)
        {
            applied.lacking.insert(name, text);
            continue;
        }
        // All operations of an nftables transaction fail with the error of one of them.
        if seen.insert(text) {
            Failures::add(&mut failures, op, error);
        }
    }
    applied.errors = failures.into_iter().map(Failures::text).collect();
    applied
}

/// The maximum number of operations that one error message lists.
const MAX_OPERATIONS_NAMED: usize = 3;

/// Operations of one kind that failed for the same cause, such as every added IPv6 address on a kernel without IPv6.
struct Failures {
    kind: Discriminant<Op>,
    /// The error that a group of failed kernel operations has in common, as a value and as text. Neither names a particular operation.
    cause: (KernelError, String),
    /// Descriptions of the first failed operations, for the error message.
    named: Vec<String>,
    count: usize,
}

impl Failures {
    fn add(all: &mut Vec<Self>, op: &Op, mut error: KernelError) {
        let (kind, what) = (discriminant(op), error.take_what());
        let text = error.to_string();
        let same = |f: &&mut Self| f.kind == kind && f.cause.1 == text;
        if let Some(failures) = all.iter_mut().find(same) {
            failures.count += 1;
            if failures.named.len() < MAX_OPERATIONS_NAMED {
                failures.named.push(what);
            }
            return;
        }
        all.push(Self {
            kind,
            cause: (error, text),
            named: vec![what],
            count: 1,
        });
    }

    fn text(self) -> String {
        let mut what = self.named.join(", ");
        let more = self.count - self.named.len();
        if more > 0 {
            what += &format!(" and {more} more");
        }
        self.cause.0.with_what(what).to_string()
    }
}

/// Removes the object of an unanswered operation from `held`, the cached kernel state.
fn forget(held: &mut Observed, op: &Op) {
    match op {
        Op::AddAddress(addr) => note(held, &Op::DelAddress(*addr)),
        Op::SetVirtualServer(server) => {
            held.servers.remove(&server.id);
        }
        Op::DelVirtualServer(id) => {
            held.servers.remove(id);
        }
        Op::SetRealServer(id, real) => note(held, &Op::DelRealServer(*id, real.addr)),
        Op::AddElement(set, element) => note(held, &Op::DelElement(set, element.clone())),
        Op::DelAddress(..) | Op::DelRealServer(..) | Op::DelElement(..) => note(held, op),
    }
}

/// Applies a successful operation to `held`, the cached kernel state.
pub fn note(held: &mut Observed, op: &Op) {
    match op {
        Op::AddAddress(addr) => {
            held.addresses.insert(*addr);
            held.astray.remove(addr);
        }
        Op::DelAddress(addr) => {
            held.addresses.remove(addr);
            held.astray.remove(addr);
        }
        Op::SetVirtualServer(server) => {
            let entry = held.servers.entry(server.id);
            entry.or_insert_with(|| (server.clone(), Arc::default())).0 = server.clone();
        }
        Op::DelVirtualServer(id) => {
            held.servers.remove(id);
        }
        Op::SetRealServer(id, real) => {
            if let Some((_, reals)) = held.servers.get_mut(id) {
                Arc::make_mut(reals).insert(real.addr, *real);
            }
        }
        Op::DelRealServer(id, addr) => {
            if let Some((_, reals)) = held.servers.get_mut(id) {
                Arc::make_mut(reals).remove(addr);
            }
        }
        Op::AddElement(set, element) => {
            held.elements
                .entry(set)
                .or_default()
                .insert(element.clone());
        }
        Op::DelElement(set, element) => {
            let old = held.element(set, &element.key).cloned();
            if let (Some(old), Some(elements)) = (old, held.elements.get_mut(set)) {
                elements.remove(&old);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use std::net::IpAddr;

    use super::*;
    use crate::datapath::kernel::memory::MemoryKernel;

    #[tokio::test]
    async fn one_cause_is_one_error_that_names_the_first_operations_and_counts_the_others() {
        let mut kernel = MemoryKernel::new([]);
        // The kernel is not prepared, so it has no interface.
        let add = |n: u16| Op::AddAddress(IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, n]));
        for (count, named) in [
            (1, "AddAddress(fd00::1)"),
            (2, "AddAddress(fd00::1), AddAddress(fd00::2)"),
            (
                9,
                "AddAddress(fd00::1), AddAddress(fd00::2), AddAddress(fd00::3) and 6 more",
            ),
        ] {
            let mut ops: Vec<Op> = (1..=count).map(add).collect();
            kernel.lock().refuse = Some(|op| matches!(op, Op::DelAddress(_)));
            ops.push(Op::DelAddress("fd00::99".parse().unwrap()));
            let applied = apply(&mut kernel, &mut Observed::default(), &ops).await;
            let expected = [
                format!("{named}: No such device (os error 19)"),
                "DelAddress(fd00::99): Invalid argument (os error 22)".to_owned(),
            ];
            assert_eq!(applied.errors, expected);
        }
    }
}
