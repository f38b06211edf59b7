//! The two tables that keep `nft flush ruleset` from resetting connections. docs/design/datapaths.md has the reasons.
//!
//! The guard table survives a flush, and marks each TCP segment that conntrack does not know. An ordinary table clears the mark, and
//! the guard drops segments that are still marked. All chains have the type `nat`, so packets of known connections skip them.

use crate::datapath::direct::rules::headers::TCP_FLAGS;
use crate::linux::nft::build::{DROP, NEW, base, regular, rule};
use crate::linux::nft::rule::Selector::{L4Proto, Priority};
use crate::linux::nft::rule::Statement::{DestinationIsLocal, Is, Masked, Set, VerdictMap};
use crate::linux::nft::rule::{
    Chain, Data, Element, Field, HookPoint, Key, Rule, SetDef, Table, Value, Verdict,
};

/// The name of the nftables table that survives a ruleset flush. The trailing space makes ferrolb set the table's `owner` flag. `nft` drops
/// the space when it loads a saved ruleset, so the load does not touch the owned table, which the kernel would refuse.
const GUARD: &str = "ferrolb_flush_guard ";
const INTACT: &str = "ferrolb_intact";
pub(crate) const MARKS: &str = "marks";
const UNMARK: &str = "unmark";

/// The `meta priority` value that marks a TCP segment as unknown to conntrack.
const UNKNOWN: u32 = 0x00fd_0001;
/// The hook priority of the flush guard's first chain, ahead of every DNAT chain.
const FIRST_PRIORITY: i32 = -193;
const TCP: u32 = 6;
const SYN: u32 = 0x02;

fn chain(name: &'static str, position: i32, rule: Rule) -> Chain {
    let priority = FIRST_PRIORITY + position;
    base(name, HookPoint::Prerouting, priority, true, vec![rule])
}

pub(crate) fn guard() -> Table {
    let mark = [
        Is(L4Proto, TCP),
        Masked(TCP_FLAGS, SYN, 0),
        // Matching `ct state` also keeps conntrack enabled after a ruleset flush: conntrack runs only while some rule uses it.
        NEW,
        Is(Priority, 0),
        DestinationIsLocal(true),
        Set(Priority, UNKNOWN),
    ];
    let drop = [Is(Priority, UNKNOWN), DROP];
    Table {
        name: GUARD,
        sets: Vec::new(),
        chains: vec![
            chain("unknown", 0, rule("another node may know it", &mark)),
            chain("flushed", 2, rule("until the tables are back", &drop)),
        ],
    }
}

/// The nftables table that unmarks TCP segments unknown to conntrack, so that they are dropped only after a ruleset flush. The table acts
/// through a map, because a flush empties all maps at once but unhooks chains one by one. Dropping thus starts just when the maps that
/// forward such segments to other nodes become empty.
pub(crate) fn intact() -> Table {
    let marks = SetDef::plain(
        MARKS,
        &[Field::Class],
        Some(Data::Verdict),
        "a flush empties this first",
    );
    let look_up = [Is(Priority, UNKNOWN), VerdictMap(&[Priority], MARKS)];
    Table {
        name: INTACT,
        sets: vec![marks],
        chains: vec![
            chain("intact", 1, rule("nothing was flushed", &look_up)),
            regular(UNMARK, vec![rule("it may pass", &[Set(Priority, 0)])]),
        ],
    }
}

/// The only element of the verdict map [`MARKS`], which sends marked segments to the chain that clears the mark.
pub(crate) fn unmark_element() -> Element {
    Element {
        key: [Key::Number(UNKNOWN)].into(),
        value: Some(Value::Verdict(Verdict::Goto(UNMARK))),
    }
}
