//! The rules that both datapaths share: detecting local traffic, masquerading, and rejecting connections.

use ferrolb_api::view::Protocol;

use super::{FamilySelectors, SELECTORS, class, set};
use crate::config::NODE_PORTS;
use crate::linux::nft::build::{ACCEPT, RETURN, go, jump, regular, rule};
use crate::linux::nft::rule::{Chain, Rule, Selector, Statement};
use Statement::{
    Below, Icmp, Icmpv6, InSet, InputKind, Is, L4Proto, Masquerade, OutputInterface, Reject,
    RejectTcpReset, SourceIsLocal,
};

/// The chain for packets to a Service IP that were not sent to an endpoint.
pub(crate) const VIP_OTHER: &str = "vip_other";
/// The chain that rejects every packet, with a TCP reset or an ICMP error.
pub(crate) const REFUSE: &str = "cidr_reject";

/// ICMP types that may reach a Service IP: echo request, unreachable (path MTU), time exceeded, parameter problem.
const ICMP_TYPES: &[u8] = &[8, 3, 11, 12];
/// ICMPv6 types that may reach a Service IP: the equivalents of `ICMP_TYPES`, plus packet too big and neighbour discovery.
const ICMPV6_TYPES: &[u8] = &[128, 1, 2, 3, 4, 135, 136];

/// Matches a packet whose input interface carries no traffic from other nodes. This excludes remote pods, whatever their source IP.
const NOT_FROM_FAR: Statement = InSet(&[Selector::InputInterface], set::FARIF, false);

/// Matches a packet from a local pod by its input interface, which is also available in POSTROUTING (`ip_output`, since Linux 5.5).
const BY_INTERFACE: Statement = InSet(&[Selector::InputInterface], set::PODIF, true);

/// The chain that tells frames for this node from those that only pass one of its bridges. Under br_netfilter, the hooks see both.
const BRIDGED: &str = "bridged";
/// The Ethernet interface type, `ARPHRD_ETHER`.
pub(crate) const ETHERNET: u32 = 1;

/// Which source ports masqueraded connections get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourcePorts {
    /// All ports from [`FIRST_UNPRIVILEGED_PORT`] on.
    All,
    /// Unprivileged ports except the NodePort range, because IPVS may mistake a reply to a NodePort for a request (kubernetes#139276).
    NoNodePorts,
}

const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
/// The SNAT ports for clients with a privileged source port. Some servers (NFS) accept only such ports, so these clients get another
/// privileged port, from the range that Linux itself uses.
const PRIVILEGED_PORTS: (u16, u16) = (600, 1023);

/// The protocols that a virtual server can use.
pub(crate) const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

pub(crate) fn refuse() -> [Rule; 2] {
    [
        rule(
            "TCP is refused at once",
            &[L4Proto(Protocol::Tcp), RejectTcpReset],
        ),
        rule("the rest by ICMP", &[Reject]),
    ]
}

/// The SNAT rules for one protocol. The source port is random: otherwise two simultaneous connections might get the same port, and one
/// would lose its first packet.
fn masquerade(protocol: Protocol, ports: SourcePorts) -> Vec<Rule> {
    let privileged = Masquerade(PRIVILEGED_PORTS.0, PRIVILEGED_PORTS.1);
    let is_privileged = Below(Selector::Sport, FIRST_UNPRIVILEGED_PORT.into());
    let of = |comment, statements: &[Statement]| {
        rule(comment, &[&[L4Proto(protocol)], statements].concat())
    };
    let mut rules = vec![of(
        "a port that only root can use stays one",
        &[is_privileged, privileged],
    )];
    let mut first = FIRST_UNPRIVILEGED_PORT;
    if ports == SourcePorts::NoNodePorts {
        let (below, above) = (NODE_PORTS.start - first, u16::MAX - NODE_PORTS.end);
        let share = Below(
            Selector::Random,
            u32::MAX / u32::from(below + above) * u32::from(below),
        );
        rules.push(of(
            "below the node ports",
            &[share, Masquerade(first, NODE_PORTS.start - 1)],
        ));
        first = NODE_PORTS.end;
    }
    rules.push(of(
        "an address of this node",
        &[Masquerade(first, u16::MAX)],
    ));
    rules
}

/// The rule that sends a packet from a bridge to the chain [`bridged`], which handles frames that are not addressed to this node.
pub(crate) fn from_bridge() -> Rule {
    rule(
        "it may only pass through",
        &[InputKind("bridge"), jump(BRIDGED)],
    )
}

/// The chain that applies these rules to frames that only pass through a bridge.
pub(crate) fn bridged(passing: Vec<Rule>) -> Chain {
    let is_unknown = InSet(&[Selector::InputInterface], set::BRIDGES, false);
    let is_ours = InSet(&[Selector::Link(0, 6)], set::BRIDGE_MACS, true);
    let own = vec![
        rule(
            "for this node",
            &[Is(Selector::InputType, ETHERNET), is_ours, RETURN],
        ),
        rule("a new bridge", &[is_unknown, RETURN]),
    ];
    regular(BRIDGED, [own, passing].concat())
}

/// The rules that apply `action` to packets from this node and its pods.
pub(crate) fn local_client_rules(w: &FamilySelectors, action: Statement) -> [Rule; 3] {
    let pod = InSet(w.saddr, set::localsrc(w.family), true);
    [
        rule("own pods reach all endpoints", &[NOT_FROM_FAR, pod, action]),
        rule("own pods, by their interface", &[BY_INTERFACE, action]),
        rule("so does the node", &[SourceIsLocal(true), action]),
    ]
}

pub(crate) fn chains(ports: SourcePorts) -> impl Iterator<Item = Chain> {
    let mut other = vec![
        rule("ping and path MTU", &[Icmp(ICMP_TYPES), ACCEPT]),
        rule(
            "ping, path MTU and neighbours",
            &[Icmpv6(ICMPV6_TYPES), ACCEPT],
        ),
    ];
    other.extend(refuse());
    let shared = [
        regular(VIP_OTHER, other),
        regular(
            class::MASQ,
            PROTOCOLS
                .map(|protocol| masquerade(protocol, ports))
                .concat(),
        ),
        regular(REFUSE, refuse().to_vec()),
    ];
    shared
        .into_iter()
        .chain(SELECTORS.iter().flat_map(masquerade_classes))
}

fn masquerade_classes(w: &FamilySelectors) -> Vec<Chain> {
    let f = w.family;
    let lo = || rule("the node to itself", &[OutputInterface("lo"), RETURN]);
    // Recognise bridged pod traffic by its output interface, because it has no input interface in POSTROUTING (`br_nf_post_routing`).
    let to_pods = InSet(&[Selector::OutputInterface], set::PODIF, true);
    let within_bridge = [Is(Selector::InputIndex, 0), to_pods, SourceIsLocal(false)];
    let (hair, masquerade) = (go(class::masq_hair(f)), go(class::MASQ));
    vec![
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
                    "within their bridge",
                    &[within_bridge.as_slice(), &[hair]].concat(),
                ),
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
