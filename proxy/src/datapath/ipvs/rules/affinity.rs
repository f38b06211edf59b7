//! Keeps a client with its endpoint at all addresses of a port.
//!
//! IPVS remembers a client for each virtual server separately, and a persistent server behind a mark does not translate ports
//! (`ip_vs_sched_persist`). So rules watch which endpoint IPVS chose, and remember it for the port, together with the address that the
//! client used: its *home*. As long as the client comes there, IPVS does the rest. Once it has come to another address, it is *steered*:
//! the first packet of each connection gets the mark of an *affinity server*. That is a virtual server with only one of the real servers of
//! that address, so its connections can drain and end as those of the real server do.
//!
//! `nft` cannot list a rule that feeds one lookup into the next. So while it passes IPVS, the first packet carries the number
//! of its port as its priority, and what is remembered as its mark. Its own mark waits in that of the connection. A connection that
//! somebody else has marked is left alone, and counted.

use std::ops::Range;

use super::mark::{self, INSIDE};
use crate::datapath::rules::class::RECALL_INSIDE;
use crate::datapath::rules::{count, set};
use crate::linux::nft::build::{ACCEPT, FIRST_PACKET, base, go, jump, regular, rule};
use crate::linux::nft::on_demand::OnDemand;
use crate::linux::nft::rule::Selector::{
    CtMark, Daddr, Dport, L4Proto, Mark, OriginalDaddr, Priority, Saddr,
};
use crate::linux::nft::rule::Statement::{
    Assign, Count, Delete, FromMap, HasAny, InSet, Is, KeepBits, Masked, Set, Update, VerdictMap,
};
use crate::linux::nft::rule::{
    Chain, Data, Family, Field, HookPoint, Rule, Selector, SetDef, Statement,
};
use crate::linux::nft::timeouts::TIMEOUTS;
pub use crate::linux::nft::timeouts::remember;

/// The range for session affinity's firewall marks, and for its Service port and endpoint IDs.
pub const MARKS: Range<u32> = 0x00fe_8000..0x00ff_0000;
/// The mask of the bits that all values in `MARKS` share.
const PREFIX: u32 = !(MARKS.end - MARKS.start - 1);
/// The packet mark bits in which session affinity stores the ID of the Service IP that a client first used (its home). 0 means none.
pub const HOME: u32 = 0xff00_0000;
/// Matches a packet that has been through the session affinity lookup, which leaves a Service port ID in the packet priority.
const RECALLED: Statement = Masked(Priority, PREFIX, MARKS.start);
/// Matches a connection without a third-party conntrack mark.
const UNMARKED: Statement = Is(CtMark, 0);

/// The maximum number of affinity entries (one per client and port) in each family. On overflow, the proxy flushes all entries.
pub(crate) const MAX_CLIENTS: u32 = 262_144;

/// The hooks that only session affinity and `externalTrafficPolicy: Local` need.
pub(crate) const ON_DEMAND: [OnDemand; 3] = {
    const STICKY: [&str; 2] = [set::sticky(Family::V4), set::sticky(Family::V6)];
    const LOCAL: [&str; 2] = [set::mark(Family::V4), set::mark(Family::V6)];
    [
        (LEARN_OUTPUT, &[STICKY[0], STICKY[1], LOCAL[0], LOCAL[1]]),
        (RECALL_INPUT, &STICKY),
        (RECALL_OUTPUT, &STICKY),
    ]
};

const RECALL_INPUT: &str = "recall_input";
const RECALL_OUTPUT: &str = "recall_output";
const LEARN_OUTPUT: &str = "learn_output";
const FIRST: &str = "recall_first";
const RECALL: &str = "recall";
const RECALL_HOME: &str = "recall_home";
const STEER: &str = "steer";
const RECALL_KNOWN_INSIDE: &str = "known_inside";
const STEER_INSIDE: &str = "steer_inside";
const LEARN: &str = count::CROWDED;
const CHOICE: &str = "learn_choice";

/// The selectors that form a set's lookup key, and their types.
type Lookup = (&'static [Selector], &'static [Field]);

/// The lookup keys of the affinity sets for one IP family.
struct Keys {
    family: Family,
    sticky: Lookup,
    endpoint: Lookup,
    choice: Lookup,
    /// The key of destination IP, protocol, port and packet mark.
    marked: Lookup,
    client: Lookup,
    affinity_server: &'static [Field],
    affinity_server_inside: &'static [Field],
}

impl Keys {
    fn port(&self) -> Statement {
        FromMap(Priority, self.sticky.0, set::sticky(self.family))
    }

    fn recall(&self) -> Statement {
        FromMap(Mark, self.client.0, set::clients(self.family))
    }

    fn endpoint(&self) -> Statement {
        FromMap(Mark, self.endpoint.0, set::endpoint(self.family))
    }

