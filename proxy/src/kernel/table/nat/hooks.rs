//! The base chains, and what they do before and after the choice of an endpoint.
//!
//! Chains of type nat see only the first packet of a connection. Every later one passes a single chain, which counts it.

use super::super::build::{
    ACCEPT, DROP, NOT_NEW, REPLY, TRANSLATED, UNESTABLISHED, UNTRACKED, base, go, jump, regular,
    rule,
};
use super::super::common::{PROTOCOLS, REFUSE, VIP_OTHER, insiders};
use super::super::{FamilySelectors, SELECTORS, class, count, set};
use super::name::{self, View};
use crate::kernel::rule::HookPoint::{Forward, Input, Output, Postrouting, Prerouting};
use crate::kernel::rule::Selector::{InputIndex, Priority};
use crate::kernel::rule::Statement::{
    self, Count, CountIn, DnatToSelf, FromMap, InSet, Is, IsNot, L4Proto,
};
use crate::kernel::rule::{Chain, Family, Rule};

/// Before the table of the IPVS datapath (-110), and before kube-proxy and `hostPort` rules (-100).
const DNAT_PRIORITY: i32 = -120;
/// Before network plugins (100): the first translation counts.
const SNAT_PRIORITY: i32 = 90;
/// After firewalls (0), so that only what passes is counted, and after IPVS (99), which serves until it is removed.
const FILTER_PRIORITY: i32 = 110;

const COUNT_REQUEST: &str = "count_request";
const COUNT_ANSWER: &str = "count_answer";

fn one(comment: &'static str, statements: &[Statement]) -> Vec<Rule> {
    vec![rule(comment, statements)]
}

/// `nft` lists `ct original proto-dst` correctly only if the protocol is known.
fn by_protocol(comment: &'static str, statements: &[Statement]) -> Vec<Rule> {
    let of = |protocol| rule(comment, &[&[L4Proto(protocol)], statements].concat());
    PROTOCOLS.map(of).into()
}

fn by_family(rules: impl Fn(&FamilySelectors, Family) -> Vec<Rule>) -> Vec<Rule> {
    SELECTORS.iter().flat_map(|w| rules(w, w.family)).collect()
}

fn to_vip(w: &FamilySelectors, is: bool) -> Statement {
    InSet(w.daddr, set::vip(w.family), is)
}

/// Firewalls usually let pods and the node itself through, so their connections say nothing about clients.
fn count_clients(w: &FamilySelectors) -> Rule {
    let no_pod = InSet(w.saddr, set::localsrc(w.family), false);
    rule(
        "connections of clients",
        &[no_pod, IsNot(InputIndex, 0), Count],
    )
}

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let of_family = |w| {
        before_choice(w)
            .into_iter()
            .chain(after_choice(w))
            .chain([untranslated(w)])
    };
    nat_hooks()
        .into_iter()
        .chain(filter_hooks())
        .chain(SELECTORS.iter().flat_map(of_family))
}

fn nat_hooks() -> [Chain; 4] {
    let dnat = by_family(|w, f| {
        vec![
            rule(
                "a virtual server",
                &[InSet(w.service, set::svc(f), true), go(name::service(f))],
            ),
            rule(
                "hostPort rules of others do not get it",
                &[to_vip(w, true), DnatToSelf(f)],
            ),
        ]
    });
    let served = |next: fn(Family) -> &'static str| {
        by_family(|w, f| {
            let ours = InSet(w.original, set::svc(f), true);
            by_protocol("sent to an endpoint", &[TRANSLATED, ours, go(next(f))])
        })
    };
    let no_socket = by_family(|w, _| {
        one(
            "a service address is no endpoint",
            &[TRANSLATED, to_vip(w, true), DROP],
        )
    });
    let delivered = [no_socket, served(name::delivered)].concat();
    [
        base(
            "nat_prerouting",
            Prerouting,
            DNAT_PRIORITY,
            true,
            dnat.clone(),
        ),
        base("nat_output", Output, DNAT_PRIORITY, true, dnat),
        base(
            "nat_postrouting",
            Postrouting,
            SNAT_PRIORITY,
            true,
            served(name::source),
        ),
        base("nat_input", Input, SNAT_PRIORITY, true, delivered),
    ]
}

fn before_choice(w: &FamilySelectors) -> [Chain; 4] {
    let f = w.family;
    let is = |set| InSet(w.service, set, true);
    let outside = InSet(w.service_source, set::lballow(f), false);
    let count = rule("for a firewall's diagnosis", &[jump(name::reached(f))]);
    let service = vec![
        rule(
            "needs more lookups",
            &[is(name::special(f)), go(name::service_special(f))],
        ),
        count.clone(),
        rule("any endpoint", &[go(View::Policy.draw(f))]),
    ];
    let special = vec![
        rule(
            "loadBalancerSourceRanges",
            &[is(set::lbsrc(f)), outside, DROP],
        ),
        rule("refused in input", &[is(name::reject(f)), DnatToSelf(f)]),
        rule("policy Local", &[is(name::local(f)), jump(name::origin(f))]),
        rule("endpoints on other nodes only", &[is(name::drop(f)), DROP]),
        count,
        rule("by its policy", &[go(View::Policy.choose(f))]),
    ];
    let origin = insiders(w, go(View::Inside.choose(f)));
    [
        regular(name::service(f), service),
        regular(name::service_special(f), special),
        regular(name::reached(f), vec![count_clients(w)]),
        regular(name::origin(f), origin.into()),
    ]
}

