//! The chains of the IPVS datapath's nftables table: the classes (verdict chains) of a virtual server, the chains that look the class up,
//! and their hooks.
//!
//! The priorities follow from the position of IPVS (Linux 6.1, `ip_vs_core.c`): LOCAL_IN at 98 and 99, LOCAL_OUT at -99 and -98. A request
//! that IPVS forwards passes LOCAL_OUT again with the endpoint as its destination, and never passes FORWARD.

use ferrolb_api::view::Protocol;

use super::affinity;
use crate::datapath::rules::common::{
    PROTOCOLS, REFUSE, VIP_OTHER, bridged, from_bridge, local_client_rules, refuse,
};
use crate::datapath::rules::{FamilySelectors, SELECTORS, class, count, set};
use crate::linux::nft::build::{
    ACCEPT, CONFIRMED, DROP, FIRST_PACKET, NEW, NOT_NEW, REPLY, RETURN, UNESTABLISHED, UNTRACKED,
    base, go, jump, regular, rule,
};
use crate::linux::nft::rule::{Chain, HookPoint, Rule, Selector, Statement, ct};
use crate::losses::attempts;
use Statement::{DnatToSelf, InSet, L4Proto, SourceIsLocal, VerdictMap};

/// The chains that count new connections to Services: on arrival, and after all third-party packet filters.
const REACHED: &str = "reached";
const PASSED: &str = "passed";

/// Counts a connection as having passed the host firewall before ferrolb refuses it, so that it is not reported as lost.
fn count_refusal() -> Rule {
    rule("count it", &[NEW, FIRST_PACKET, jump(PASSED)])
}

/// The chains that count new connections. The table does not know the ports of ClusterIPs, so every port of a Service IP counts.
pub(super) fn counting() -> Vec<Chain> {
    let (mut reached, mut passed, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for w in &SELECTORS {
        let f = w.family;
        for (rules, address, server, chain) in [
            (&mut reached, w.daddr, w.service, count::reached(f)),
            (&mut passed, w.original_daddr, w.original, count::passed(f)),
        ] {
            let node_port = InSet(server, set::nodeport(f), true);
            let by_port =
                |protocol| rule("a node port", &[L4Proto(protocol), node_port, go(chain)]);
            rules.push(rule(
                "a service address",
                &[InSet(address, set::vip(f), true), go(chain)],
            ));
            rules.extend([Protocol::Tcp, Protocol::Udp].map(by_port));
        }
        let has_ranges = InSet(w.service, set::lbsrc(f), true);
        let outside = InSet(w.service_source, set::lballow(f), false);
        let exempt = rule("loadBalancerSourceRanges", &[has_ranges, outside, RETURN]);
        all.extend(attempts::chains(w, vec![exempt]));
    }
    all.extend([regular(REACHED, reached), regular(PASSED, passed)]);
    all
}

/// The verdict chains that both IP families share: reject and drop.
pub(super) fn shared_classes() -> Vec<Chain> {
    let [tcp, rest] = refuse();
    let live = rule(
        "live connections go on to draining servers",
        &[NOT_NEW, ACCEPT],
    );
    vec![
        regular(class::REJECT, vec![live, count_refusal(), tcp, rest]),
        regular(
            class::DROP,
            vec![
                count_refusal(),
                rule("endpoints on other nodes only", &[NEW, DROP]),
                rule("live connections go on", &[ACCEPT]),
            ],
        ),
    ]
}

/// One IP family's verdict chains for a Local policy: the ordinary virtual server has the local endpoints, and the fwmark server has all.
pub(super) fn family_chains(w: &FamilySelectors) -> Vec<Chain> {
    let f = w.family;
    let own = local_client_rules(w, go(class::set_mark(f)));
    let known = rule("IPVS has chosen already", &[CONFIRMED, ACCEPT]);
    let mut mark = [&[known], &own[..]].concat();
    let mut only = mark.clone();
    mark.push(rule("others reach those of this node", &[ACCEPT]));
    only.push(count_refusal());
    only.push(rule("others have none on this node", &[NEW, DROP]));

    vec![
        regular(class::int_mark(f), mark),
        regular(class::int_only(f), only),
    ]
}

/// The chains that dispatch on a packet's destination: `service` before IPVS, and `leftover` for packets that IPVS did not take.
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
    // With kube-proxy, a node's own connections to a Service IP use that IP as their source, and some are still open after a takeover.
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
    // ClusterIPs have no `masq` element: adding a verdict element makes the kernel validate all of them (`nft_table_validate`).
    let usual = SELECTORS.iter().map(|w| {
        let vip = InSet(w.original_daddr, set::vip(w.family), true);
        rule(
            "the class of ClusterIPs",
            &[vip, go(class::masq_off(w.family))],
        )
    });
    let count = |chain| rule("count it", &[jump(chain)]);
    let by_class = SELECTORS.iter().flat_map(|w| {
        // One rule per protocol, because nft lists `ct original proto-dst` correctly only if the protocol is known.
        PROTOCOLS.map(|protocol| {
            let lookup = VerdictMap(w.original, set::masq(w.family));
            rule(
                "masquerade class by original destination",
                &[L4Proto(protocol), lookup],
            )
        })
    });
    let masquerade = Vec::from_iter([count(PASSED)].into_iter().chain(by_class).chain(usual));
    // If kube-proxy handled a NodePort while ferrolb masquerades, kube-proxy's mark would stay on the packet and its tunnel packet.
    let keep = SELECTORS.iter().flat_map(|w| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        let node_port = InSet(w.service, set::nodeport(w.family), true);
        [
            rule(
                "hostPort rules of others do not get it",
                &[vip, DnatToSelf(w.family)],
            ),
            rule(
                "nor those of kube-proxy",
                &[node_port, DnatToSelf(w.family)],
            ),
        ]
    });
    // IPVS has rewritten the destination to the endpoint by now. The `leftover` chain refuses an endpoint that is a Service IP.
    let delivered = SELECTORS.iter().map(|w| {
        let no_vip = InSet(w.daddr, set::vip(w.family), false);
        rule(
            "for an endpoint in this network namespace",
            &[no_vip, jump(PASSED)],
        )
    });
    // Skip established connections, which every verdict chain accepts. Invalid and untracked packets are checked, because IPVS also
    // forwards them.
    let before = rule("before IPVS", &[UNESTABLISHED, jump("service")]);
    let after = "after IPVS";
    let handed_back = rule(
        "a client's segment for another node",
        &[UNTRACKED, SourceIsLocal(false), ACCEPT],
    );
    vec![
        base(
            count::PASSED,
            HookPoint::Input,
            90,
            false,
            vec![before.clone()],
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
            [vec![handed_back], call(after, "leftover")].concat(),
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
            [from_bridge(&[]), count(REACHED)]
                .into_iter()
                .chain(keep.clone())
                .collect(),
        ),
        base(
            "keep_output",
            HookPoint::Output,
            -110,
            true,
            [count(REACHED)].into_iter().chain(keep).collect(),
        ),
        base(
            "delivered",
            HookPoint::Input,
            100,
            true,
            delivered.collect(),
        ),
    ]
}
