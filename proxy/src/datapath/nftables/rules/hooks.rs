//! The base chains, and what they do before and after the choice of an endpoint.
//!
//! Chains of type nat see only the first packet of a connection, and a usual one ends after a few lookups. A later packet passes no rule
//! unless it is for a socket of this node.

use super::DEFAULT_SLOTS;
use super::name::{self, View};
use crate::datapath::rules::common::{
    PROTOCOLS, REFUSE, VIP_OTHER, bridged, from_bridge, local_client_rules,
};
use crate::datapath::rules::{FamilySelectors, SELECTORS, class, count, set};
use crate::linux::nft::build::{
    ACCEPT, DROP, NOT_NEW, REPLY, TRANSLATED, UNESTABLISHED, UNTRACKED, base, go, jump, regular,
    rule,
};
use crate::linux::nft::rule::HookPoint::{Input, Output, Postrouting, Prerouting};
use crate::linux::nft::rule::Selector::{CtStatus, InputIndex, Priority};
use crate::linux::nft::rule::Statement::{
    self, DestinationIsLocal, Dnat, DnatToSelf, FromMap, InSet, Is, L4Proto, Masked,
};
use crate::linux::nft::rule::{Chain, Family, Rule, Slot, ct};
use crate::losses::attempts;

/// DNAT runs before the table of the IPVS datapath (-110), and before kube-proxy and `hostPort` rules (-100).
const DNAT_PRIORITY: i32 = -120;
/// SNAT runs before CNI plugins (100), because the first translation wins.
const SNAT_PRIORITY: i32 = 90;
/// The hook priority for refusing untranslated Service packets. It follows third-party chains and IPVS (99), which may still serve those
/// packets during a datapath switch. A nat chain at this priority sees only untranslated packets.
const LAST_PRIORITY: i32 = 110;

const FROM_THIS_NODE: Statement = Is(InputIndex, 0);

fn one(comment: &'static str, statements: &[Statement]) -> Vec<Rule> {
    vec![rule(comment, statements)]
}

/// Builds one rule per protocol, because `nft` lists `ct original proto-dst` correctly only if the protocol is known.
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

pub(super) fn chains() -> impl Iterator<Item = Chain> {
    let of_family = |w| {
        before_choice(w)
            .into_iter()
            .chain(after_choice(w))
            .chain(attempts::chains(w, Vec::new()))
            .chain([untranslated(w)])
    };
    // Skip DNAT for a frame to an external VIP that only crosses a local bridge: the node that announces the VIP serves it. ClusterIPs are
    // still translated here: pods on a LAN's bridge may send to them through another gateway, and no other node would serve those packets.
    let passing = by_family(|w, f| {
        one(
            "its owner serves it",
            &[InSet(w.daddr, name::external(f), true), ACCEPT],
        )
    });
    destination_hooks()
        .into_iter()
        .chain(source_hooks())
        .chain([input(), bridged(passing)])
        .chain(SELECTORS.iter().flat_map(of_family))
}

fn destination_hooks() -> [Chain; 4] {
    let choose = |w: &FamilySelectors, other_port: Rule| {
        let is_server = InSet(w.service, set::svc(w.family), true);
        let serve = go(name::service(w.family));
        vec![rule("virtual server", &[is_server, serve]), other_port]
    };
    let arriving = by_family(|w, f| {
        let keep = rule(
            "hostPort rules of others do not get it",
            &[to_vip(w, true), DnatToSelf(f)],
        );
        choose(w, keep)
    });
    // Refuse the node's own connections to unused ports of a Service IP in OUTPUT. In INPUT they would have a conntrack entry, which
    // survives the refusal.
    let leaving = by_family(|w, _| {
        choose(
            w,
            rule("no socket of the host", &[to_vip(w, true), go(VIP_OTHER)]),
        )
    });
    let unused = by_family(|w, f| {
        let in_range = InSet(w.daddr, set::svccidr(f), true);
        one(
            "a ClusterIP that nobody has",
            &[
                in_range,
                DestinationIsLocal(false),
                to_vip(w, false),
                go(REFUSE),
            ],
        )
    });
    let arriving = [vec![from_bridge()], arriving].concat();
    [
        base("nat_prerouting", Prerouting, DNAT_PRIORITY, true, arriving),
        base("nat_output", Output, DNAT_PRIORITY, true, leaving),
        base(
            "unused_prerouting",
            Prerouting,
            LAST_PRIORITY,
            true,
            unused.clone(),
        ),
        base("unused_output", Output, LAST_PRIORITY, true, unused),
    ]
}

fn source_hooks() -> [Chain; 2] {
    let source = [
        one(
            "not sent to an endpoint",
            &[Masked(CtStatus, ct::DST_NAT, 0), ACCEPT],
        ),
        by_family(|w, f| {
            let ours = InSet(w.original, set::svc(f), true);
            by_protocol("virtual server", &[ours, go(name::source(f))])
        }),
    ];
    let delivered = by_family(|w, f| {
        let ours = InSet(w.original, set::svc(f), true);
        let is_served = InSet(w.original, name::reject(f), false);
        [
            one(
                "a service address is no endpoint",
                &[TRANSLATED, to_vip(w, true), DROP],
            ),
            by_protocol("count it", &[ours, is_served, jump(count::passed(f))]),
            by_protocol(
                "sent to an endpoint",
                &[TRANSLATED, ours, go(name::delivered(f))],
            ),
        ]
        .concat()
    });
    [
        base(
            "nat_postrouting",
            Postrouting,
            SNAT_PRIORITY,
            true,
            source.concat(),
        ),
        base("nat_input", Input, SNAT_PRIORITY, true, delivered),
    ]
}

