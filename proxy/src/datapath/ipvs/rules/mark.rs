//! Gives a packet the mark of the all-endpoints fwmark server while it passes IPVS, and its own mark back afterwards.
//!
//! IPVS compares the whole mark (`ip_vs_service_find`), and CNI plugins keep their own bits there across IPVS: Calico reads in OUTPUT which
//! endpoint it saw in INPUT. So the packet's own mark waits in its priority. That needs no connection, whose mark may be somebody else's.
//! `nft` cannot load a rule that assigns one to the other, because their types differ, so there is a rule for each bit.

use crate::datapath::rules::{FamilySelectors, SELECTORS, class, set};
use crate::linux::nft::build::{ACCEPT, FIRST_PACKET, jump, regular, rule};
use crate::linux::nft::rule::Selector::{self, Mark, Priority};
use crate::linux::nft::rule::Statement::{self, FromMap, Masked, Set, SetBits};
use crate::linux::nft::rule::{Chain, Rule};

/// Matches a packet that is marked for the all-endpoints server of a Service with `externalTrafficPolicy: Local`.
pub(super) const INSIDE: Statement = Masked(Mark, 0xffff_8000, 0x00fe_0000);

const SAVE: &str = "save_mark";
const RESTORE: &str = "restore_mark";

/// The rule that restores a packet's original mark after IPVS.
pub(super) fn after_ipvs() -> Rule {
    rule("Local: its own mark again", &[INSIDE, jump(RESTORE)])
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let save = copy(Mark, Priority);
    let mut restore = copy(Priority, Mark);
    restore.push(rule("leave no trace", &[Set(Priority, 0)]));
    let shared = [regular(SAVE, save), regular(RESTORE, restore)];
    shared.into_iter().chain(SELECTORS.iter().map(set_mark))
}

fn copy(from: Selector, to: Selector) -> Vec<Rule> {
    let bits = (0..u32::BITS).map(|n| 1 << n);
    let bits = bits.map(|bit| rule("one bit", &[Masked(from, bit, bit), SetBits(to, bit)]));
    std::iter::once(rule("copy", &[Set(to, 0)]))
        .chain(bits)
        .collect()
}

fn set_mark(w: &FamilySelectors) -> Chain {
    let mark = FromMap(Mark, w.service, set::mark(w.family));
    let rules = vec![
        rule("affinity", &[FIRST_PACKET, jump(class::RECALL_INSIDE)]),
        rule("its own mark waits", &[jump(SAVE)]),
        rule("choose the server with all endpoints", &[mark, ACCEPT]),
        rule("no mark was free", &[Set(Priority, 0), ACCEPT]),
    ];
    regular(class::set_mark(w.family), rules)
}