    fn forget(&self) -> Statement {
        Delete(self.client.0, set::clients(self.family), Some(Mark))
    }
}

macro_rules! keys {
    ($f:expr) => {
        Keys {
            family: $f,
            sticky: (
                &[Daddr($f), L4Proto, Dport],
                &[Field::Addr($f), Field::Proto, Field::Port],
            ),
            endpoint: (
                &[Priority, Daddr($f), Dport],
                &[Field::Class, Field::Addr($f), Field::Port],
            ),
            choice: (
                &[Priority, OriginalDaddr($f), Daddr($f), Dport],
                &[Field::Class, Field::Addr($f), Field::Addr($f), Field::Port],
            ),
            marked: (
                &[Daddr($f), L4Proto, Dport, Mark],
                &[Field::Addr($f), Field::Proto, Field::Port, Field::Mark],
            ),
            // With the key fields swapped, nft 1.0.6 aborts when it loads its own listing of the rules for IPv6 (`netlink_gen_map_stmt`).
            client: (&[Priority, Saddr($f)], &[Field::Class, Field::Addr($f)]),
            affinity_server: &[Field::Addr($f), Field::Proto, Field::Port, Field::Addr($f), Field::Port],
            affinity_server_inside: &[Field::Mark, Field::Addr($f), Field::Port],
        }
    };
}

static KEYS: [Keys; 2] = [keys!(Family::V4), keys!(Family::V6)];

pub(crate) fn sets() -> impl Iterator<Item = SetDef> {
    let def = SetDef::plain;
    let (mark, class, verdict) = (Some(Data::Mark), Some(Data::Class), Some(Data::Verdict));
    let of_family = KEYS.iter().flat_map(move |k| {
        let f = k.family;
        [
            def(set::sticky(f), k.sticky.1, class, "ports with affinity"),
            def(set::endpoint(f), k.endpoint.1, mark, "their endpoints"),
            def(set::usable(f), k.marked.1, mark, "what a server may choose"),
            def(
                set::affinity_server(f),
                k.affinity_server,
                mark,
                "twins of real servers",
            ),
            def(
                set::affinity_server_inside(f),
                k.affinity_server_inside,
                mark,
                "and of fwmark servers",
            ),
            def(set::home(f), k.marked.1, None, "numbers of the servers"),
            def(set::choice(f), k.choice.1, mark, "endpoints with a home"),
            def(set::reached(f), k.marked.1, None, "numbers of endpoints"),
            SetDef {
                learns: Some(MAX_CLIENTS),
                ..def(set::clients(f), k.client.1, mark, "clients with affinity")
            },
        ]
    });
    let inside = "what a server with all endpoints may choose";
    of_family.chain([
        def(set::TIMEOUT, &[Field::Class], verdict, "of affinity"),
        def(
            set::USABLE_INSIDE,
            &[Field::Class, Field::Mark],
            mark,
            inside,
        ),
    ])
}

/// Builds one rule for each IP family.
fn both<const N: usize>(comment: &'static str, of: impl Fn(&Keys) -> [Statement; N]) -> Vec<Rule> {
    KEYS.iter().map(|keys| rule(comment, &of(keys))).collect()
}

fn one(comment: &'static str, statements: &[Statement]) -> Vec<Rule> {
    vec![rule(comment, statements)]
}

/// The rules that restore a packet's mark and priority after IPVS. A packet whose endpoint must be remembered goes to [`LEARN`] first.
pub(crate) fn after_ipvs() -> [Rule; 2] {
    let learn = [RECALLED, FIRST_PACKET, jump(LEARN)];
    [
        rule("affinity: see what IPVS chose", &learn),
        mark::after_ipvs(),
    ]
}

pub(crate) fn chains() -> impl Iterator<Item = Chain> {
    let before = || one("affinity, before IPVS", &[FIRST_PACKET, go(FIRST)]);
    // Restore the packet mark that was overwritten for IPVS, before any third-party chain sees a packet that IPVS forwards. For locally
    // delivered packets, the guard chains restore the mark.
    let after = after_ipvs().to_vec();
    // Session affinity marks packets in OUTPUT at priority -99, after all nat chains (-100), which must not see the temporary marks.
    let hooks = [
        base(RECALL_INPUT, HookPoint::Input, 95, false, before()),
        base(RECALL_OUTPUT, HookPoint::Output, -99, false, before()),
        base(LEARN_OUTPUT, HookPoint::Output, -350, false, after),
    ];
    let timeouts = TIMEOUTS.map(|(seconds, name)| {
        let remember = |k: &Keys| {
            [
                Update(k.client.0, set::clients(k.family), seconds, Some(Mark)),
                Set(Mark, 0),
            ]
        };
        regular(name, both("from now on", remember))
    });
    hooks
        .into_iter()
        .chain(recall())
        .chain(recall_inside())
        .chain(learn())
        .chain(timeouts)
}