fn before_choice(w: &FamilySelectors) -> [Chain; 4] {
    let f = w.family;
    let is = |set| InSet(w.service, set, true);
    let outside = InSet(w.service_source, set::lballow(f), false);
    let slot = Dnat(f, Slot::Random(DEFAULT_SLOTS), View::Policy.slots(f));
    let service = vec![
        rule(
            "needs more lookups",
            &[is(name::special(f)), go(name::service_special(f))],
        ),
        rule("count it", &[jump(count::reached(f))]),
        rule("any endpoint", &[slot]),
        rule("the slot was empty", &[go(View::Policy.draw(f))]),
    ];
    let special = vec![
        rule(
            "loadBalancerSourceRanges",
            &[is(set::lbsrc(f)), outside, DROP],
        ),
        rule(
            "no endpoints",
            &[FROM_THIS_NODE, is(name::reject(f)), go(REFUSE)],
        ),
        rule("refused in input", &[is(name::reject(f)), DnatToSelf(f)]),
        rule("policy Local", &[is(name::local(f)), jump(name::origin(f))]),
        rule("endpoints on other nodes only", &[is(name::drop(f)), DROP]),
        rule("count it", &[jump(count::reached(f))]),
        rule("by its policy", &[go(View::Policy.choose(f))]),
    ];
    let inside = [
        rule("count it", &[jump(count::reached(f))]),
        rule("all endpoints", &[go(View::Inside.choose(f))]),
    ];
    let origin = local_client_rules(w, go(name::inside(f)));
    [
        regular(name::service(f), service),
        regular(name::service_special(f), special),
        regular(name::inside(f), inside.into()),
        regular(name::origin(f), origin.into()),
    ]
}

fn after_choice(w: &FamilySelectors) -> [Chain; 4] {
    let f = w.family;
    let was = |set| InSet(w.original, set, true);
    let port = FromMap(Priority, w.original, set::sticky(f));
    let affinity = by_protocol("affinity", &[port, jump(count::CROWDED)]);
    let (everybody, outsiders) = (go(class::masq_all(f)), go(class::masq_off(f)));
    // Group the SNAT rules by protocol, TCP first, so that a matching TCP packet is not tested against the UDP and SCTP rules.
    let by_server = PROTOCOLS.map(L4Proto).map(|protocol| {
        [
            rule(
                "needs more lookups",
                &[protocol, was(name::special(f)), go(name::source_special(f))],
            ),
            rule("everybody", &[protocol, was(set::masq(f)), everybody]),
        ]
    });
    let (pod, no_hairpin) = (
        InSet(w.saddr, name::routed(f), true),
        InSet(w.both, set::hairpin(f), false),
    );
    let source = [
        one("count it", &[jump(count::passed(f))]),
        by_server.concat(),
        one("a pod keeps its address", &[pod, no_hairpin, ACCEPT]),
        one("a ClusterIP", &[outsiders]),
    ];
    let special = [
        affinity.clone(),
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
        regular(name::source(f), source.concat()),
        regular(name::source_special(f), special.concat()),
        regular(name::masq_local(f), local),
        regular(name::delivered(f), affinity),
    ]
}

/// The chain that keeps untranslated packets for Service IPs away from this node's sockets.
fn input() -> Chain {
    let rules = [
        one("for an endpoint, or from one", &[TRANSLATED, ACCEPT]),
        one("answers to this node", &[REPLY, ACCEPT]),
        by_family(|w, f| {
            let (server, cluster_ip) = (
                InSet(w.service, set::svc(f), true),
                InSet(w.daddr, name::external(f), false),
            );
            vec![
                rule(
                    "for a cache such as NodeLocal DNS, or from it",
                    &[UNTRACKED, to_vip(w, true), cluster_ip, ACCEPT],
                ),
                rule(
                    "a virtual server",
                    &[UNESTABLISHED, server, go(name::untranslated(f))],
                ),
                rule("no socket of the host", &[to_vip(w, true), go(VIP_OTHER)]),
            ]
        }),
    ];
    base("input", Input, LAST_PRIORITY, false, rules.concat())
}

/// The chain for a packet to a virtual server that got no endpoint.
fn untranslated(w: &FamilySelectors) -> Chain {
    let f = w.family;
    let has_endpoints = InSet(w.service, name::reject(f), false);
    let rules = vec![
        rule("a reset might end a good connection", &[NOT_NEW, DROP]),
        rule(
            "it is its own endpoint",
            &[has_endpoints, to_vip(w, false), ACCEPT],
        ),
        rule("no endpoints", &[go(REFUSE)]),
    ];
    regular(name::untranslated(f), rules)
}
