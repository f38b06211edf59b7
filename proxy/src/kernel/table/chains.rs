//! The chains of the table and their rules: the classes of a key, the chains that look the class up, and their hooks.
//!
//! The priorities follow from the position of IPVS (Linux 6.1, `ip_vs_core.c`): LOCAL_IN at 98 and 99, LOCAL_OUT at -99 and -98.
//! A request that IPVS forwards passes LOCAL_OUT again with the endpoint as its destination, and never passes FORWARD.

use super::super::rule::{Chain, HookPoint, Selector, Statement, ct};
use super::build::{
    ACCEPT, CONFIRMED, DROP, NEW, NOT_NEW, REPLY, UNESTABLISHED, base, go, jump, regular, rule,
};
use super::common::{PROTOCOLS, REFUSE, VIP_OTHER, bridged, from_bridge, insiders, refuse};
use super::{FamilySelectors, SELECTORS, affinity, class, count, set};
use Statement::{Count, DnatToSelf, InSet, L4Proto, SourceIsLocal, VerdictMap};

/// The classes that are the same for both families.
pub(super) fn shared_classes() -> Vec<Chain> {
    let [tcp, rest] = refuse();
    let live = rule(
        "live connections go on to draining servers",
        &[NOT_NEW, ACCEPT],
    );
    vec![
        regular(class::REJECT, vec![live, tcp, rest]),
        regular(
            class::DROP,
            vec![
                rule("endpoints on other nodes only", &[NEW, DROP]),
                rule("live connections go on", &[ACCEPT]),
            ],
        ),
    ]
}

/// The classes of a family: layout "ordinary server = local endpoints, fwmark server = all".
pub(super) fn family_chains(w: &FamilySelectors) -> Vec<Chain> {
    let f = w.family;
    let own = insiders(w, go(class::set_mark(f)));
    let known = rule("IPVS has chosen already", &[CONFIRMED, ACCEPT]);
    let mut mark = [&[known], &own[..]].concat();
    let mut only = mark.clone();
    mark.push(rule("others reach those of this node", &[ACCEPT]));
    only.push(rule("others have none on this node", &[NEW, DROP]));

    vec![
        regular(class::int_mark(f), mark),
        regular(class::int_only(f), only),
    ]
}

/// The two chains that decide by a packet's destination.
pub(super) fn dispatch() -> Vec<Chain> {
    let ranges = |w: &FamilySelectors| {
        let f = w.family;
        let has = InSet(w.service, set::lbsrc(f), true);
        let outside = InSet(w.service_source, set::lballow(f), false);
        let untracked = Statement::HasAny(Selector::CtState, ct::INVALID | ct::UNTRACKED);
        let by_header = InSet(w.header_source, set::lballow(f), false);
        [
            rule("loadBalancerSourceRanges", &[has, outside, DROP]),
            rule(
                "the same without a connection",
                &[untracked, has, by_header, DROP],
            ),
        ]
    };
    let classes = |w: &FamilySelectors| {
        rule(
            "one lookup decides",
            &[VerdictMap(w.service, set::svc(w.family))],
        )
    };
    // Under kube-proxy, a node's own connections to a service address also come from it, and some are still open after a take-over.
    let own = rule(
        "answers to what this node has asked from such an address",
        &[REPLY, ACCEPT],
    );
    let other = |w: &FamilySelectors| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        rule(
            "a service address, but not taken by IPVS",
            &[vip, go(VIP_OTHER)],
        )
    };
    let free = |w: &FamilySelectors| {
        let cidr = InSet(w.daddr, set::svccidr(w.family), true);
        rule("a ClusterIP that nobody has", &[cidr, go(REFUSE)])
    };
    vec![
        bridged(vec![rule("it never reaches IPVS", &[ACCEPT])]),
        regular(
            "service",
            SELECTORS
                .iter()
                .flat_map(ranges)
                .chain(SELECTORS.iter().map(classes))
                .collect(),
        ),
        regular(
            "leftover",
            affinity::after_ipvs()
                .into_iter()
                .chain([own])
                .chain(SELECTORS.iter().map(other))
                .chain(SELECTORS.iter().map(free))
                .collect(),
        ),
    ]
}

pub(super) fn base_chains() -> Vec<Chain> {
    let call = |comment, chain| vec![rule(comment, &[jump(chain)])];
    // ClusterIPs have no element. The kernel checks all elements that lead to a chain whenever one is added (`nft_table_validate`).
    let usual = SELECTORS.iter().map(|w| {
        let vip = InSet(w.original_daddr, set::vip(w.family), true);
        rule(
            "the class of ClusterIPs",
            &[vip, go(class::masq_off(w.family))],
        )
    });
    let masquerade = SELECTORS
        .iter()
        .flat_map(|w| {
            // One rule per protocol, because nft lists `ct original proto-dst` correctly only if the protocol is known.
            PROTOCOLS.map(|protocol| {
                let lookup = VerdictMap(w.original, set::masq(w.family));
                rule(
                    "masquerade class by original destination",
                    &[L4Proto(protocol), lookup],
                )
            })
        })
        .chain(usual)
        .collect();
    let keep = SELECTORS.iter().map(|w| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        rule(
            "hostPort rules of others do not get it",
            &[vip, DnatToSelf(w.family)],
        )
    });
    // Firewalls usually let pods and the node itself through, so their connections say nothing about clients.
    let count = |why| {
        let vips = SELECTORS
            .iter()
            .map(|w| (w, InSet(w.daddr, set::vip(w.family), true)));
        let ports = SELECTORS
            .iter()
            .map(|w| (w, InSet(w.service, set::nodeport(w.family), true)));
        vips.chain(ports).map(move |(w, to)| {
            let no_pod = InSet(w.saddr, set::localsrc(w.family), false);
            let client = [NEW, to, no_pod, SourceIsLocal(false), Count];
            rule(why, &client)
        })
    };
    let reached = count("connections of clients, before the packet filters of others");
    let passed = count("connections of clients that these filters let through");
    // Every class accepts the packets of established connections, which are most. IPVS also takes packets that conntrack calls
    // invalid, or was told not to track.
    let before = rule("before IPVS", &[UNESTABLISHED, jump("service")]);
    let after = "after IPVS";
    vec![
        base(
            count::PASSED,
            HookPoint::Input,
            90,
            false,
            passed.chain([before.clone()]).collect(),
        ),
        base(
            "input_guard",
            HookPoint::Input,
            110,
            false,
            call(after, "leftover"),
        ),
        base("output", HookPoint::Output, -110, false, vec![before]),
        base(
            "output_guard",
            HookPoint::Output,
            -90,
            false,
            call(after, "leftover"),
        ),
        base(
            "forward",
            HookPoint::Forward,
            -10,
            false,
            vec![
                from_bridge(&[UNESTABLISHED]),
                rule("not local", &[UNESTABLISHED, jump("leftover")]),
            ],
        ),
        base("postrouting", HookPoint::Postrouting, 90, true, masquerade),
        base(
            count::REACHED,
            HookPoint::Prerouting,
            -110,
            true,
            [from_bridge(&[])]
                .into_iter()
                .chain(reached)
                .chain(keep.clone())
                .collect(),
        ),
        base("keep_output", HookPoint::Output, -110, true, keep.collect()),
    ]
}
