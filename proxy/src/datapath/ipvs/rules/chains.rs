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
use crate::datapath::rules::names::names;
use crate::datapath::rules::{FamilySelectors, SELECTORS, class, count, set};
use crate::linux::nft::build::{
    ACCEPT, CONFIRMED, DROP, ESTABLISHED, ESTABLISHED_OR_RELATED, FIRST_PACKET, NEW, NOT_NEW,
    REPLY, RETURN, UNESTABLISHED, UNTRACKED, base, go, jump, regular, rule,
};
use crate::linux::nft::rule::HookPoint::{Forward, Input, Output, Postrouting, Prerouting};
use crate::linux::nft::rule::{Chain, Family, Rule, Selector, Statement, ct};
use crate::losses::attempts;
use Statement::{DnatToSelf, InSet, L4Proto, SourceIsLocal, VerdictMap};

/// The chain that counts new connections to Services after all third-party packet filters.
const PASSED: &str = "passed";
/// The chain that refuses packets for Service IPs that IPVS did not take.
const LEFTOVER: &str = "leftover";
/// The chain for forwarded packets that belong to no established connection.
const FORWARDED: &str = "forwarded";

names! {
    /// The chain that filters and marks packets before IPVS.
    service = "service4", "service6";
    /// The chain that counts a new connection to a Service, and hides it from third-party DNAT rules.
    claim = "claim4", "claim6";
    /// The chain that decides on SNAT for a connection to a Service IP.
    snat_vip = "snat_vip4", "snat_vip6";
    /// The chain that decides on SNAT for all other connections, such as those to NodePorts.
    snat_other = "snat_other4", "snat_other6";
}

/// The protocols of the set `nodeport`.
const NODE_PORT_PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

/// Builds each IP family's rules. An IPv4 packet leaves the chain before the IPv6 rules.
fn by_family(rules: impl Fn(&FamilySelectors) -> Vec<Rule>) -> Vec<Rule> {
    let [v4, v6] = SELECTORS.each_ref().map(rules);
    let done = rule("end of IPv4", &[Statement::Family(Family::V4), RETURN]);
    [v4, vec![done], v6].concat()
}

/// Counts a connection as having passed the host firewall before ferrolb refuses it, so that it is not reported as lost.
fn count_refusal() -> Rule {
    rule("count it", &[NEW, FIRST_PACKET, jump(PASSED)])
}

/// The rules that apply `action` to connections whose original destination is a NodePort.
fn to_node_port(w: &FamilySelectors, action: Statement) -> [Rule; 2] {
    let is_node_port = InSet(w.original, set::nodeport(w.family), true);
    NODE_PORT_PROTOCOLS.map(|protocol| rule("NodePort", &[L4Proto(protocol), is_node_port, action]))
}

/// The chains that count new connections to NodePorts and Service IPs, including those to ports that no Service defines.
pub(super) fn counting() -> Vec<Chain> {
    let (mut passed, mut all) = (Vec::new(), Vec::new());
    for w in &SELECTORS {
        let f = w.family;
        let was_vip = InSet(w.original_daddr, set::vip(f), true);
        passed.push(rule("Service IP", &[was_vip, go(count::passed(f))]));
        passed.extend(to_node_port(w, go(count::passed(f))));
        let has_ranges = InSet(w.service, set::lbsrc(f), true);
        let outside = InSet(w.service_source, set::lballow(f), false);
        let exempt = rule("loadBalancerSourceRanges", &[has_ranges, outside, RETURN]);
        all.extend(attempts::chains(w, vec![exempt]));
    }
    all.push(regular(PASSED, passed));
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

/// The chains that dispatch on a packet's destination, before and after IPVS.
pub(super) fn dispatch() -> Vec<Chain> {
    let forwarded = vec![from_bridge(), rule("not local", &[go(LEFTOVER)])];
    let mut all = vec![
        bridged(vec![rule("never reaches IPVS", &[ACCEPT])]),
        regular(FORWARDED, forwarded),
        leftover(),
    ];
    all.extend(SELECTORS.iter().flat_map(before_ipvs));
    all.extend(SELECTORS.iter().flat_map(snat));
    all
}

fn before_ipvs(w: &FamilySelectors) -> [Chain; 2] {
    let f = w.family;
    let has_ranges = InSet(w.service, set::lbsrc(f), true);
    let outside = InSet(w.service_source, set::lballow(f), false);
    let untracked = Statement::HasAny(Selector::CtState, ct::INVALID | ct::UNTRACKED);
    let by_header = InSet(w.header_source, set::lballow(f), false);
    let filter = vec![
        rule("loadBalancerSourceRanges", &[has_ranges, outside, DROP]),
        rule(
            "loadBalancerSourceRanges, without conntrack",
            &[untracked, has_ranges, by_header, DROP],
        ),
        rule(
            "class of the virtual server",
            &[VerdictMap(w.service, set::svc(f))],
        ),
    ];
    // A no-op DNAT hides the connection from kube-proxy's NAT rules. Those would set a masquerade mark, which is never cleared if ferrolb
    // masquerades first, and so would stay on the packet and its tunnel packet.
    let keep = vec![
        rule("count the connection", &[jump(count::reached(f))]),
        rule("skip hostPort and kube-proxy rules", &[DnatToSelf(f)]),
    ];
    [regular(service(f), filter), regular(claim(f), keep)]
}

fn leftover() -> Chain {
    // Accept replies to Service IPs: under kube-proxy, a node's own connections had the Service IP as source, and some outlive a takeover.
    let own = rule("replies to this node", &[REPLY, ACCEPT]);
    let refusals = by_family(|w| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        let cidr = InSet(w.daddr, set::svccidr(w.family), true);
        let not_cached = InSet(w.daddr, set::cached(w.family), false);
        vec![
            rule(
                "Service IP that IPVS did not take",
                &[vip, not_cached, go(VIP_OTHER)],
            ),
            rule("unallocated ClusterIP", &[cidr, not_cached, go(REFUSE)]),
        ]
    });
    let rules = [affinity::after_ipvs().into(), vec![own], refusals];
    regular(LEFTOVER, rules.concat())
}

