//! The chains that choose the endpoint of a new connection, and those that remember it for affinity.
//!
//! The modulus of `numgen` is a constant of its rule. So a chain draws below a power of two, and draws again if the slot is empty. An
//! endpoint that comes or goes then changes one or two elements. The draw is random: a counter belongs to its rule too, so two Services
//! that are used in turn would each get only every second number.
//!
//! `nft` cannot list a rule that feeds one lookup into the next, so affinity keeps a result in the priority of the first packet: the number
//! of the port, and then the hash of the client's endpoint.

use std::collections::BTreeMap;
use std::iter::{repeat_n, successors};
use std::sync::LazyLock;

use super::name::{self, View};
use crate::datapath::rules::common::PROTOCOLS;
use crate::datapath::rules::{FamilySelectors, SELECTORS, count, set};
use crate::linux::nft::build::{DROP, RETURN, go, jump, regular, rule};
use crate::linux::nft::rule::Selector::{Hash, Priority};
use crate::linux::nft::rule::Statement::{
    Count, Delete, Dnat, FromMap, Is, L4Proto, Set, Update, VerdictMap,
};
use crate::linux::nft::rule::{Chain, Family, Rule, Slot};
use crate::linux::nft::timeouts::TIMEOUTS;

/// The number of endpoint map entries (slots) that the default chain picks from. A virtual server with more needs another chain.
pub const DEFAULT_SLOTS: u32 = 4;
/// The maximum number of endpoint map entries (slots) per virtual server.
pub const MAX_SLOTS: u32 = 32_768;
/// The two sizes of a Maglev consistent hashing table. Both are primes.
pub const HASH_SLOTS: [u32; 2] = [251, 4093];
/// How often the rules draw a random index into an endpoint map before using the map's lower half, which has no gaps. Over half of the
/// indexes have an endpoint, so fewer than one connection in 64 misses every draw.
const MAX_DRAWS: usize = 6;

static NAMES: LazyLock<BTreeMap<(View, Family, Slot), String>> = LazyLock::new(|| {
    let moduli = successors(Some(DEFAULT_SLOTS * 2), |n| (*n < MAX_SLOTS).then(|| n * 2));
    let slots = moduli
        .map(|n| (Slot::Random(n), "random", n))
        .chain(HASH_SLOTS.map(|n| (Slot::ByAddress(n), "hash", n)))
        .chain(HASH_SLOTS.map(|n| (Slot::ByAddressAndPort(n), "hash_port", n)));
    let mut names = BTreeMap::new();
    for (slot, how, modulus) in slots {
        for view in View::ALL {
            let name = |f| format!("{}_{how}_{modulus}", view.pick(f));
            names.extend(Family::ALL.map(|f| ((view, f, slot), name(f))));
        }
    }
    names
});

/// The chain that picks an endpoint by the method in `slot`, or `None` if the default chain uses that method.
pub fn chain_for(view: View, family: Family, slot: Slot) -> Option<&'static str> {
    NAMES.get(&(view, family, slot)).map(String::as_str)
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let choices = SELECTORS
        .iter()
        .flat_map(|w| View::ALL.map(|view| choose(w, view)));
    let picks = NAMES
        .iter()
        .map(|((view, f, slot), name)| regular(name, pick(*view, *f, *slot)));
    choices.flatten().chain(learn()).chain(picks)
}

fn pick(view: View, family: Family, slot: Slot) -> Vec<Rule> {
    let dnat = |comment, slot| rule(comment, &[Dnat(family, slot, view.slots(family))]);
    match slot {
        Slot::Random(modulus) => repeat_n(dnat("unless it is empty", slot), MAX_DRAWS)
            .chain([dnat("the lower half", Slot::Random(modulus / 2))])
            .collect(),
        _ => vec![dnat("the same on every node", slot)],
    }
}

fn choose(w: &FamilySelectors, view: View) -> [Chain; 3] {
    let f = w.family;
    let port = FromMap(Priority, w.service, set::sticky(f));
    let choose = vec![
        rule("affinity", &[port, jump(view.recall(f))]),
        rule(
            "more slots, or a hash",
            &[VerdictMap(w.service, view.pick(f))],
        ),
        rule("the default", &[go(view.draw(f))]),
    ];
    let mut draw = pick(view, f, Slot::Random(DEFAULT_SLOTS));
    draw.extend([
        rule("the first", &[Dnat(f, Slot::Random(1), view.slots(f))]),
        rule("just removed: the client tries again", &[DROP]),
    ]);
    let known = [
        FromMap(Priority, w.client, set::clients(f)),
        Dnat(f, Slot::Priority, view.usable(f)),
    ];
    let forget = [port, Delete(w.client, set::clients(f), Some(Priority))];
    let recall = vec![
        rule("a client that has an endpoint", &known),
        rule("it is gone, or not allowed here", &forget),
    ];
    [
        regular(view.choose(f), choose),
        regular(view.draw(f), draw),
        regular(view.recall(f), recall),
    ]
}

/// The chains that remember a client's endpoint after DNAT. They expect the port's affinity ID in the packet priority.
fn learn() -> impl Iterator<Item = Chain> {
    let by_timeout = SELECTORS.iter().flat_map(|w| {
        let timeout = VerdictMap(w.original, name::timeouts(w.family));
        PROTOCOLS.map(|protocol| rule("remember the client", &[L4Proto(protocol), timeout]))
    });
    let is_done = [Is(Priority, 0), RETURN];
    let end = [
        rule("done", &is_done),
        rule("no room for it", &[Count, Set(Priority, 0)]),
    ];
    let timeouts = TIMEOUTS.map(|(seconds, name)| {
        let remember = |w: &FamilySelectors| {
            let endpoint = Some(Hash(w.destination, u32::MAX));
            let note = Update(w.client, set::clients(w.family), seconds, endpoint);
            rule("from now on", &[note, Set(Priority, 0)])
        };
        regular(name, SELECTORS.iter().map(remember).collect())
    });
    [regular(count::CROWDED, by_timeout.chain(end).collect())]
        .into_iter()
        .chain(timeouts)
}
