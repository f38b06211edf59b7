//! The chains of the table and their rules: the classes of a key, the chains that look the class up, and their hooks.
//!
//! The priorities follow from the position of IPVS (Linux 6.1, `ip_vs_core.c`): LOCAL_IN at 98 and 99, LOCAL_OUT at -99 and -98.
//! A request that IPVS forwards passes LOCAL_OUT again with the endpoint as its destination, and never passes FORWARD.

use ferrolb_api::view::Protocol;

use super::super::rule::{Chain, HookPoint, Rule, Selector, Statement, Verdict};
use super::build::{ACCEPT, base, go, jump, regular, rule};
use super::{FamilySelectors, SELECTORS, affinity, class, count, set};
use Statement::{
    Answer, Confirmed, Count, DnatToSelf, Icmp, Icmpv6, InSet, L4Proto, Masquerade,
    OutputInterface, PrivilegedSource, Reject, RejectTcpReset, SourceIsLocal, StateNew,
    Unestablished, VerdictMap,
};
use Verdict::{Drop, Return};

/// ICMP types that may reach a service address: echo request, unreachable (path MTU), time exceeded, parameter problem.
const ICMP_TYPES: &[u8] = &[8, 3, 11, 12];
/// The same for ICMPv6, with packet too big and neighbour discovery.
const ICMPV6_TYPES: &[u8] = &[128, 1, 2, 3, 4, 135, 136];

/// Whether the packet does not arrive from another node. A pod of another node counts as an outsider here, whatever range its
/// address is in.
const NOT_FROM_FAR: Statement = InSet(&[Selector::InputInterface], set::FARIF, false);

/// Whether the packet comes from a pod of this node, by its interface. POSTROUTING knows that too (`ip_output`, since Linux 5.5).
const BY_INTERFACE: Statement = InSet(&[Selector::InputInterface], set::PODIF, true);

/// The source ports of masqueraded connections. Node ports, by default 30000 to 32767, are not among them: an answer to one would look
/// like a request (kubernetes#139276).
const SOURCE_PORTS: (u16, u16) = (32768, 65535);
/// The same for clients with a port below 1024, which only root can use. Some servers (NFS) serve no others, so such a client gets
/// another such port, from the range that Linux itself chooses from.
const PRIVILEGED_PORTS: (u16, u16) = (600, 1023);

/// The protocols that have ports, and so all that a virtual server can have.
const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

const DROP: Statement = Statement::Verdict(Drop);

fn refuse() -> [Rule; 2] {
    [
        rule(
            "TCP is refused at once",
            &[L4Proto(Protocol::Tcp), RejectTcpReset],
        ),
        rule("the rest by ICMP", &[Reject]),
    ]
}

/// The port is chosen at random: two connections that get theirs at the same moment might otherwise get the same, and one would lose
/// its first packet.
fn masquerade(protocol: Protocol) -> [Rule; 2] {
    let privileged = Masquerade(PRIVILEGED_PORTS.0, PRIVILEGED_PORTS.1);
    let usual = Masquerade(SOURCE_PORTS.0, SOURCE_PORTS.1);
    [
        rule(
            "a port that only root can use stays one",
            &[L4Proto(protocol), PrivilegedSource, privileged],
        ),
        rule(
            "an address of this node, and no node port",
            &[L4Proto(protocol), usual],
        ),
    ]
}

/// The classes that are the same for both families.
pub(super) fn shared_classes() -> Vec<Chain> {
    let [tcp, rest] = refuse();
    let live = rule(
        "live connections go on to draining servers",
        &[StateNew(false), ACCEPT],
    );
    let mut other = vec![
        rule("ping and path MTU", &[Icmp(ICMP_TYPES), ACCEPT]),
        rule(
            "ping, path MTU and neighbours",
            &[Icmpv6(ICMPV6_TYPES), ACCEPT],
        ),
    ];
    other.extend(refuse());
    vec![
        regular(class::REJECT, vec![live, tcp, rest]),
        regular(
            class::DROP,
            vec![
                rule("endpoints on other nodes only", &[StateNew(true), DROP]),
                rule("live connections go on", &[ACCEPT]),
            ],
        ),
        regular("vip_other", other),
        regular(class::MASQ, PROTOCOLS.map(masquerade).concat()),
        regular("cidr_reject", refuse().to_vec()),
    ]
}

