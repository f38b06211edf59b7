//! Gives a packet the mark of the server with all endpoints while it passes IPVS, and its own mark back afterwards.
//!
//! IPVS compares the whole mark (`ip_vs_service_find`), and network plugins keep their own bits there across IPVS: Calico reads in
//! OUTPUT which endpoint it saw in INPUT. So the packet's own mark waits in its priority. That needs no connection, whose mark may be
//! somebody else's. `nft` cannot load a rule that assigns one to the other, because their types differ, so there is a rule for each bit.

use super::super::rule::Statement::{Clear, First, FromMap, Masked, SetMarkBit, SetPriorityBit};
use super::super::rule::Variable::{Mark, Priority};
use super::super::rule::{Chain, Rule, Statement, Variable};
use super::build::{ACCEPT, jump, regular, rule};
use super::{FamilySelectors, SELECTORS, class, set};

/// Whether the packet is for the server with all endpoints under a Local policy.
pub(super) const INSIDE: Statement = Masked(Mark, 0xffff_8000, 0x00fe_0000);

const SAVE: &str = "save_mark";
const RESTORE: &str = "restore_mark";

/// The rule that gives a packet back its mark.
pub(super) fn after_ipvs() -> Rule {
    rule("Local: its own mark again", &[INSIDE, jump(RESTORE)])
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let save = copy(Mark, Priority, SetPriorityBit);
    let mut restore = copy(Priority, Mark, SetMarkBit);
    restore.push(rule("leave no trace", &[Clear(Priority)]));
    let shared = [regular(SAVE, save), regular(RESTORE, restore)];
    shared.into_iter().chain(SELECTORS.iter().map(set_mark))
}

fn copy(from: Variable, to: Variable, set_bit: fn(u32) -> Statement) -> Vec<Rule> {
    let bits = (0..u32::BITS).map(|n| 1 << n);
    let bits = bits.map(|bit| rule("one bit", &[Masked(from, bit, bit), set_bit(bit)]));
    std::iter::once(rule("copy", &[Clear(to)]))
        .chain(bits)
        .collect()
}

fn set_mark(w: &FamilySelectors) -> Chain {
    let mark = FromMap(Mark, w.service, set::mark(w.family));
    let rules = vec![
        rule("affinity", &[First, jump(class::RECALL_INSIDE)]),
        rule("its own mark waits", &[jump(SAVE)]),
        rule("choose the server with all endpoints", &[mark, ACCEPT]),
        rule("no mark was free", &[Clear(Priority), ACCEPT]),
    ];
    regular(class::set_mark(w.family), rules)
}