fn after_choice(w: &FamilySelectors) -> [Chain; 5] {
    let f = w.family;
    let was = |set| InSet(w.original, set, true);
    let port = FromMap(Priority, w.original, set::sticky(f));
    let affinity = by_protocol("affinity", &[port, jump(count::CROWDED)]);
    let passed = one("for a firewall's diagnosis", &[jump(name::passed(f))]);
    let counts = CountIn(w.original, name::connections(f));
    let (everybody, outsiders) = (go(class::masq_all(f)), go(class::masq_off(f)));
    // In this order, TCP passes no rule for another protocol.
    let usual = PROTOCOLS.map(L4Proto).map(|protocol| {
        vec![
            rule("metrics", &[protocol, counts]),
            rule(
                "needs more lookups",
                &[protocol, was(name::special(f)), go(name::source_special(f))],
            ),
            rule("everybody", &[protocol, was(set::masq(f)), everybody]),
            rule("a ClusterIP", &[protocol, outsiders]),
        ]
    });
    let source = [passed.clone(), usual.concat()];
    let delivered = [passed, by_protocol("metrics", &[counts]), affinity.clone()];
    let special = [
        affinity,
        by_protocol("everybody", &[was(set::masq(f)), everybody]),
        by_protocol(
            "policy Local",
            &[was(name::local(f)), go(name::masq_local(f))],
        ),
        one("a ClusterIP", &[outsiders]),
    ];
    let vip = InSet(w.original_daddr, set::vip(f), true);
    let local = vec![
        rule("an address of every node", &[vip, go(class::masq_node(f))]),
        rule("an address of this node", &[go(class::masq_far(f))]),
    ];
    [
        regular(name::passed(f), vec![count_clients(w)]),
        regular(name::delivered(f), delivered.concat()),
        regular(name::source_special(f), special.concat()),
        regular(name::source(f), source.concat()),
        regular(name::masq_local(f), local),
    ]
}

fn filter_hooks() -> [Chain; 5] {
    let translated = one("metrics", &[TRANSLATED, go(COUNT_REQUEST)]);
    let input = [
        one(
            "counted in output",
            &[Is(InputIndex, 1), TRANSLATED, ACCEPT],
        ),
        translated.clone(),
        one("answers to this node", &[REPLY, ACCEPT]),
        by_family(|w, f| {
            let server = InSet(w.service, set::svc(f), true);
            vec![
                rule(
                    "a virtual server",
                    &[UNESTABLISHED, server, go(name::untranslated(f))],
                ),
                rule("no socket of the host", &[to_vip(w, true), go(VIP_OTHER)]),
            ]
        }),
    ];
    let free = by_family(|w, f| {
        let in_range = InSet(w.daddr, set::svccidr(f), true);
        one(
            "a ClusterIP that nobody has",
            &[UNESTABLISHED, in_range, to_vip(w, false), go(REFUSE)],
        )
    });
    let routed = [translated, free].concat();
    let request = [
        one("the other way", &[REPLY, go(COUNT_ANSWER)]),
        count_packets(name::requests),
    ];
    [
        base("input", Input, FILTER_PRIORITY, false, input.concat()),
        base("forward", Forward, FILTER_PRIORITY, false, routed.clone()),
        base("output", Output, FILTER_PRIORITY, false, routed),
        regular(COUNT_REQUEST, request.concat()),
        regular(COUNT_ANSWER, count_packets(name::answers)),
    ]
}

/// Only a virtual server that is used gets a counter, because one takes memory on every processor.
fn count_packets(counters: fn(Family) -> &'static str) -> Vec<Rule> {
    let known = by_family(|w, f| {
        by_protocol(
            "the lookup counts",
            &[InSet(w.original, counters(f), true), ACCEPT],
        )
    });
    let first = by_family(|w, f| {
        let ours = InSet(w.original, set::svc(f), true);
        by_protocol("the first one", &[ours, CountIn(w.original, counters(f))])
    });
    [known, first].concat()
}

/// For a packet to a virtual server that got no endpoint.
fn untranslated(w: &FamilySelectors) -> Chain {
    let f = w.family;
    let cluster_ip = InSet(w.daddr, set::svccidr(f), true);
    let has_endpoints = InSet(w.service, name::reject(f), false);
    let rules = vec![
        rule(
            "for a cache such as NodeLocal DNS",
            &[UNTRACKED, cluster_ip, ACCEPT],
        ),
        rule("a reset might end a good connection", &[NOT_NEW, DROP]),
        rule(
            "it is its own endpoint",
            &[has_endpoints, to_vip(w, false), ACCEPT],
        ),
        rule("no endpoints", &[go(REFUSE)]),
    ];
    regular(name::untranslated(f), rules)
}