/// The classes of a family: layout "ordinary server = local endpoints, fwmark server = all".
pub(super) fn family_chains(w: &FamilySelectors) -> Vec<Chain> {
    let f = w.family;
    let to_mark = go(class::set_mark(f));
    let own = [
        rule(
            "own pods reach all endpoints",
            &[
                NOT_FROM_FAR,
                InSet(w.saddr, set::localsrc(f), true),
                to_mark,
            ],
        ),
        rule("own pods, by their interface", &[BY_INTERFACE, to_mark]),
        rule("so does the node", &[SourceIsLocal(true), to_mark]),
    ];
    let known = rule("IPVS has chosen already", &[Confirmed, ACCEPT]);
    let mut mark = [&[known], &own[..]].concat();
    let mut only = mark.clone();
    mark.push(rule("others reach those of this node", &[ACCEPT]));
    only.push(rule(
        "others have none on this node",
        &[StateNew(true), DROP],
    ));

    let lo = || {
        rule(
            "the node to itself",
            &[OutputInterface("lo"), Statement::Verdict(Return)],
        )
    };
    let (hair, masquerade) = (go(class::masq_hair(f)), go(class::MASQ));
    vec![
        regular(class::int_mark(f), mark),
        regular(class::int_only(f), only),
        regular(
            class::masq_hair(f),
            vec![
                rule(
                    "an endpoint to itself",
                    &[InSet(w.both, set::hairpin(f), true), masquerade],
                ),
                rule(
                    "replies would cross the bridge unseen",
                    &[InSet(w.both, set::l2pod(f), true), masquerade],
                ),
            ],
        ),
        regular(
            class::masq_all(f),
            vec![lo(), rule("replies must come back here", &[masquerade])],
        ),
        regular(
            class::masq_off(f),
            vec![
                lo(),
                rule("from an own pod, by its interface", &[BY_INTERFACE, hair]),
                rule(
                    "from outside of the cluster",
                    &[InSet(w.saddr, set::clusrc(f), false), masquerade],
                ),
                rule("from a pod", &[hair]),
            ],
        ),
        regular(
            class::masq_node(f),
            vec![
                lo(),
                rule("from the node itself", &[SourceIsLocal(true), masquerade]),
                rule("clients keep their address", &[hair]),
            ],
        ),
        regular(
            class::masq_far(f),
            vec![
                rule(
                    "between other nodes, where replies would not come back here",
                    &[
                        InSet(w.saddr, set::localsrc(f), true),
                        InSet(w.saddr, set::nodesrc(f), false),
                        InSet(w.daddr, set::nodesrc(f), false),
                        masquerade,
                    ],
                ),
                rule("all others", &[go(class::masq_node(f))]),
            ],
        ),
    ]
}

/// The two chains that decide by a packet's destination.
pub(super) fn dispatch() -> Vec<Chain> {
    // IPVS also takes packets that conntrack calls invalid, or was told not to track.
    let ranges = |w: &FamilySelectors| {
        let f = w.family;
        let has = InSet(w.service, set::lbsrc(f), true);
        let outside = InSet(w.service_source, set::lballow(f), false);
        rule(
            "loadBalancerSourceRanges",
            &[Unestablished, has, outside, DROP],
        )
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
        &[Answer, ACCEPT],
    );
    let other = |w: &FamilySelectors| {
        let vip = InSet(w.daddr, set::vip(w.family), true);
        rule(
            "a service address, but not taken by IPVS",
            &[vip, go("vip_other")],
        )
    };
    let free = |w: &FamilySelectors| {
        let cidr = InSet(w.daddr, set::svccidr(w.family), true);
        rule("a ClusterIP that nobody has", &[cidr, go("cidr_reject")])
    };
    vec![
        regular(
            "service",
            SELECTORS
                .iter()
                .map(ranges)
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
            let client = [StateNew(true), to, no_pod, SourceIsLocal(false), Count];
            rule(why, &client)
        })
    };
    let reached = count("connections of clients, before the packet filters of others");
    let passed = count("connections of clients that these filters let through");
    let before = "before IPVS";
    let after = "after IPVS";
    vec![
        base(
            count::PASSED,
            HookPoint::Input,
            90,
            false,
            passed.chain(call(before, "service")).collect(),
        ),
        base(
            "input_guard",
            HookPoint::Input,
            110,
            false,
            call(after, "leftover"),
        ),
        base(
            "output",
            HookPoint::Output,
            -110,
            false,
            call(before, "service"),
        ),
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
            call("not local", "leftover"),
        ),
        base("postrouting", HookPoint::Postrouting, 90, true, masquerade),
        base(
            count::REACHED,
            HookPoint::Prerouting,
            -110,
            true,
            reached.chain(keep.clone()).collect(),
        ),
        base("keep_output", HookPoint::Output, -110, true, keep.collect()),
    ]
}