fn snat(w: &FamilySelectors) -> [Chain; 2] {
    let f = w.family;
    let count = jump(count::passed(f));
    // One rule per protocol, because nft lists `ct original proto-dst` correctly only if the protocol is known.
    let by_class = PROTOCOLS.map(|protocol| {
        let lookup = VerdictMap(w.original, set::masq(f));
        rule("masquerade class", &[L4Proto(protocol), lookup])
    });
    let mut vip = vec![rule("count the connection", &[count])];
    vip.extend(by_class.clone());
    // ClusterIPs have no `masq` element: adding a verdict element makes the kernel validate all of them (`nft_table_validate`).
    vip.push(rule("ClusterIP", &[go(class::masq_off(f))]));
    let other = to_node_port(w, count).into_iter().chain(by_class);
    [
        regular(snat_vip(f), vip),
        regular(snat_other(f), other.collect()),
    ]
}

pub(super) fn base_chains() -> Vec<Chain> {
    let masquerade = SELECTORS.iter().flat_map(|w| {
        let f = w.family;
        let was_vip = InSet(w.original_daddr, set::vip(f), true);
        [
            rule("Service IP", &[was_vip, go(snat_vip(f))]),
            rule("any other IP", &[Statement::Family(f), go(snat_other(f))]),
        ]
    });
    let keep = by_family(|w| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        let node_port = InSet(w.service, set::nodeport(w.family), true);
        vec![
            rule("Service IP", &[vip, go(claim(w.family))]),
            rule("NodePort", &[node_port, go(claim(w.family))]),
        ]
    });
    let keep_arriving = [vec![from_bridge()], keep.clone()].concat();
    // Count connections that IPVS delivers to a host-network endpoint as having passed the firewall. A destination that is a Service IP at
    // this point is skipped, because the `leftover` chain refuses it.
    let delivered = SELECTORS.iter().map(|w| {
        let no_vip = InSet(w.daddr, set::vip(w.family), false);
        rule("endpoint on the host network", &[no_vip, jump(PASSED)])
    });
    // Established connections skip the per-Service checks, which would all accept them. Invalid and untracked packets are checked, because
    // IPVS also forwards them.
    let mut before = vec![rule(
        "established or related",
        &[ESTABLISHED_OR_RELATED, ACCEPT],
    )];
    before
        .extend(Family::ALL.map(|f| rule("before IPVS", &[Statement::Family(f), go(service(f))])));
    let after = rule("after IPVS", &[go(LEFTOVER)]);
    // Established packets can be accepted in OUTPUT: a packet for a Service IP loops back to INPUT, where the `input_guard` chain keeps it
    // away from host sockets.
    let leaving = vec![
        rule("established", &[ESTABLISHED, ACCEPT]),
        rule("handed back", &[UNTRACKED, SourceIsLocal(false), ACCEPT]),
        after.clone(),
    ];
    let forward = vec![rule("not established", &[UNESTABLISHED, go(FORWARDED)])];
    vec![
        base(count::PASSED, Input, 90, false, before.clone()),
        base("input_guard", Input, 110, false, vec![after]),
        // As a nat chain, `output` sees neither established packets nor those that IPVS forwards.
        base("output", Output, -115, true, before),
        base("output_guard", Output, -90, false, leaving),
        base("forward", Forward, -10, false, forward),
        base("postrouting", Postrouting, 90, true, masquerade.collect()),
        base(count::REACHED, Prerouting, -110, true, keep_arriving),
        base("keep_output", Output, -110, true, keep),
        base("delivered", Input, 100, true, delivered.collect()),
    ]
}