/// The chains before IPVS that mark a returning client's packet for the fwmark server of its remembered endpoint. At the Service IP that
/// the client first used, the mark matches no fwmark server, so IPVS persistence applies instead.
fn recall() -> [Chain; 5] {
    let first = [
        one("for the server with all endpoints", &[INSIDE, ACCEPT]),
        one("for one of its twins", &[RECALLED, ACCEPT]),
        one("not marked by others", &[UNMARKED, go(RECALL)]),
        one("marked by others", &[go(count::MARKED)]),
    ];
    let marked = both("has affinity", |k| [k.port(), Count, Set(Priority, 0)]);
    let recall = both("a client that has an endpoint", |k| {
        [k.port(), Assign(CtMark, Mark), k.recall(), go(RECALL_HOME)]
    });
    let known = [
        both("at its home, where IPVS knows it", |k| {
            let is_home = InSet(k.marked.0, set::home(k.family), true);
            [KeepBits(Mark, HOME), is_home, k.recall(), ACCEPT]
        }),
        both("at another address", |k| [k.recall(), go(STEER)]),
        one("just forgotten", &[Assign(Mark, CtMark)]),
    ];
    let steer = [
        leave_home(),
        both("to the twin of its endpoint", |k| {
            [FromMap(Mark, k.marked.0, set::usable(k.family)), ACCEPT]
        }),
        both("its endpoint is gone, or not allowed here", |k| {
            [k.forget(), Assign(Mark, CtMark)]
        }),
    ];
    [
        regular(FIRST, first.concat()),
        regular(count::MARKED, marked),
        regular(RECALL, recall),
        regular(RECALL_HOME, known.concat()),
        regular(STEER, steer.concat()),
    ]
}

/// The session affinity chains for in-cluster clients with `externalTrafficPolicy: Local`. Their fwmark server has no IPVS persistence, so
/// the rules pin every client to its endpoint.
fn recall_inside() -> [Chain; 3] {
    let recall = [
        both("not marked by others", |k| {
            [
                UNMARKED,
                k.port(),
                Assign(CtMark, Mark),
                go(RECALL_KNOWN_INSIDE),
            ]
        }),
        one("marked by others, or no affinity", &[go(count::MARKED)]),
    ];
    let known = [
        both("a client that has an endpoint", |k| {
            [k.recall(), jump(STEER_INSIDE)]
        }),
        both("the server with all endpoints chooses", |k| {
            [FromMap(Mark, k.sticky.0, set::mark(k.family))]
        }),
        one("its own mark waits already", &[ACCEPT]),
    ];
    let affinity_server = FromMap(Mark, &[Priority, Mark], set::USABLE_INSIDE);
    let steer = [
        leave_home(),
        one("to the twin of its endpoint", &[affinity_server, ACCEPT]),
        both("its endpoint is gone", |k| [k.forget()]),
    ];
    [
        regular(RECALL_INSIDE, recall.concat()),
        regular(RECALL_KNOWN_INSIDE, known.concat()),
        regular(STEER_INSIDE, steer.concat()),
    ]
}

fn leave_home() -> Vec<Rule> {
    both("it has no home any more", |k| {
        [HasAny(Mark, HOME), k.forget(), KeepBits(Mark, !HOME)]
    })
}

/// The chains after IPVS that remember the chosen endpoint and restore the packet's mark.
fn learn() -> [Chain; 2] {
    let restore = [Assign(Mark, CtMark), Set(CtMark, 0), Set(Priority, 0)];
    let learn = [
        one("remember the client", &[jump(CHOICE)]),
        one(
            "no room for it",
            &[Masked(Mark, PREFIX & !HOME, MARKS.start), Count],
        ),
        one("leave no trace", &restore),
    ];
    let remember = VerdictMap(&[Priority], set::TIMEOUT);
    let choice = [
        both("steered", |k| {
            [Masked(Mark, PREFIX, MARKS.start), k.endpoint(), remember]
        }),
        both("a new one, without a home", |k| {
            [INSIDE, k.forget(), k.endpoint(), remember]
        }),
        both("the same endpoint as before", |k| {
            let is_same = InSet(k.marked.0, set::reached(k.family), true);
            [KeepBits(Mark, !HOME), is_same, remember]
        }),
        both("a new one, and this is its home", |k| {
            let choice = FromMap(Mark, k.choice.0, set::choice(k.family));
            [k.forget(), Set(Mark, 0), choice, remember]
        }),
    ];
    [
        regular(LEARN, learn.concat()),
        regular(CHOICE, choice.concat()),
    ]
}
